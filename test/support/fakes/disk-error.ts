/** Returns the error with which Node reports that a disk could not write a file's data. */
export function diskError(): NodeJS.ErrnoException {
  return Object.assign(new Error('EIO: i/o error, fsync'), { code: 'EIO', errno: -5, syscall: 'fsync' });
}
