/**
 * Types and parser for histories: client requests and responses as events in chronological order. See
 * docs/reference/history_format.md for the format.
 *
 * Invariants:
 * - Event order defines time order. The `time` field is only displayed and checked for monotonicity.
 * - A process runs at most one operation at a time.
 * - An operation ends with `ok` (took effect once, between its two events), `fail` (had no effect) or `info`
 *   (may take effect at any time after its invocation, or never).
 * - An operation without a completion counts as `info`.
 * - After an `info`, the process may invoke another operation. The earlier one stays open concurrently.
 */
import { KvError, messageOf } from '../../../foundation/errors.ts';
import { canonical, isList, type JsonValue, valueProblem } from './json_value.ts';

/**
 * An operation begins with `invoke`. It ends with `ok` if it took effect, `fail` if it had none, or `info` if
 * its outcome is unknown.
 */
export type EventType = 'invoke' | 'ok' | 'fail' | 'info';

/** One line of a history. */
export interface HistoryEvent {
  readonly process: number | string;
  readonly type: EventType;
  /**
   * The operation name: read, write, cas, get, put, delete, txn, or one from a custom model. Optional on a
   * completion event.
   */
  readonly f?: string | undefined;
  readonly key?: string | number | undefined;
  readonly value?: JsonValue | undefined;
  /** Timestamp in any unit. Must not decrease. */
  readonly time?: number | undefined;
  /** On a transaction's `ok` event: the revision that the store returned. */
  readonly revision?: number | undefined;
  /** On a compare-and-set's `ok` event: false if the comparison failed. */
  readonly succeeded?: boolean | undefined;
}

/** An invocation paired with its completion, if any. */
export interface Operation {
  readonly process: number | string;
  readonly f: string;
  readonly key: string | number | undefined;
  /** The value of the `invoke` event, if any. */
  readonly input: JsonValue | undefined;
  /** The value of the `ok` event, if any. */
  readonly output: JsonValue | undefined;
  readonly outcome: 'ok' | 'fail' | 'info';
  /**
   * Invocation and return time on a common scale. A return at Infinity means that the operation may still be
   * pending. On ties, invocations come first.
   */
  readonly invokedAt: number;
  readonly returnedAt: number;
  readonly revision?: number | undefined;
  readonly succeeded?: boolean | undefined;
  /** Line numbers (1-based) and timestamps of the two events, if known. */
  readonly invokeLine?: number | undefined;
  readonly returnLine?: number | undefined;
  readonly invokeTime?: number | undefined;
  readonly returnTime?: number | undefined;
}

export function historyError(line: number | undefined, problem: string): KvError {
  const where = line === undefined ? '' : `line ${line}: `;
  return new KvError('INVALID_ARGUMENT', `${where}${problem}`, {
    details: line === undefined ? { problem } : { line, problem },
  });
}

/**
 * Parses events from JSON Lines text, skipping blank lines. `lines[i]` is the line number of `events[i]`.
 * @throws KvError INVALID_ARGUMENT with details {line, problem}
 */
function parseEvents(text: string): { events: HistoryEvent[]; lines: number[] } {
  const events: HistoryEvent[] = [];
  const lines: number[] = [];
  let line = 0;
  for (let start = 0; start < text.length;) {
    const found = text.indexOf('\n', start);
    const end = found < 0 ? text.length : found;
    line++;
    const content = text.slice(start, end).trim();
    start = end + 1;
    // trim() also strips a byte order mark.
    if (content === '') continue;
    events.push(parseEvent(content, line));
    lines.push(line);
  }
  return { events, lines };
}

function parseEvent(content: string, line: number): HistoryEvent {
  let json: unknown;
  try {
    json = JSON.parse(content);
  } catch (error) {
    const start = content.length > 60 ? `${content.slice(0, 60)}...` : content;
    throw historyError(line, `is not JSON (${messageOf(error)}): ${start}`);
  }
  if (typeof json !== 'object' || json === null || Array.isArray(json))
    throw historyError(line, 'is not a JSON object like {"process":0,"type":"invoke","f":"read"}');
  const fields: Record<string, unknown> = { ...json };
  return eventOf(fields, line);
}

