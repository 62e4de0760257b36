/**
 * The keys and records of a queue, below `['queue', name]` (docs/internals/formats/queue.md).
 *
 *     ['active', id]                     ActiveRecord; its createRevision is the claim's fence
 *     ['again', id]                      NextJob (job_notes.ts)
 *     ['dead', id]                       DeadRecord
 *     ['delayed', time, ...rank, id]     attempts so far
 *     ['done', id]                       DoneRecord (job_notes.ts), for `keepDoneMs`
 *     ['due', clock, time, name]         true; orders the schedules by their next runs
 *     ['group', group]                   the ids of the jobs that have the group's seats
 *     ['lapsed', id]                     a list of LapsedClaim (job_notes.ts)
 *     ['line', group, revision, turn, id]  attempts so far; a job that waits for a seat
 *     ['notes', id]                      JobNotes (job_notes.ts)
 *     ['paused']                         true
 *     ['place', id]                      the parts of a waiting job's key, unless its id implies them
 *     ['ran', name]                      RunEnd (schedule_rule.ts)
 *     ['rate', group?]                   the claims of the present window (node/queues/rates.ts)
 *     ['ready', order, ...rank, id]      attempts so far; rank is an optional priority and turn
 *     ['rules']                          StoredRules (job_notes.ts)
 *     ['schedule', name]                 ScheduleRecord (schedule_rule.ts)
 *     ['seen', id]                       true, until its TTL ends
 *     ['slot', number]                   id; one for each claim under a concurrency limit
 *     ['stopped', fence, id]             true, for a while after `cancel` has ended that claim
 *     ['value', id]                      the payload
 *
 * Invariants:
 * - A job has its value and exactly one of active, dead, delayed, line and ready.
 * - All parts are strings without control characters, and all values are JSON.
 * - A place is only a hint, because a job that release 0.3.0 has stored or moved has none, or a stale one.
 */

import { bufferOf, tryDecodeUtf8, utf8Slice, writeAscii } from '../../foundation/encoding/byte_views.ts';
import {
  AFTER_STRINGS,
  STRING_BREAK,
  STRING_TAG,
  stringParts,
} from '../../foundation/encoding/tuple_layout.ts';
import { fieldsOf } from '../../foundation/is_object.ts';
import type { Random } from '../../foundation/ports.ts';

export const MAX_PRIORITY = 1_000;
export const MAX_ID_LENGTH = 256;
/** About 300 years, which keeps every time within the digits of a key. */
export const MAX_DURATION_MS = 1e13;
/** A claim reads all slots. */
export const MAX_CONCURRENCY = 1_000;
/** An admission reads all seats of its group. */
export const MAX_GROUP_CONCURRENCY = 100;
export const MAX_RESULT_BYTES = 256 * 1024;
/** The longest string of progress in a worker's call, and the most bytes of any other value as JSON. */
export const MAX_PROGRESS_LENGTH = 256;
export const MAX_PROGRESS_BYTES = 1_024;
const TIME_DIGITS = 15;
const TURN_LENGTH = 15;
/** Ends the priority of a job that waits for a date. */
const DATE_MARK = '.';
/** Clocks that differ by less count as equal. */
const SKEW_TOLERANCE_MS = 100;
/** Prefixes of a ready key's order. Priority 0 has none: its digits sort between HIGH and LOW. */
const [SUSPECT, HIGH, LOW] = [' ', '!', '~'];
const STRING_CODE = STRING_TAG.charCodeAt(0);
const GENERATED_ID = /^[0-9a-z]{15}[\w-]{12}$/;

/** The length of the ready key that a generated id implies, without the queue's prefix. */
export const IMPLIED_KEY_BYTES = stringParts([
  'ready',
  '0'.repeat(TIME_DIGITS),
  '0'.repeat(TURN_LENGTH + 12),
]).length;

export type Parts = readonly string[];

export interface Range {
  readonly start: Uint8Array;
  readonly end: Uint8Array;
}

/** The store's time, which measures durations, and the leader's wall clock, which tells dates. */
export interface Clocks {
  readonly storeMs: number;
  readonly wallMs: number;
}
export type ClockName = keyof Clocks;

/** Converts a time to the store clock, which orders the ready jobs. */
export function storeMsOf(ms: number, clock: ClockName, now: Clocks): number {
  const skewMs = now.storeMs - now[clock];
  return Math.abs(skewMs) < SKEW_TOLERANCE_MS ? ms : Math.max(0, ms + skewMs);
}

