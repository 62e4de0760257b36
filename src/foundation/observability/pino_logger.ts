/** A pino-based logger that writes JSON or human-readable text to stderr. Both formats redact secrets. */
import type { DestinationStream } from 'pino';
import { isError, KvError } from '../errors.ts';
import type { Config, NodeConfig } from '../settings/config.ts';
import { loadPino } from './load_pino.ts';
import type { LogFields, Logger } from './logger.ts';
import { redactText, redactValue } from './redaction.ts';
import { StderrOutput } from './stderr_output.ts';
import { escapeJson, formatTextLine } from './text_lines.ts';

export interface LogOptions {
  /** Default: json. */
  readonly format?: Config['log']['format'] | undefined;
  /** The log destination. Default: stderr. */
  readonly output?: LogOutput | undefined;
}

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
  level: NodeConfig['logLevel'],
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

/** Converts errors to plain objects, keeping the code of a `KvError`, and redacts secrets. */
function serializeFields(fields: LogFields = {}): Record<string, unknown> {
  const out: Record<string, unknown> = {};
  for (const [name, value] of Object.entries(fields)) {
    if (value instanceof KvError)
      out[name] = { code: value.code, message: value.message, details: value.details };
    else if (isError(value)) out[name] = { message: value.message, stack: value.stack };
    else out[name] = value;
  }
  return redactValue(out) as Record<string, unknown>;
}
