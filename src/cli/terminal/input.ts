/**
 * Reads what the user gives a command: standard input, a password without echo, and the confirmation of an
 * irreversible action.
 */
import { Writable } from 'node:stream';
import { KvError } from '../../foundation/errors.ts';
import { decodeTextFile } from '../../foundation/text_file.ts';
import { signalExitStatus } from './signals.ts';

export const canPrompt = (): boolean => process.stdin.isTTY === true && process.stderr.isTTY === true;

export async function askPassword(question: string): Promise<string> {
  // Imported lazily, because most commands never prompt.
  const { createInterface } = await import('node:readline/promises');
  const nullOutput = new Writable({ write: (_chunk, _encoding, done) => done() });
  const lines = createInterface({ input: process.stdin, output: nullOutput, terminal: true, historySize: 0 });
  // readline intercepts Ctrl-C, so exit explicitly.
  lines.once('SIGINT', () => {
    process.stderr.write('\n');
    process.exit(signalExitStatus('SIGINT'));
  });
  process.stderr.write(`${question}: `);
  try {
    return await lines.question('');
  } finally {
    lines.close();
    process.stderr.write('\n');
  }
}

/**
 * Returns true if the user answers yes.
 * @throws KvError INVALID_ARGUMENT if there is no interactive terminal
 */
export async function isConfirmed(question: string): Promise<boolean> {
  if (!canPrompt())
    throw new KvError('INVALID_ARGUMENT', `${question} Cannot prompt without a terminal: confirm with --yes`);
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

export async function standardInput(): Promise<Buffer> {
  const chunks: Buffer[] = [];
  for await (const chunk of process.stdin) chunks.push(chunk);
  return Buffer.concat(chunks);
}

export async function firstLineOfInput(): Promise<string> {
  const [line = ''] = decodeTextFile(await standardInput()).split('\n');
  return line;
}
