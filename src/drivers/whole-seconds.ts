/**
 * Rounds a time down, so that a listing and `stat` agree. S3 and some FTPS servers report fractions of a
 * second in only one of the two. A missing time becomes an invalid date.
 */
export function toWholeSeconds(time: Date | undefined): Date {
  return new Date(Math.floor(Number(time) / 1_000) * 1_000);
}
