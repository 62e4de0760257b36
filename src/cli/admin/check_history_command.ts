/**
 * `kvorum check-history`: checks whether a recorded history is linearizable.
 *
 * Exits with 0 if it is, 1 if it is not, and 2 if the search hit its limits or the file is unreadable. A
 * violation is drawn in an HTML file next to the input, or at the `--html` path.
 */

import { createReadStream, statSync, writeFileSync } from 'node:fs';
import type { Command } from 'commander';
import { decodeTextFile } from '../../foundation/encoding/text_file.ts';
import { isError, KvError, messageOf } from '../../foundation/errors.ts';
import { oneLine } from '../../foundation/observability/text_lines.ts';
import { parseDurationMs } from '../../foundation/wording/durations.ts';
import type { CheckResult } from '../../sim/history/check_result.ts';
import type { GlobalOptions } from '../endpoints.ts';
import { inputStream } from '../terminal/input.ts';
import { note, print, printJson } from '../terminal/output.ts';

const EXIT_STATUS = { linearizable: 0, 'not linearizable': 1, undecided: 2 } as const;
const EXIT_UNDECIDED = 2;
const MAX_FILE_BYTES = 512 * 1024 * 1024;

interface Flags {
  readonly model?: string;
  readonly timeLimit: string;
  /** A path, or false for --no-html. */
  readonly html?: string | boolean;
}

export function addCheckHistory(program: Command): void {
  program
    .command('check-history')
    .description('check a recorded history for linearizability (docs/reference/history_format.md)')
    .argument('<file>', 'history file in JSON Lines format; - for standard input')
    .option('--model <model>', 'register, cas-register, kv or txn (default: inferred from the operations)')
    .option('--time-limit <time>', 'search time limit, after which the verdict is "undecided"', '60s')
    .option('--html <file>', 'output file for the diagram of a violation (default: <file>.html)')
    .option('--no-html', 'do not write a diagram')
    .addHelpText(
      'after',
      `
Exit status: 0 linearizable, 1 not linearizable, 2 undecided, unreadable or empty.

Examples:
  kvorum check-history history.jsonl
  kvorum check-history history.jsonl --model cas-register --html violation.html`,
    )
    // Usage errors must not exit with 1, which means "not linearizable".
    .exitOverride((error) => process.exit(error.exitCode === 0 ? 0 : EXIT_UNDECIDED))
    .action(async (file: string, flags: Flags) => {
      const json = program.opts<GlobalOptions>().json === true;
      try {
        process.exitCode = EXIT_STATUS[await checkHistoryFile(file, flags, json)];
      } catch (error) {
        process.exitCode = EXIT_UNDECIDED;
        reportFileError(error, file, json);
      }
    });
}

async function checkHistoryFile(file: string, flags: Flags, json: boolean): Promise<CheckResult['verdict']> {
  const timeLimitMs = parseDurationMs('--time-limit', flags.timeLimit);
  // Imported lazily, because other commands do not need these modules.
  const [
    { checkHistory },
    { parseHistory },
    { resultText, sceneOfResult },
    { pictureHtml },
    { MODEL_NAMES },
  ] = await Promise.all([
    import('../../sim/history/linearizability.ts'),
    import('../../sim/history/model/history.ts'),
    import('../../sim/history/report.ts'),
    import('../../sim/history/html_diagram.ts'),
    import('../../sim/history/model/models.ts'),
  ]);
  if (flags.model !== undefined && !MODEL_NAMES.includes(flags.model))
    throw new KvError('INVALID_ARGUMENT', `--model is ${flags.model}, allowed: ${MODEL_NAMES.join(', ')}`);
  const now = (): number => performance.now();
  const operations = parseHistory(await readText(file));
  if (!operations.some(({ outcome }) => outcome === 'ok'))
    throw new KvError('INVALID_ARGUMENT', 'no operation ended with "ok": there is nothing to check');
  const result = checkHistory(operations, {
    model: flags.model,
    timeLimitMs,
    now,
    maxSteps: Number.MAX_SAFE_INTEGER,
  });
  if (json) printJson(forJson(result));
  else print(resultText(result).split('\n').map(oneLine).join('\n'));
  const scene = sceneOfResult(result);
  const target = typeof flags.html === 'string' ? flags.html : file === '-' ? undefined : `${file}.html`;
  if (scene !== undefined && flags.html !== false && target !== undefined)
    writePicture(target, pictureHtml(scene));
  return result.verdict;
}

function checkSize(sizeBytes: number): void {
  if (sizeBytes > MAX_FILE_BYTES)
    throw new KvError('INVALID_ARGUMENT', `is too long, allowed: ${MAX_FILE_BYTES} bytes`);
}

async function readText(file: string): Promise<string> {
  if (file !== '-') checkSize(statSync(file).size);
  // A pipe has no size.
  const chunks: Buffer[] = [];
  let sizeBytes = 0;
  for await (const chunk of file === '-' ? inputStream() : createReadStream(file)) {
    sizeBytes += chunk.length;
    checkSize(sizeBytes);
    chunks.push(chunk);
  }
  return decodeTextFile(Buffer.concat(chunks));
}

/** A failure to write the diagram is reported but does not change the verdict. */
function writePicture(target: string, html: string): void {
  try {
    writeFileSync(target, html);
    note(`picture: ${target}`);
  } catch (error) {
    note(`kvorum: cannot write the diagram: ${messageOf(error)}`);
  }
}

/** JSON has no Infinity, so the end time of an unfinished operation becomes null. */
function forJson(result: CheckResult): object {
  return JSON.parse(JSON.stringify(result));
}

function reportFileError(error: unknown, file: string, json: boolean): void {
  const name = file === '-' ? 'standard input' : file;
  const isKnown = error instanceof KvError || (isError(error) && 'syscall' in error);
  const message = isError(error) ? (isKnown ? error.message : (error.stack ?? error.message)) : `${error}`;
  const text = `${name}: ${message}`;
  if (!json) return note(`kvorum: ${isKnown ? oneLine(text) : text}`);
  const details = error instanceof KvError ? error.details : {};
  note(
    JSON.stringify({
      error: { code: error instanceof KvError ? error.code : 'INTERNAL', message: text, details },
    }),
  );
}
