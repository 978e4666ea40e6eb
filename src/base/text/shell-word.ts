export function toShellWord(text: string): string {
  return /^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}

/**
 * Returns one command that runs these steps until one fails. Operators put `sudo` in front of a fix, which would
 * only apply to the first step of `first && second`.
 */
export function toSingleCommand(...steps: readonly string[]): string {
  return `sh -c ${toShellWord(steps.join(' && '))}`;
}
