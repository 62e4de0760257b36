/**
 * The retention of a log, and the record in which the leader notes what has ended, and how old the rest is.
 *
 *     head := { gone, goneCount, goneAtMs, marks: [mark...] }
 *     mark := [position, count, ms, keepMs?, maxEntries?]      without the last two, as the mark before
 *
 * Invariant: the readers take any value, because anybody may have written to these keys.
 */
import { fieldsOf } from '../../foundation/is_object.ts';
import { textIn, wholeIn } from '../queue/job_keys.ts';

/** Stands for no limit, because JSON has no Infinity. */
export const UNLIMITED = 1e15;
/** A mark spans at most this share of the retention. */
export const RETENTION_STEPS = 64;
/** An append cannot know the stored retention, so its alarm is soon enough for any. */
const MAX_ALARM_MS = 1_000;
const MAX_VISIT_MS = 60_000;

export interface Retention {
  readonly keepMs: number;
  readonly maxEntries: number;
}

/** The first `count` entries, up to `position`, were appended by `ms`. The last asked for this retention. */
export interface Mark extends Retention {
  readonly position: string;
  readonly count: number;
  readonly ms: number;
}

export interface LogHead {
  /** The greatest position that has ended, or ''. */
  readonly gone: string;
  readonly goneCount: number;
  readonly goneAtMs: number;
}

const limitIn = (value: unknown): number => wholeIn(value, 1, UNLIMITED) ?? UNLIMITED;

export function retentionOf(value: unknown): Retention {
  const { keepMs, maxEntries } = fieldsOf(value);
  return { keepMs: limitIn(keepMs), maxEntries: limitIn(maxEntries) };
}

/** Returns what the alarm with these parts and this value asks for, if anything. */
export function askOf([, keepMs, maxEntries]: readonly string[], value: unknown): Retention | undefined {
  if (maxEntries !== undefined)
    return retentionOf({ keepMs: Number(keepMs), maxEntries: Number(maxEntries) });
  return fieldsOf(value)['keepMs'] === undefined ? undefined : retentionOf(value);
}

/** Returns undefined if there is none. */
export function longest(all: readonly (Retention | undefined)[]): Retention | undefined {
  let [keepMs, maxEntries] = [0, 0];
  for (const one of all) {
    keepMs = Math.max(keepMs, one?.keepMs ?? 0);
    maxEntries = Math.max(maxEntries, one?.maxEntries ?? 0);
  }
  return keepMs === 0 ? undefined : { keepMs, maxEntries };
}

/** How often the leader visits a log that is being appended to. */
export const visitMs = ({ keepMs, maxEntries }: Retention): number =>
  Math.ceil(Math.min(keepMs / RETENTION_STEPS, maxEntries < UNLIMITED ? MAX_ALARM_MS : MAX_VISIT_MS));

export const alarmMs = (asked: Retention): number => Math.min(visitMs(asked), MAX_ALARM_MS);

export function headOf(value: unknown): LogHead {
  const { gone, goneCount, goneAtMs } = fieldsOf(value);
  return {
    gone: textIn(gone) ?? '',
    goneCount: wholeIn(goneCount, 0) ?? 0,
    goneAtMs: wholeIn(goneAtMs, 0) ?? 0,
  };
}

/** @param value That of the head. */
export function marksOf(value: unknown): Mark[] {
  const { marks } = fieldsOf(value);
  let asked = retentionOf(undefined);
  return (Array.isArray(marks) ? marks : []).map((mark: unknown) => {
    const [position, count, ms, keepMs, maxEntries]: readonly unknown[] = Array.isArray(mark) ? mark : [];
    if (keepMs !== undefined) asked = retentionOf({ keepMs, maxEntries });
    return { position: textIn(position) ?? '', count: wholeIn(count, 0) ?? 0, ms: limitIn(ms), ...asked };
  });
}

export const storedHead = (head: LogHead, marks: readonly Mark[]): object => ({
  ...head,
  marks: marks.map(({ position, count, ms, keepMs, maxEntries }, at) =>
    keepMs === marks[at - 1]?.keepMs && maxEntries === marks[at - 1]?.maxEntries
      ? [position, count, ms]
      : [position, count, ms, keepMs, maxEntries],
  ),
});
