/**
 * Reads what the user gives a command: standard input, a password without echo, and the confirmation of an
 * irreversible action.
 */
import { Writable } from 'node:stream';
import { decodeTextFile } from '../../foundation/encoding/text_file.ts';
import { KvError } from '../../foundation/errors.ts';
import { shell } from './shell_line.ts';
import { endCommand } from './signals.ts';

export const canPrompt = (): boolean => process.stdin.isTTY === true && process.stderr.isTTY === true;

/** Whether the shell reads standard input all the time, and not only at its prompt. */
export const isInScript = (): boolean => shell.line !== undefined && !canPrompt();

/** Ctrl-D is an empty answer. @throws KvError CANCELLED after Ctrl-C in the shell */
async function ask(question: string, isSecret: boolean): Promise<string> {
  // Imported lazily, because most commands never prompt.
  const { createInterface } = await import('node:readline');
  const output = isSecret ? new Writable({ write: (_chunk, _encoding, done) => done() }) : process.stderr;
  const lines = createInterface({ input: process.stdin, output, terminal: true, historySize: 0 });
  if (isSecret) process.stderr.write(question);
  const answer = await new Promise<string | undefined>((resolve) => {
    lines.once('SIGINT', () => resolve(undefined));
    lines.once('close', () => resolve(''));
    lines.question(question, resolve);
  });
  lines.close();
  if (isSecret || answer === undefined) process.stderr.write('\n');
  if (answer !== undefined) return answer;
  // readline intercepts Ctrl-C, so end the command explicitly.
  endCommand('SIGINT');
  throw new KvError('CANCELLED', 'the question was not answered');
}

export const askPassword = (question: string): Promise<string> => ask(`${question}: `, true);

/**
 * Returns true if the user answers yes.
 * @throws KvError INVALID_ARGUMENT if there is no interactive terminal
 */
export async function isConfirmed(question: string): Promise<boolean> {
  if (!canPrompt())
    throw new KvError('INVALID_ARGUMENT', `${question} Cannot prompt without a terminal: confirm with --yes`);
  return /^\s*y(es)?\s*$/i.test(await ask(`${question} [y/N] `, false));
}

/** Returns standard input, to be read to its end. @throws KvError INVALID_ARGUMENT in the shell */
export function inputStream(): NodeJS.ReadStream {
  if (shell.line === undefined) return process.stdin;
  throw new KvError(
    'INVALID_ARGUMENT',
    "standard input holds the shell's own lines: give the data another way, or run this command outside the shell",
  );
}

export const standardInput = async (): Promise<Buffer> => Buffer.concat(await inputStream().toArray());

export async function firstLineOfInput(): Promise<string> {
  const [line = ''] = decodeTextFile(await standardInput()).split('\n');
  return line;
}
