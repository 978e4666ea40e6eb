// Shamir's secret sharing, as Vault implements it. For each byte of the secret, there is a polynomial that
// has this byte as its value at x = 0. A share has the values of these polynomials at another x, followed by
// that x as its last byte. All arithmetic is in the finite field GF(2^8), where both addition and subtraction
// are XOR.

/**
 * Recovers the secret by Lagrange interpolation. A single share is the secret itself. Shares of different
 * secrets combine to a wrong result, without an error.
 */
export function combineShares(shares: readonly Buffer[]): Buffer {
  const firstShare = shares[0]!;
  if (shares.length === 1) return firstShare;

  const xValues = shares.map((share) => share.at(-1)!);
  const weights = xValues.map((x) => lagrangeWeight(x, xValues));
  const secret = Buffer.alloc(firstShare.length - 1);
  for (const offset of secret.keys())
    for (const [index, share] of shares.entries())
      secret[offset]! ^= multiply(share[offset]!, weights[index]!);
  return secret;
}

/** Returns the factor with which the share at `x` contributes to the value at 0. */
function lagrangeWeight(x: number, xValues: readonly number[]): number {
  let weight = 1;
  for (const otherX of xValues) if (otherX !== x) weight = multiply(weight, divide(otherX, otherX ^ x));
  return weight;
}

/** The polynomial x^8 + x^4 + x^3 + x + 1 defines the field. AES uses the same polynomial. */
const FIELD_POLYNOMIAL = 0x11b;

function multiply(a: number, b: number): number {
  let product = 0;
  for (let bit = 128; bit > 0; bit >>= 1) {
    product = (product << 1) ^ (product & 128 ? FIELD_POLYNOMIAL : 0);
    if (b & bit) product ^= a;
  }
  return product;
}

function divide(a: number, b: number): number {
  // In this field, b to the power of 254 is 1/b.
  let quotient = a;
  for (let times = 0; times < 254; times += 1) quotient = multiply(quotient, b);
  return quotient;
}
