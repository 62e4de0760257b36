/**
 * What the command line prints: results on standard output, everything else on standard error.
 *
 * Invariants: with `--json` every line of standard output is one JSON document; bytes that are no text are shown as `base64:...`; the exit status is 0 for
 * success, 1 for a failure, 2 for a key that is not there (get) or a condition that did not hold (txn).
 */

import { isError, KvError } from '../../errors.ts';
import { tryDecodeUtf8 } from '../../foundation/byte_views.ts';
import { ERROR_GUIDE } from './error_guide.ts';

/** All of them remove, wherever something can be removed. */
const REMOVING = ['del', 'rm', 'delete', 'remove'];
export const otherVerbs = (verb: string): string[] => REMOVING.filter((other) => other !== verb);

export const EXIT_FAILED = 1;
export const EXIT_ABSENT = 2;

const BASE64 = 'base64:';
/** What a terminal would obey instead of showing it, but for line ends and tabs. */
// biome-ignore lint/suspicious/noControlCharactersInRegex: they are what is looked for
const COMMANDS_OF_TERMINALS = /[\0-\x08\x0b-\x1f\x7f-\x9f]/g;

/** Bytes as a person or a program reads them: what begins with `base64:` is bytes, never a text. */
export function shown(bytes: Uint8Array): string {
  const text = tryDecodeUtf8(bytes);
  return text === undefined || text.startsWith(BASE64) ? base64Of(bytes) : text;
}

/** In a line of its own or beside others; `keyOf` reads it back. */
export function shownKey(bytes: Uint8Array): string {
  const text = shown(bytes);
  // biome-ignore lint/suspicious/noControlCharactersInRegex: they are what is looked for
  return /[\0-\x1f\x7f-\x9f]/.test(text) ? base64Of(bytes) : text;
}

/** A key as it was typed: one that was printed as `base64:...` is the bytes it stands for. */
export function keyOf(typed: string): string | Uint8Array {
  if (!typed.startsWith(BASE64)) return typed;
  const bytes = Buffer.from(typed.slice(BASE64.length), 'base64');
  return bytes.length > 0 && shownKey(bytes) === typed ? new Uint8Array(bytes) : typed;
}

const base64Of = (bytes: Uint8Array): string =>
  `${BASE64}${Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('base64')}`;

/** Users' text stays text: a terminal shows what it would otherwise do. */
const forTerminal = (text: string): string =>
  text.replaceAll(COMMANDS_OF_TERMINALS, (sign) => `\\x${sign.charCodeAt(0).toString(16).padStart(2, '0')}`);

export function print(line: string): void {
  process.stdout.write(`${process.stdout.isTTY ? forTerminal(line) : line}\n`);
}

export function note(line: string): void {
  process.stderr.write(`${process.stderr.isTTY ? forTerminal(line) : line}\n`);
}

/** A reader that has enough (`| head`) ends a command quietly; a node goes on without one. */
export function exitOnBrokenPipe(goesOn: boolean): void {
  for (const stream of [process.stdout, process.stderr])
    stream.on('error', (error: NodeJS.ErrnoException) => {
      if (goesOn) return;
      // A reader that has enough is no failure. A full disk behind `>` is one, and the only place to say so may be gone, too.
      if (error.code === 'EPIPE') process.exit();
      if (stream === process.stdout) note(`kvorum: the output can't be written: ${error.message}`);
      process.exit(EXIT_FAILED);
    });
}

export function printJson(value: unknown): void {
  print(JSON.stringify(value));
}

/** Columns padded to their widest cell; the first row is the heading. */
export function table(rows: readonly (readonly string[])[]): string {
  const widths: number[] = [];
  for (const row of rows)
    row.forEach((cell, i) => {
      widths[i] = Math.max(widths[i] ?? 0, cell.length);
    });
  return rows
    .map((row) =>
      row
        .map((cell, i) => cell.padEnd(widths[i]!))
        .join('  ')
        .trimEnd(),
    )
    .join('\n');
}

/** Says what failed and what to do about it, and sets the exit status. */
export function fail(error: unknown, json: boolean): void {
  process.exitCode = EXIT_FAILED;
  if (!(error instanceof KvError)) {
    note(`kvorum: ${isError(error) ? (error.stack ?? error.message) : String(error)}`);
    return;
  }
  const { code, message, retryable, maybeApplied } = error;
  if (json) {
    note(JSON.stringify({ error: { code, message, retryable, maybeApplied, details: error.details } }));
    return;
  }
  note(`kvorum: ${message} [${code}]`);
  if (maybeApplied) note('The write may have taken effect all the same: read the key before you repeat it.');
  const advice = message.startsWith('cannot listen on') ? LISTEN_ADVICE : ERROR_GUIDE[code].help;
  if (advice !== undefined) note(advice);
}

const LISTEN_ADVICE =
  'If another process (a node that still runs?) has that address, stop it; or choose others: `kvorum serve` takes --listen and --peer-listen, `kvorum local` takes --base-port.';