/** Where a job waits. */
export interface Place {
  readonly id: string;
  readonly section: 'ready' | 'delayed';
  /** When the job became due, or will. */
  readonly atMs: number;
  readonly priority: number;
  /** Orders an own id among the jobs of its millisecond, as the start of a generated id does. */
  readonly turn?: string | undefined;
  /** The job may have crashed its worker, so a worker runs only one such job at a time. */
  readonly isSuspect?: boolean | undefined;
  /** `atMs` of a delayed job is a time of the wall clock. */
  readonly isDate?: boolean | undefined;
}

export const clockOfPlace = ({ isDate }: Place): ClockName => (isDate ? 'wallMs' : 'storeMs');

export const isReady = (place: Place, now: Clocks): boolean =>
  place.section === 'ready' || place.atMs <= now[clockOfPlace(place)];

/** Where a waiting job stands among the ready ones. */
export const readyPlaceOf = (place: Place, now: Clocks): Place => ({
  ...place,
  section: 'ready',
  atMs: storeMsOf(place.atMs, clockOfPlace(place), now),
});

export interface ActiveRecord {
  /** The end of the claim. */
  readonly until: string;
  readonly attempt: number;
  readonly slot?: string | undefined;
  /** The worker, and the sequence number of its call. */
  readonly by?: readonly [worker: string, sequence: number] | undefined;
  readonly priority?: number | undefined;
  readonly suspect?: true | undefined;
  /** The job was claimed before a handler was free, and may not have begun. */
  readonly ahead?: true | undefined;
  /** With `turn`, where the job has waited, unless its id implies that. It goes back there. */
  readonly since?: number | undefined;
  readonly turn?: string | undefined;
  /** How long the claim lasts, if the stored rules say so. */
  readonly visibilityMs?: number | undefined;
  readonly group?: string | undefined;
  /** For how long the job is remembered once it is done. */
  readonly keepDoneMs?: number | undefined;
  readonly progress?: number | string | undefined;
  /** Any other progress, as text, so that the record stays flat. */
  readonly progressJson?: string | undefined;
}

export interface Failure {
  readonly error: string;
  readonly stack?: string | undefined;
  readonly cause?: string | undefined;
}

export const NOT_JSON: Failure = { error: 'the payload of the job is not JSON' };

export interface DeadRecord extends Failure {
  readonly attempts: number;
  readonly failedAtMs: number;
  readonly priority?: number | undefined;
}

/** Formats a time so that text order is time order. */
export const timeText = (ms: number): string => String(Math.ceil(ms)).padStart(TIME_DIGITS, '0');

export const isValidId = (id: unknown): id is string =>
  typeof id === 'string' && id.length > 0 && id.length <= MAX_ID_LENGTH && !/[\p{Cc}\p{Cs}]/u.test(id);

/** A URL cannot name the others. */
export const isOwnId = (id: unknown): id is string => isValidId(id) && id !== '.' && id !== '..';

/** Remembers the last result, because a move asks several times in a row about one id or millisecond. */
export function rememberingLast<Input, Output>(compute: (input: Input) => Output): (input: Input) => Output {
  let last: Input | undefined;
  let output: Output;
  return (input) => {
    if (input !== last) [last, output] = [input, compute(input)];
    return output;
  };
}

const turnStartOf = rememberingLast((ms: number) => ms.toString(36).padStart(9, '0'));

export const turnOf = (ms: number, sequence: number): string =>
  turnStartOf(ms) + sequence.toString(36).padStart(6, '0');

export const isTurn = (turn: unknown): turn is string => isValidId(turn) && turn.length === TURN_LENGTH;

/** Reads nine digits in base 36, which takes `parseInt` several times as long. */
function timeOfTurn(turn: string): number {
  let ms = 0;
  for (let at = 0; at < 9; at++) {
    const code = turn.charCodeAt(at);
    ms = 36 * ms + (code < 0x61 ? code - 0x30 : code - 0x57);
  }
  return Math.max(0, ms);
}

/** Returns random suffixes of 12 characters. A generated id is a turn followed by one suffix. */
export const idEndings = (random: Random, count: number): string[] =>
  bufferOf(random.bytes(9 * count))
    .toString('base64url')
    .match(/.{12}/g)!;

/** Returns when a generated id was made, or undefined for any other. */
export const timeOfId = rememberingLast((id: string) => (GENERATED_ID.test(id) ? timeOfTurn(id) : undefined));

/** Whether the key of a waiting job follows from its id, as for a plain `enqueue`. */
export function isImplied(parts: Parts): boolean {
  return parts.length === 3 && parts[0] === 'ready' && Number(parts[1]) === timeOfId(parts[2]!);
}

