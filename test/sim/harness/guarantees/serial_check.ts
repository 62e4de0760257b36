/**
 * Checks `store.transaction` and mirrors against a serial execution.
 *
 * Every transaction that writes also appends its id to a journal, blindly, so that this causes no conflict.
 * The final journal thus tells what was committed and at which revision, even after unknown outcomes.
 * Replaying it gives every state that existed:
 * - An acknowledged attempt is committed exactly once, and a refused or repeated one never.
 * - A committed attempt read the state just before its commit, with its own writes.
 * - Any other attempt read one state that existed while it ran.
 * - A mirror shows the state at its revision, is no staler than it says, and never goes back.
 */
import { inRange, type Outcome, type Violation, Violations } from '../events/observations.ts';

/** Keys and values, in key order unless a read was reversed. */
export type Pairs = readonly (readonly [string, string])[];

export type AttemptStep =
  | { readonly type: 'get'; readonly key: string; readonly value: string | undefined }
  | {
      readonly type: 'range';
      readonly start: string;
      readonly end: string;
      readonly limit: number | undefined;
      readonly reverse: boolean;
      readonly entries: Pairs;
    }
  | { readonly type: 'put'; readonly key: string; readonly value: string }
  | { readonly type: 'delete'; readonly key: string }
  | { readonly type: 'deleteRange'; readonly start: string; readonly end: string };

/** One run of a transaction's function. */
export interface AttemptSeen {
  readonly id: string;
  readonly calledMs: number;
  /** The time of the last step or, if the outcome is `ok`, of the answer. */
  endedMs: number;
  outcome: Outcome;
  readonly steps: AttemptStep[];
}

export interface MirrorLook {
  readonly mirror: string;
  readonly revision: number;
  readonly entries: Pairs;
  /** The mirror claims to hold every write that was acknowledged before this time. */
  readonly freshAtMs: number;
}

/** The store after the run, read at one revision. */
export interface SerialEnd {
  /** In revision order. */
  readonly journal: readonly { readonly id: string; readonly revision: number }[];
  readonly entries: Pairs;
}

interface State {
  readonly revision: number;
  readonly values: ReadonlyMap<string, string>;
  /** The attempt that led to this state. Undefined for the first. */
  readonly writer: AttemptSeen | undefined;
}

export function isWriteStep({ type }: AttemptStep): boolean {
  return type !== 'get' && type !== 'range';
}

export function checkSerial(
  attempts: readonly AttemptSeen[],
  looks: readonly MirrorLook[],
  end: SerialEnd,
): readonly Violation[] {
  const found = new Violations('serializable');
  const states = replay(attempts, end, found);
  const positions = new Map(states.map(({ writer }, at) => [writer, at]));
  for (const attempt of attempts) {
    const { id, outcome, steps, calledMs, endedMs } = attempt;
    const position = positions.get(attempt);
    const oldest = lastAcknowledged(states, calledMs);
    if (position !== undefined) {
      if (outcome === 'fail') found.add(`${id} was refused or repeated, but is committed`, { id });
      if (position < oldest) found.add(`${id} is ordered before a transaction that ended earlier`, { id });
    } else if (outcome === 'ok' && steps.some(isWriteStep)) {
      found.add(`${id} was acknowledged, but is not committed`, { id });
    } else {
      const fits = ({ values, writer }: State): boolean =>
        (writer === undefined || writer.calledMs <= endedMs) && execute(steps, new Map(values)) === undefined;
      if (!states.slice(oldest).some(fits))
        found.add(`${id} read no state that existed while it ran`, { id, steps: JSON.stringify(steps) });
    }
  }
  const wrong = difference(end.entries, sorted(states.at(-1)!.values));
  if (wrong !== undefined) found.add(`the final state ${wrong}`);
  return [...found.list, ...checkMirrors(looks, states)];
}

/** Returns the position of the newest state that was acknowledged before a time. */
function lastAcknowledged(states: readonly State[], beforeMs: number): number {
  return states.findLastIndex(
    ({ writer }) => !writer || (writer.outcome === 'ok' && writer.endedMs < beforeMs),
  );
}

function replay(attempts: readonly AttemptSeen[], { journal }: SerialEnd, found: Violations): State[] {
  const uncommitted = new Map(attempts.map((attempt) => [attempt.id, attempt]));
  const states: State[] = [{ revision: 0, values: new Map(), writer: undefined }];
  for (const { id, revision } of journal) {
    const writer = uncommitted.get(id);
    if (writer === undefined) {
      found.add(`${id} is committed twice, or never ran`, { id, revision });
      continue;
    }
    uncommitted.delete(id);
    const values = new Map(states.at(-1)!.values);
    const wrong = execute(writer.steps, values);
    if (wrong !== undefined) found.add(`${id} committed at ${revision}, but ${wrong}`, { id, revision });
    states.push({ revision, values, writer });
  }
  return states;
}

/** Applies the steps to `values`, and describes the first read that disagrees with them. */
function execute(steps: readonly AttemptStep[], values: Map<string, string>): string | undefined {
  let first: string | undefined;
  for (const step of steps) {
    if (step.type === 'put') values.set(step.key, step.value);
    else if (step.type === 'delete') values.delete(step.key);
    else if (step.type === 'get') {
      const wrong = difference(step.value ?? null, values.get(step.key) ?? null);
      if (wrong !== undefined) first ??= `its get of ${step.key} ${wrong}`;
    } else {
      const within = sorted(values).filter(([key]) => inRange(key, step.start, step.end));
      if (step.type === 'deleteRange') {
        for (const [key] of within) values.delete(key);
        continue;
      }
      const wrong = difference(step.entries, (step.reverse ? within.reverse() : within).slice(0, step.limit));
      if (wrong !== undefined) first ??= `its range from ${step.start} to ${step.end} ${wrong}`;
    }
  }
  return first;
}

function checkMirrors(looks: readonly MirrorLook[], states: readonly State[]): readonly Violation[] {
  const found = new Violations('mirror');
  const reached = new Map<string, number>();
  for (const { mirror, revision, entries, freshAtMs } of looks) {
    const details = { mirror, revision };
    const before = reached.get(mirror) ?? 0;
    if (revision < before) found.add(`mirror ${mirror} went from revision ${before} to ${revision}`, details);
    reached.set(mirror, revision);
    if (states[lastAcknowledged(states, freshAtMs)]!.revision > revision)
      found.add(`mirror ${mirror} at revision ${revision} is staler than it says`, details);
    const state = states.findLast((one) => one.revision <= revision)!;
    const wrong = difference(sorted(entries), sorted(state.values));
    if (wrong !== undefined) found.add(`mirror ${mirror} at revision ${revision} ${wrong}`, details);
  }
  return found.list;
}

function sorted(pairs: Iterable<Pairs[number]>): Pairs[number][] {
  return [...pairs].sort(([a], [b]) => (a < b ? -1 : 1));
}

function difference(shown: unknown, expected: unknown): string | undefined {
  const [shownText, expectedText] = [JSON.stringify(shown), JSON.stringify(expected)];
  return shownText === expectedText ? undefined : `shows ${shownText}, expected ${expectedText}`;
}