const TYPES: readonly string[] = ['invoke', 'ok', 'fail', 'info'] satisfies EventType[];

function isEventType(value: unknown): value is EventType {
  return typeof value === 'string' && TYPES.includes(value);
}

function isJson(value: unknown): value is JsonValue {
  return valueProblem(value) === undefined;
}

/** Validates untyped fields and builds an event. `null` means absent in every field except `value`. */
function eventOf(fields: Readonly<Record<string, unknown>>, line: number | undefined): HistoryEvent {
  const { process: who, type, value } = fields;
  if (typeof who !== 'string' && typeof who !== 'number')
    throw historyError(line, `\`process\` must be a number or a string, and is ${formatField(who)}`);
  if (!isEventType(type))
    throw historyError(line, `\`type\` must be invoke, ok, fail or info, and is ${formatField(type)}`);
  const f = fields['f'] ?? undefined;
  if (f !== undefined && typeof f !== 'string')
    throw historyError(line, `\`f\` must be a string, and is ${formatField(f)}`);
  if (f === undefined && type === 'invoke')
    throw historyError(line, 'an invoke needs `f`, the name of the operation');
  const key = fields['key'] ?? undefined;
  if (key !== undefined && typeof key !== 'string' && typeof key !== 'number')
    throw historyError(line, `\`key\` must be a string or a number, and is ${formatField(key)}`);
  for (const exact of [who, key]) {
    const problem = valueProblem(exact ?? null);
    if (problem !== undefined) throw historyError(line, problem);
  }
  if (value !== undefined && !isJson(value))
    throw historyError(line, `\`value\` has ${valueProblem(value) ?? 'a problem'}`);
  const time = fields['time'] ?? undefined;
  if (time !== undefined && (typeof time !== 'number' || !Number.isFinite(time)))
    throw historyError(line, `\`time\` must be a number, and is ${formatField(time)}`);
  const revision = fields['revision'] ?? undefined;
  if (revision !== undefined && (typeof revision !== 'number' || !Number.isSafeInteger(revision)))
    throw historyError(line, `\`revision\` must be a whole number, and is ${formatField(revision)}`);
  const succeeded = fields['succeeded'] ?? undefined;
  if (succeeded !== undefined && typeof succeeded !== 'boolean')
    throw historyError(line, `\`succeeded\` must be true or false, and is ${formatField(succeeded)}`);
  return { process: who, type, f, key, value, time, revision, succeeded };
}

function formatField(value: unknown): string {
  if (value === undefined) return 'not there';
  const text = JSON.stringify(value) ?? typeof value;
  return text.length > 40 ? `${text.slice(0, 37)}...` : text;
}

type MutableOperation = { -readonly [Name in keyof Operation]: Operation[Name] };

/**
 * Pairs events into operations, in invocation order. Skips events of the process `nemesis`, which describe
 * injected faults.
 * @param lines each event's line number, for error messages. By default, events are numbered from 1.
 * @throws KvError INVALID_ARGUMENT with details {line, problem}
 */
export function operationsOf(events: readonly HistoryEvent[], lines?: readonly number[]): Operation[] {
  const operations: MutableOperation[] = [];
  const open = new Map<number | string, MutableOperation>();
  let lastTime = Number.NEGATIVE_INFINITY;
  let lastTimeLine = 0;
  events.forEach((event, at) => {
    const line = lines?.[at] ?? at + 1;
    if (event.time !== undefined) {
      if (event.time < lastTime)
        throw historyError(
          line,
          `time goes back from ${lastTime} (line ${lastTimeLine}) to ${event.time}: the lines must be in chronological order (sort them by time, or leave \`time\` out if the clocks do not agree)`,
        );
      lastTime = event.time;
      lastTimeLine = line;
    }
    if (event.process === 'nemesis') return;
    if (event.type === 'invoke') begin(event, at, line, operations, open);
    else end(event, at, line, open);
  });
  return operations;
}

