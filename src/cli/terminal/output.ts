/**
 * CLI output. Results go to stdout and everything else to stderr.
 *
 * Invariants:
 * - With `--json`, each line of stdout is one JSON document.
 * - Names and keys stay on one line, without terminal controls, also in a pipe.
 * - Errors show no credentials of URLs.
 * - Binary data is printed as `base64:...`.
 * - The exit status is 0 for success, 1 for failure, and 2 for a missing key (get) or a failed condition
 *   (txn).
 */

import { tryDecodeUtf8 } from '../../foundation/encoding/byte_views.ts';
import { isError, KvError } from '../../foundation/errors.ts';
import { escapeJson, oneLine } from '../../foundation/observability/text_lines.ts';
import type { Clock } from '../../foundation/ports.ts';
import { withoutCredentials } from '../../foundation/settings/hidden_credentials.ts';
import { adviceFor } from './error_advice.ts';

/** Every command that removes something accepts all of these aliases. */
const DELETE_VERBS = ['del', 'rm', 'delete', 'remove'];
export const deleteAliases = (verb: string): string[] => DELETE_VERBS.filter((other) => other !== verb);

/** Returns the flag that commander stores under this name: `--dry-run` for `dryRun`. */
export const flagOf = (name: string): string => `--${name.replace(/[A-Z]/g, '-$&').toLowerCase()}`;

export const EXIT_FAILED = 1;
export const EXIT_ABSENT = 2;

const BASE64 = 'base64:';
/** Terminal control characters, except newline and tab. */
// biome-ignore lint/suspicious/noControlCharactersInRegex: they are what is looked for
const CONTROL_CHARS = /[\0-\x08\x0b-\x1f\x7f-\x9f]/g;

/**
 * Formats bytes as UTF-8 text or as `base64:...`. Text that starts with `base64:` is also encoded, so the
 * output is unambiguous.
 */
export function displayBytes(bytes: Uint8Array): string {
  const text = tryDecodeUtf8(bytes);
  return text === undefined || text.startsWith(BASE64) ? base64Of(bytes) : text;
}

/** Formats a key for single-line output. `parseKeyArgument` parses the result back. */
export function displayKey(bytes: Uint8Array): string {
  const text = displayBytes(bytes);
  // biome-ignore lint/suspicious/noControlCharactersInRegex: they are what is looked for
  return /[\0-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]/.test(text) ? base64Of(bytes) : text;
}

/** Parses a key argument, decoding the `base64:...` form that the CLI prints. */
export function parseKeyArgument(input: string): string | Uint8Array {
  if (!input.startsWith(BASE64)) return input;
  const bytes = Buffer.from(input.slice(BASE64.length), 'base64');
  return bytes.length > 0 && displayKey(bytes) === input ? new Uint8Array(bytes) : input;
}

const base64Of = (bytes: Uint8Array): string =>
  `${BASE64}${Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('base64')}`;

/** Escapes control characters, so that user data cannot send commands to the terminal. */
const escapeControlChars = (text: string): string => text.replaceAll(CONTROL_CHARS, oneLine);

export function print(line: string): void {
  process.stdout.write(`${process.stdout.isTTY ? escapeControlChars(line) : line}\n`);
}

export function note(line: string): void {
  process.stderr.write(`${line.split('\n').map(oneLine).join('\n')}\n`);
}

/** Makes a command exit quietly when its output pipe closes (`| head`). Server commands keep running. */
export function exitOnBrokenPipe(keepRunning: boolean): void {
  for (const stream of [process.stdout, process.stderr])
    stream.on('error', (error: NodeJS.ErrnoException) => {
      if (keepRunning) return;
      // A closed pipe is not a failure. Other errors are, such as a full disk behind `>`. They can be
      // reported only if stderr still works.
      if (error.code === 'EPIPE') process.exit();
      if (stream === process.stdout) note(`kvorum: the output can't be written: ${error.message}`);
      process.exit(EXIT_FAILED);
    });
}

export function printJson(value: unknown): void {
  print(escapeJson(JSON.stringify(value)));
}

/** Formats rows with each column padded to its widest cell. The first row is the header. */
export function table(cells: readonly (readonly string[])[]): string {
  const rows = cells.map((row) => row.map(oneLine));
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

/** The running command without its arguments, such as `backup verify`. */
let runningCommand = '';

export function setRunningCommand(name: string): void {
  runningCommand = name;
}

/** Prints an error with a suggested remedy, and sets the exit status. */
export function fail(error: unknown, json: boolean): void {
  process.exitCode = EXIT_FAILED;
  if (!(error instanceof KvError)) {
    note(`kvorum: ${withoutCredentials(isError(error) ? (error.stack ?? error.message) : String(error))}`);
    return;
  }
  const { code, message, retryable, maybeApplied, details } = error;
  if (json) {
    const hide = (_: string, value: unknown): unknown =>
      typeof value === 'string' ? withoutCredentials(value) : value;
    note(escapeJson(JSON.stringify({ error: { code, message, retryable, maybeApplied, details } }, hide)));
    return;
  }
  note(`kvorum: ${oneLine(withoutCredentials(message))} [${code}]`);
  if (maybeApplied) note('The change may still have taken effect: check before you retry.');
  const advice = adviceFor(error, runningCommand);
  if (advice !== undefined) note(advice);
}

const REPORT_INTERVAL_MS = 1_000;

/**
 * Reports progress as one stderr line per second, which also reads well in a log file.
 * Returns a throttled progress callback. It prints nothing during the first second.
 */
export function progressReporter<T extends readonly unknown[]>(
  clock: Clock,
  lineOf: (...progress: T) => string,
): (...progress: T) => void {
  let reportedMs = clock.monotonicMs();
  return (...progress) => {
    if (clock.monotonicMs() - reportedMs < REPORT_INTERVAL_MS) return;
    reportedMs = clock.monotonicMs();
    note(lineOf(...progress));
  };
}
