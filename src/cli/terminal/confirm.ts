/** Asks before something that cannot be taken back. */
import { createInterface } from 'node:readline/promises';
import { KvError } from '../../errors.ts';
import { canAsk } from './ask_password.ts';
import { statusOf } from './signals.ts';

/** Whether the answer is yes. @throws KvError INVALID_ARGUMENT where nobody can answer */
export async function isConfirmed(question: string): Promise<boolean> {
  if (!canAsk())
    throw new KvError('INVALID_ARGUMENT', `${question} Nobody can answer here: say so with --yes`);
  const lines = createInterface({ input: process.stdin, output: process.stderr });
  // The interface takes Ctrl-C for itself.
  lines.once('SIGINT', () => process.exit(statusOf('SIGINT')));
  try {
    return /^\s*y(es)?\s*$/i.test(await lines.question(`${question} [y/N] `));
  } finally {
    lines.close();
  }
}