const bandOf = (priority: number): string =>
  (priority > 0 ? HIGH : LOW) + String(priority > 0 ? MAX_PRIORITY - priority : -priority).padStart(4, '0');

export function partsOfPlace({ id, section, atMs, priority, turn, isSuspect, isDate }: Place): Parts {
  const band = priority === 0 ? '' : bandOf(priority);
  const order = (section === 'delayed' ? '' : (isSuspect ? SUSPECT : '') + band) + timeText(atMs);
  const mark = section === 'ready' ? '' : isDate ? DATE_MARK : isSuspect ? SUSPECT : '';
  const parts = priority === 0 && !mark ? [section, order] : [section, order, priority + mark];
  if (turn !== undefined) parts.push(turn);
  parts.push(id);
  return parts;
}

/** REQUIRES: the parts of a ready, delayed or line key. */
export function placeOfParts(parts: Parts): Place {
  const [section, order = ''] = parts;
  if (section === 'line')
    return { id: parts.at(-1)!, section: 'ready', atMs: timeOfTurn(parts[3] ?? '') || 0, priority: 0 };
  const turn = parts.length > 3 && parts.at(-2)!.length === TURN_LENGTH ? parts.at(-2) : undefined;
  const rank = parts.length > (turn === undefined ? 3 : 4) ? parts[2]! : '';
  const priority = Math.trunc(Number(rank));
  return {
    id: parts.at(-1)!,
    section: section === 'delayed' ? 'delayed' : 'ready',
    atMs: Number(order.slice(-TIME_DIGITS)) || 0,
    priority: Math.abs(priority) <= MAX_PRIORITY ? priority : 0,
    turn,
    isSuspect: order.startsWith(SUSPECT) || rank.endsWith(SUSPECT),
    isDate: section === 'delayed' && rank.endsWith(DATE_MARK),
  };
}

/**
 * Returns the keys of which one holds a job's state, unless a worker of release 0.3.0 has moved it.
 * @param hint The value of its place.
 */
export function placesOf(id: string, hint: unknown): Parts[] {
  const places: Parts[] = [
    ['active', id],
    ['dead', id],
    ['ready', timeText(timeOfId(id) ?? 0), id],
  ];
  if (!Array.isArray(hint) || !hint.every(isValidId) || hint.at(-1) !== id) return places;
  const place = placeOfParts(hint);
  return [...places, partsOfPlace(place), partsOfPlace({ ...place, section: 'ready' })];
}

/** Returns the group in whose line a job waits, and its turn there. @param hint The value of its place. */
export function lineOf(hint: unknown): { readonly group: string; readonly turn: string } | undefined {
  const [section, group, turn]: readonly unknown[] = Array.isArray(hint) ? hint : [];
  return section === 'line' && isValidId(group) && isValidId(turn) ? { group, turn } : undefined;
}

/** When a job has returned to its line as a revived dead letter, or 0. @param hint The value of its place. */
export const revivedMsOf = (hint: unknown): number => (Array.isArray(hint) && wholeIn(hint[3], 0)) || 0;

/** The least group name after this one. */
export const groupAfter = (group: string): string => `${group}\x01`;

/** The least order after all those with the same priority. */
export const orderAfterBand = (order: string): string => `${order.slice(0, -TIME_DIGITS)}:`;

/** The stored keys of one queue. */
export class QueueKeys {
  readonly prefix: Uint8Array;

  /** @param prefix The stored form of `['queue', name]`, after a view's own prefix. */
  constructor(prefix: Uint8Array) {
    this.prefix = prefix;
  }

  key(parts: Parts): Uint8Array {
    const { prefix } = this;
    let bytes = prefix.length;
    for (const part of parts) bytes += part.length + 2;
    const key = Buffer.allocUnsafe(bytes);
    key.set(prefix);
    // A job takes nine keys. For ASCII, this loop costs less than half as much as joining and encoding.
    let at = prefix.length;
    for (const part of parts) {
      key[at++] = STRING_CODE;
      if (!writeAscii(part, key, at)) return this.#below(stringParts(parts));
      at += part.length;
      key[at++] = 0;
    }
    return key;
  }

