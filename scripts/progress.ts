/** Tells the user what the build is doing. Standard output stays free for `npm pack` and the commands. */
import { writeFileSync } from 'node:fs';

/** npm hides the output of a dependency's build. It sets this variable while it builds one from git. */
const IS_HIDDEN = process.env['_PACOTE_NO_PREPARE_'] !== undefined;

export function announce(activity: string): void {
  const line = `kvorum: ${activity}\n`;
  process.stderr.write(line);
  if (!IS_HIDDEN) return;
  try {
    // The carriage return overwrites npm's spinner.
    writeFileSync('/dev/tty', `\r${line}`, { flag: 'r+' });
  } catch {
    // The process has no terminal.
  }
}