function begin(
  event: HistoryEvent,
  at: number,
  line: number,
  operations: MutableOperation[],
  open: Map<number | string, MutableOperation>,
): void {
  const before = open.get(event.process);
  if (before !== undefined)
    throw historyError(
      line,
      `process ${JSON.stringify(event.process)} begins \`${event.f}\` while its \`${before.f}\` of line ${before.invokeLine} has not ended: a process may have only one pending operation`,
    );
  if (event.f === undefined) throw historyError(line, 'an invoke needs `f`, the name of the operation');
  const operation: MutableOperation = {
    process: event.process,
    f: event.f,
    key: event.key,
    input: event.value,
    output: undefined,
    outcome: 'info',
    invokedAt: at,
    returnedAt: Number.POSITIVE_INFINITY,
    revision: undefined,
    succeeded: undefined,
    invokeLine: line,
    returnLine: undefined,
    invokeTime: event.time,
    returnTime: undefined,
  };
  operations.push(operation);
  open.set(event.process, operation);
}

function end(
  event: HistoryEvent,
  at: number,
  line: number,
  open: Map<number | string, MutableOperation>,
): void {
  const operation = open.get(event.process);
  const who = `process ${JSON.stringify(event.process)}`;
  if (operation === undefined)
    throw historyError(line, `\`${event.type}\` of ${who}, which has no pending operation`);
  if (event.f !== undefined && event.f !== operation.f)
    throw historyError(
      line,
      `${who} ends \`${event.f}\`, but what it began on line ${operation.invokeLine} is \`${operation.f}\``,
    );
  if (event.key !== undefined && event.key !== operation.key)
    throw historyError(
      line,
      `${who} ends with key ${JSON.stringify(event.key)}, but began on line ${operation.invokeLine} with ${operation.key === undefined ? 'none' : JSON.stringify(operation.key)}`,
    );
  open.delete(event.process);
  operation.outcome = event.type === 'invoke' ? 'info' : event.type;
  operation.returnLine = line;
  operation.returnTime = event.time;
  // An operation may still take effect after its `info` event, so it stays open.
  if (event.type === 'info') return;
  operation.returnedAt = at;
  operation.output = event.value;
  operation.revision = event.revision;
  operation.succeeded = event.succeeded;
}

/**
 * Parses a history from JSON Lines text.
 * @throws KvError INVALID_ARGUMENT with details {line, problem}
 */
export function parseHistory(text: string): Operation[] {
  const { events, lines } = parseEvents(text);
  return operationsOf(events, lines);
}

/**
 * Returns the value that a write, put or cas was invoked with.
 * @throws KvError if the value is missing or the completion has a different one
 */
export function inputOf(operation: Operation): JsonValue {
  const { input, output, invokeLine, returnLine, f } = operation;
  if (input === undefined) throw historyError(invokeLine, `\`${f}\` needs a \`value\``);
  if (output !== undefined && output !== null && canonical(output) !== canonical(input))
    throw historyError(
      returnLine,
      `\`${f}\` ends with the value ${canonical(output)}, but began on line ${invokeLine} with ${canonical(input)}`,
    );
  return input;
}

/**
 * Returns the expected and the new value of a compare-and-set.
 * @throws KvError if the input is not [from, to]
 */
export function casInputOf(operation: Operation): readonly [JsonValue, JsonValue] {
  const input = inputOf(operation);
  if (!isList(input) || input.length !== 2)
    throw historyError(
      operation.invokeLine,
      `the value of a cas must be [from, to], got ${canonical(input)}`,
    );
  return [input[0]!, input[1]!];
}

/** Whether a history is given as operations, not as events. */
export function isOperations(
  history: readonly HistoryEvent[] | readonly Operation[],
): history is readonly Operation[] {
  const first = history[0];
  return first !== undefined && 'outcome' in first;
}