  /** The keys of a section whose second part is at least `from`, and below `to`. */
  range(section: string, from = '', to?: string): Range {
    const head = stringParts([section]);
    const end = to === undefined ? head + AFTER_STRINGS : head + STRING_TAG + to;
    return { start: this.#below(head + STRING_TAG + from), end: this.#below(end) };
  }

  /** The schedules of one clock whose next run is at least `from`. */
  due(clock: ClockName, from = ''): Range {
    return this.range(`due${STRING_BREAK}${clock}`, from);
  }

  /** The jobs of a group that have no seat yet. */
  line(group: string): Range {
    return this.range(`line${STRING_BREAK}${group}`);
  }

  get all(): Range {
    return { start: this.range('active').start, end: this.range('value').end };
  }

  get withoutPayloads(): Range {
    return { start: this.range('active').start, end: this.key(['value']) };
  }

  get readyWithoutSuspects(): Range {
    return this.range('ready', HIGH);
  }

  /**
   * Returns no parts if the key does not have the format of a queue's keys. Each part is decoded alone,
   * because the slices of one text are twice as slow to read.
   */
  partsOf(key: Uint8Array): string[] {
    const parts: string[] = [];
    for (let start = this.prefix.length + 1, end = start; end < key.length; end++) {
      const isLast = end === key.length - 1;
      if (key[end] !== 0 || !(isLast || key[end + 1] === STRING_CODE)) continue;
      const part = tryDecodeUtf8(key, start, end);
      if (part === undefined) break;
      parts.push(part);
      if (isLast) return parts;
      start = ++end + 1;
    }
    return [];
  }

  /** Whether a key of this queue lies in `range(section)`. */
  isIn(key: Uint8Array, section: string): boolean {
    let at = this.prefix.length + 1;
    for (let n = 0; n < section.length; n++) if (key[at++] !== section.charCodeAt(n)) return false;
    return key[at] === 0 && key[at + 1] === STRING_CODE;
  }

  /** Returns the group of a key in the section `line`, unless the key ends with that. */
  groupInLine(key: Uint8Array): string | undefined {
    const start = this.prefix.length + 'line'.length + 3;
    let end = start;
    while (end < key.length && key[end] !== 0) end++;
    return key[end + 1] === STRING_CODE ? utf8Slice.call(key, start, end) : undefined;
  }

  /** Returns the second of a key's two parts. */
  nameIn(key: Uint8Array, section: string): string {
    const start = this.prefix.length + section.length + 3;
    return start < key.length ? utf8Slice.call(key, start, key.length - 1) : '';
  }

  #below(text: string): Uint8Array {
    const { prefix } = this;
    const key = Buffer.allocUnsafe(prefix.length + Buffer.byteLength(text));
    key.set(prefix);
    key.write(text, prefix.length);
    return key;
  }
}

/** The parts of a key below its queue's prefix. */
export const partsOfText = (text: string): string[] => text.slice(1, -1).split(STRING_BREAK);

export const wholeIn = (value: unknown, min: number, max = Number.MAX_SAFE_INTEGER): number | undefined =>
  typeof value === 'number' && Number.isInteger(value) && value >= min && value <= max ? value : undefined;
export const textIn = (value: unknown): string | undefined => (typeof value === 'string' ? value : undefined);
export const attemptsOf = (value: unknown): number => wholeIn(value, 1) ?? 0;

export const isProgress = (value: unknown): value is number | string =>
  typeof value === 'string' ? value.length <= MAX_PROGRESS_LENGTH : Number.isFinite(value);

/** A record that no queue wrote counts as a claim that has run out. */
export function activeRecordOf(value: unknown): ActiveRecord {
  const { until, attempt, slot, by, priority, suspect, since, turn, visibilityMs } = fieldsOf(value);
  const { ahead, group, keepDoneMs, progress, progressJson } = fieldsOf(value);
  const [worker, sequence]: readonly unknown[] = Array.isArray(by) ? by : [];
  return {
    until: typeof until === 'string' && /^\d{15}$/.test(until) ? until : timeText(0),
    attempt: attemptsOf(attempt),
    slot: isValidId(slot) ? slot : undefined,
    by: typeof worker === 'string' && typeof sequence === 'number' ? [worker, sequence] : undefined,
    priority: wholeIn(priority, -MAX_PRIORITY, MAX_PRIORITY),
    suspect: suspect === true || undefined,
    ahead: ahead === true || undefined,
    since: wholeIn(since, 1, 10 ** TIME_DIGITS - 1),
    turn: isTurn(turn) ? turn : undefined,
    visibilityMs: attemptsOf(visibilityMs) || undefined,
    group: isValidId(group) ? group : undefined,
    keepDoneMs: wholeIn(keepDoneMs, 1, MAX_DURATION_MS),
    progress: isProgress(progress) ? progress : undefined,
    progressJson: textIn(progressJson),
  };
}
