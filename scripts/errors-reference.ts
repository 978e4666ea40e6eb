import { ERROR_CODES } from '../src/errors.ts';
import { replaceMarkedTable } from './marked-table.ts';

/** Returns docs/errors.md with a current table of error codes. The rest of that page is written by hand. */
export function withErrorTable(page: string): string {
  const rows = Object.entries(ERROR_CODES).map(([code, { exitCode, isRetryable, advice }]) => [
    `\`${code}\``,
    exitCode,
    isRetryable ? 'yes' : 'no',
    String(advice),
  ]);
  return replaceMarkedTable(page, 'error codes', ['code', 'exit', 'can resolve itself', 'fix'], rows);
}
