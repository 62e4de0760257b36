/** A pino-based logger that writes JSON or human-readable text to stderr. Both formats redact secrets. */

import { write, writeSync } from 'node:fs';
import { performance } from 'node:perf_hooks';
import type { DestinationStream } from 'pino';
import { isError, KvError } from '../errors.ts';
import { fieldsOf } from '../is_object.ts';
import { loadPino } from './load_pino.ts';
import type { LogFields, Logger } from './logger.ts';
import { redactText, redactValue } from './redaction.ts';
import { escapeJson, formatTextLine } from './text_lines.ts';

/** The minimum log level of the messages that `pinoLogger` writes. */
export type LogLevel = 'silent' | 'fatal' | 'error' | 'warn' | 'info' | 'debug' | 'trace';

/** The options of `pinoLogger`. */
export interface LogOptions {
  /** `auto` is text on a terminal, and otherwise JSON. Default: json. */
  readonly format?: 'auto' | 'text' | 'json' | undefined;
  /** The log destination. Default: stderr. */
  readonly output?: LogOutput | undefined;
}

/** Where `pinoLogger` writes its lines: any object with `write(line)`, such as `process.stdout`. */
export interface LogOutput extends DestinationStream {
  readonly isTTY?: boolean | undefined;
  /** The number of lines that the destination has just lost. The next line reports it. */
  readonly linesDropped?: number | undefined;
}

let stderr: StderrOutput | undefined;

/** All loggers share one queue, which keeps their lines whole and in order. */
function stderrOutput(): LogOutput {
  stderr ??= new StderrOutput();
  return stderr;
}

/** Creates a logger. The fields in `base`, such as the node id, are added to every line. */
export function pinoLogger(
  level: LogLevel,
  base: LogFields,
  { format = 'json', output }: LogOptions = {},
): Logger {
  const lines = output ?? stderrOutput();
  const isTerminal = lines.isTTY === true;
  const isText = format === 'text' || (format === 'auto' && isTerminal);
  const colours = isTerminal && !process.env['NO_COLOR'] && process.env['TERM'] !== 'dumb';
  const { pino } = loadPino();
  const logger = pino(
    {
      level,
      base,
      mixin: () => (lines.linesDropped ? { linesDropped: lines.linesDropped } : {}),
      timestamp: pino.stdTimeFunctions.isoTime,
      formatters: { level: (label) => ({ level: label }) },
    },
    { write: (line: string) => lines.write(isText ? formatTextLine(line, colours) : escapeJson(line)) },
  );
  return {
    debug: (message, fields) => {
      if (logger.isLevelEnabled('debug')) logger.debug(serializeFields(fields), redactText(message));
    },
    info: (message, fields) => {
      if (logger.isLevelEnabled('info')) logger.info(serializeFields(fields), redactText(message));
    },
    warn: (message, fields) => {
      if (logger.isLevelEnabled('warn')) logger.warn(serializeFields(fields), redactText(message));
    },
    error: (message, fields) => {
      if (logger.isLevelEnabled('error')) logger.error(serializeFields(fields), redactText(message));
    },
  };
}

/** Every line has these, and a field of the same name would replace them. */
const OWN_FIELDS = new Set(['level', 'time', 'msg']);

/** Converts errors to plain objects, keeping the code of a `KvError`, and redacts secrets. */
function serializeFields(fields: LogFields = {}): Record<string, unknown> {
  const out: Record<string, unknown> = {};
  for (const [given, value] of Object.entries(fields)) {
    const name = OWN_FIELDS.has(given) ? `${given}_` : given;
    if (value instanceof KvError)
      out[name] = { code: value.code, message: value.message, details: value.details };
    else if (isError(value)) out[name] = { message: value.message, stack: value.stack };
    else out[name] = value;
  }
  return redactValue(out) as Record<string, unknown>;
}

const STDERR = 2;
const MAX_QUEUED_BYTES = 4 * 1024 * 1024;
/** A pipe never interleaves a write of up to this size with those of other processes. */
const BATCH_BYTES = 4096;
const RETRY_MS = 20;
const EXIT_WAIT_MS = 2_000;

const isFull = (error: unknown): boolean => ['EAGAIN', 'EBUSY'].includes(String(fieldsOf(error)['code']));

/**
 * Writes log lines to stderr without waiting for the reader.
 *
 * Invariant: a stalled reader, a full disk or a closed terminal loses lines, and nothing else. It never
 * blocks or ends the process, and delays its exit by at most `EXIT_WAIT_MS`. pino's own destination has no
 * such bound: it throws on write errors, and retries them forever at exit.
 */
class StderrOutput {
  /** Lines lost since the last one that was queued. */
  linesDropped = 0;
  /** Holds whole lines, except that the first may be partly written. */
  readonly #queue: Buffer[] = [];
  #queuedBytes = 0;
  #writing = false;
  #exitDeadlineMs: number | undefined;

  constructor() {
    process.on('exit', () => this.#flushAtExit());
  }

  get isTTY(): boolean {
    return process.stderr.isTTY;
  }

  write(line: string): void {
    if (this.#queuedBytes > MAX_QUEUED_BYTES) {
      this.linesDropped++;
      return;
    }
    this.linesDropped = 0;
    const bytes = Buffer.from(line);
    this.#queue.push(bytes);
    this.#queuedBytes += bytes.length;
    // Node.js sets `_exiting` before it runs `exit` handlers. Asynchronous writes no longer complete then.
    if (Reflect.get(process, '_exiting') === true) this.#flushAtExit();
    else if (!this.#writing) this.#writeNext();
  }

  #writeNext(): void {
    this.#writing = this.#queue.length > 0;
    if (!this.#writing) return;
    const batch = this.#takeBatch();
    write(STDERR, batch, (error, written) => {
      if (error === null || isFull(error)) this.#putBack(batch.subarray(error === null ? written : 0));
      else this.linesDropped += batch.toString().split('\n').length - 1;
      if (isFull(error)) setTimeout(() => this.#writeNext(), RETRY_MS).unref();
      else this.#writeNext();
    });
  }

  #flushAtExit(): void {
    this.#exitDeadlineMs ??= performance.now() + EXIT_WAIT_MS;
    while (this.#queue.length > 0) {
      const batch = this.#takeBatch();
      try {
        this.#putBack(batch.subarray(writeSync(STDERR, batch)));
      } catch (error) {
        if (!isFull(error) || performance.now() > this.#exitDeadlineMs) return;
        this.#putBack(batch);
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, RETRY_MS);
      }
    }
  }

  #takeBatch(): Buffer {
    let count = 1;
    let bytes = this.#queue[0]!.length;
    while (count < this.#queue.length && bytes + this.#queue[count]!.length <= BATCH_BYTES)
      bytes += this.#queue[count++]!.length;
    this.#queuedBytes -= bytes;
    return Buffer.concat(this.#queue.splice(0, count));
  }

  #putBack(rest: Buffer): void {
    if (rest.length > 0) this.#queue.unshift(rest);
    this.#queuedBytes += rest.length;
  }
}
