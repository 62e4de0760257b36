/** Asks for confirmation before an irreversible action. */
import { KvError } from '../../foundation/errors.ts';
import { canPrompt } from './ask_password.ts';
import { signalExitStatus } from './signals.ts';

/**
 * Returns true if the user answers yes.
 * @throws KvError INVALID_ARGUMENT if there is no interactive terminal
 */
export async function isConfirmed(question: string): Promise<boolean> {
  if (!canPrompt())
    throw new KvError('INVALID_ARGUMENT', `${question} Nobody can answer here: say so with --yes`);
  // Imported lazily, because most commands never prompt.
  const { createInterface } = await import('node:readline/promises');
  const lines = createInterface({ input: process.stdin, output: process.stderr });
  // readline intercepts Ctrl-C, so exit explicitly.
  lines.once('SIGINT', () => process.exit(signalExitStatus('SIGINT')));
  try {
    return /^\s*y(es)?\s*$/i.test(await lines.question(`${question} [y/N] `));
  } finally {
    lines.close();
  }
}
