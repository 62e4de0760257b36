/**
 * Warns at startup if other users of the machine can read the data directory. The node still uses it.
 *
 * Directories and files that the node creates are accessible only to their owner. Windows has no such mode
 * bits.
 */
import { statSync } from 'node:fs';
import type { Logger } from '../../../foundation/observability/logger.ts';
import { shellQuote } from '../../../foundation/private_file.ts';

const GROUP_OTHER_BITS = 0o077;

export function warnIfReadable(directory: string, logger: Logger): void {
  const isWindows = process.geteuid === undefined;
  if (isWindows) return;
  const mode = statSync(directory, { throwIfNoEntry: false })?.mode ?? 0;
  if ((mode & GROUP_OTHER_BITS) === 0) return;
  logger.warn('other users of this machine can read the data directory', {
    directory,
    mode: (mode & 0o777).toString(8).padStart(4, '0'),
    correctWith: `chmod 700 ${shellQuote(directory)}`,
  });
}
