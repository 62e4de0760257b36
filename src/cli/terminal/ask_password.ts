/** Prompts for a password on the terminal without echoing it. */
import { Writable } from 'node:stream';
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
