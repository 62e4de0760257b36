/**
 * The shell's history file: one command on each line, oldest first.
 *
 * Invariants:
 * - Only its owner can read the file, and a line that may hold a secret never reaches it.
 * - Shells only append while they run, so several can share the file.
 * - A file that cannot be used costs one warning.
 */
import { appendFileSync, chmodSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { homedir } from 'node:os';
import { join } from 'node:path';
import { isError } from '../../foundation/errors.ts';
import { CLIENT_VARIABLES } from '../config/variables.ts';
import { hideSecrets } from '../hidden_arguments.ts';
import { note } from '../terminal/output.ts';
import { splitLine } from './words.ts';

export const MAX_HISTORY_LINES = 1_000;
const MAX_LINE_LENGTH = 4_096;
const OWNER_ONLY = 0o600;
/** The value of a key such as `db/password` is a secret, too. */
const SECRET_NAME = /passw|pwd|secret|token|credential|(api|private).?key|\buser add\b/i;

/** Whether a line may be recalled. A control character would drive the terminal when it is. */
export function isRecallable(line: string): boolean {
  if (line.length > MAX_LINE_LENGTH || /^$|^ |\p{Cc}/u.test(line)) return false;
  const { words } = splitLine(line);
  return !SECRET_NAME.test(words.join(' ')) && hideSecrets(words).every((word, at) => word === words[at]);
}

export class HistoryFile {
  /** Empty if there is no file. */
  #path = process.env[CLIENT_VARIABLES.history] ?? join(homedir(), '.kvorum_history');

  /** Returns the newest lines, newest first, and drops the others from the file. */
  load(): string[] {
    let kept: string[] = [];
    this.#use((path) => {
      appendFileSync(path, '', { mode: OWNER_ONLY });
      // The mode of /dev/null is not ours to change.
      if (!statSync(path).isFile()) return;
      chmodSync(path, OWNER_ONLY);
      const lines = readFileSync(path, 'utf8').split('\n').filter(isRecallable);
      kept = lines.slice(-MAX_HISTORY_LINES);
      if (kept.length < lines.length) writeFileSync(path, `${kept.join('\n')}\n`);
    });
    return kept.reverse();
  }

  add(line: string): void {
    if (isRecallable(line)) this.#use((path) => appendFileSync(path, `${line}\n`, { mode: OWNER_ONLY }));
  }

  #use(access: (path: string) => void): void {
    try {
      if (this.#path !== '') access(this.#path);
    } catch (error) {
      const reason = isError(error) ? error.message : String(error);
      note(`kvorum: the history is not saved (${reason}): set ${CLIENT_VARIABLES.history} to another file`);
      this.#path = '';
    }
  }
}
