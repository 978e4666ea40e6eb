/** Returns the unseal key with one wrong character. It still looks like a key. */
export function mistype(key: string): string {
  return `${key.slice(0, 5)}${key[5] === 'a' ? 'b' : 'a'}${key.slice(6)}`;
}
