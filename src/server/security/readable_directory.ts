/**
 * Names a data directory that other users of the machine can read, once when a node starts. The node uses it all the same.
 *
 * Directories and files that a node makes are its user's alone. Windows has no such modes.
 */
import { statSync } from 'node:fs';
import { shellWord } from '../../foundation/private_file.ts';
import type { Logger } from '../../observability/logger.ts';

const BY_OTHERS = 0o077;

export function warnIfReadable(directory: string, logger: Logger): void {
  const isWindows = process.geteuid === undefined;
  if (isWindows) return;
  const mode = statSync(directory, { throwIfNoEntry: false })?.mode ?? 0;
  if ((mode & BY_OTHERS) === 0) return;
  logger.warn('other users of this machine can read the data directory', {
    directory,
    mode: (mode & 0o777).toString(8).padStart(4, '0'),
    correctWith: `chmod 700 ${shellWord(directory)}`,
  });
}
