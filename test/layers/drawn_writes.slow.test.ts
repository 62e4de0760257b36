/** Checks the five rules of the order of writes on drawn calls, embedded and over TCP. */
import * as assert from 'uvu/assert';
import { hasCode } from '../../src/foundation/errors.ts';
import { test } from '../support/suite.ts';
import { type Call, DrawnWrites } from './drawn_writes.ts';
import { IdleClock } from './idle_clock_lab.ts';
import { everywhere, type JsonStore } from './write_order_lab.ts';

const FIRST_SEED = Number(process.env['KVORUM_SEED'] ?? 1);
const SEEDS = Number(process.env['KVORUM_ORDER_SEEDS'] ?? 120);
const PATIENCE_MS = 1_000;
const SCHEMA_PATIENCE_MS = 5_000;
const OTHER_KEYS_MS = 1_250;
/** The store samples its waits. */
const SLACK_MS = 50;

interface Change {
  readonly key: string;
  readonly revision: number;
  readonly value: readonly number[] | undefined;
  readonly previous: readonly number[] | undefined;
}
interface History {
  readonly calls: readonly Call[];
  readonly changes: readonly Change[];
}

const named = ({ name, number, keys }: Call): string => `${name} ${number} of ${keys.join(', ')}`;
const isUpdate = ({ name }: Call): boolean => name.endsWith('update');
const patienceFor = (call: Call): number => (isUpdate(call) ? PATIENCE_MS : SCHEMA_PATIENCE_MS);
const sharedKeys = (a: Call, b: Call): string[] => a.keys.filter((key) => b.keys.includes(key));
/** When the call has used up this share of its timeout. */
const dueMs = ({ calledAtMs, timeoutMs = Infinity }: Call, share: number): number =>
  calledAtMs + share * timeoutMs;
/** When the call stopped waiting for earlier ones. */
const startMsOf = (call: Call): number =>
  (isUpdate(call) ? call.runs[0]?.startMs : undefined) ?? call.endedAtMs!;
const isTransaction = ({ name }: Call): boolean => name.endsWith('transaction');
const revisionOf = ({ number, revision }: Call, { changes }: History): number =>
  revision ?? changes.find(({ value }) => value?.at(-1) === number)!.revision;

function* pairsOf({ calls }: History): Generator<[Call, Call]> {
  for (const first of calls) for (const second of calls.slice(first.number + 1)) yield [first, second];
}

/** Whether rule 3 or 4 lets `second` take effect before `first`, with which it shares a key. */
function mayPass(first: Call, second: Call, { calls }: History): boolean {
  if (isTransaction(first) || first.nests) return true;
  if (!isUpdate(first) && first.runs.length === 0) return false;
  const untilMs = Math.min(first.endedAtMs!, startMsOf(second));
  const heldMs = first.runs.map(
    ({ startMs, endMs }) => Math.min(endMs, untilMs) - Math.max(startMs, second.calledAtMs),
  );
  if (Math.max(...heldMs) >= patienceFor(first)) return true;
  const takesAlong = (one: Call): boolean =>
    !isUpdate(second) &&
    !isTransaction(second) &&
    sharedKeys(first, second).some((key) => one.keys.includes(key));
  return calls
    .slice(second.number)
    .some(
      (one) => (one === second || takesAlong(one)) && dueMs(one, 0.5) <= Math.min(untilMs, startMsOf(one)),
    );
}

/** Whether rule 1 lets `second` take effect before the plain write `first`, with which it shares no key. */
function mayPassOtherKey(first: Call, second: Call, { calls }: History): boolean {
  if (stemsFromBefore(second, first)) return true;
  const untilMs = Math.min(first.endedAtMs!, startMsOf(second));
  if (first.burst !== second.burst && second.calledAtMs + OTHER_KEYS_MS <= untilMs) return true;
  const behind = [second];
  for (const one of calls.slice(second.number + 1))
    if (behind.some((other) => sharedKeys(one, other).length > 0)) behind.push(one);
  return behind.some((one) => dueMs(one, 0.75) <= Math.min(untilMs, startMsOf(one)));
}

/** The writes of an update's function may count as made at the update's call. */
function stemsFromBefore({ parent }: Call, other: Call): boolean {
  if (parent === undefined) return false;
  return (!isTransaction(parent) && parent.number < other.number) || stemsFromBefore(parent, other);
}

function checkOrder(history: History): void {
  for (const [first, second] of pairsOf(history)) {
    if ([first, second].some(({ name, error }) => name === 'clear' || error !== undefined)) continue;
    const sharesKey = sharedKeys(first, second).length > 0;
    if (
      sharesKey ? mayPass(first, second, history) : !first.isPlain || mayPassOtherKey(first, second, history)
    )
      continue;
    const [before, after] = [revisionOf(first, history), revisionOf(second, history)];
    // A write that changes nothing reports the revision that it has seen.
    const hasWritten = history.changes.some(({ value }) => value?.at(-1) === second.number);
    const rule = sharesKey ? 2 : 1;
    assert.ok(
      hasWritten ? before < after : before <= after,
      `rule ${rule}: ${named(second)} passed ${named(first)}`,
    );
  }
}

/** Returns the time by which the earlier updates and schemas of `key` must have let the call start. */
function passesKeyByMs(call: Call, key: string, earlier: readonly Call[], history: History): number {
  const slow = earlier.filter((one) => one.keys.includes(key) && (isUpdate(one) || one.runs.length > 0));
  // A schema begins at the call, but holds up others only once its put has started.
  const runsOf = (one: Call) =>
    one.runs.map(({ startMs, endMs }) => ({
      startMs: Math.max(isUpdate(one) ? startMs : startsByMs(one, history) + SLACK_MS, call.calledAtMs),
      endMs,
    }));
  const runsAt = (one: Call, atMs: number, forMs: number): boolean =>
    runsOf(one).some(({ startMs, endMs }) => startMs + forMs <= atMs && atMs + SLACK_MS < endMs);
  const isFreeAt = (atMs: number): boolean => {
    const pending = slow.filter(({ endedAtMs }) => endedAtMs! > atMs);
    const isDue = atMs >= dueMs(call, 0.5) && pending.length > 0 && runsAt(pending[0]!, atMs, 0);
    const ahead = isDue ? pending.filter((one) => !isUpdate(one) || one.timeoutMs !== undefined) : pending;
    return ahead.every((one) => runsAt(one, atMs, isDue && !isUpdate(one) ? 0 : patienceFor(one)));
  };
  const times = slow.flatMap((one) => [
    one.endedAtMs!,
    ...runsOf(one).flatMap(({ startMs }) => [startMs, startMs + patienceFor(one)]),
  ]);
  return Math.min(
    ...[call.calledAtMs, dueMs(call, 0.5), ...times].filter(
      (atMs) => atMs >= call.calledAtMs && isFreeAt(atMs),
    ),
  );
}

/** Returns the time after which no rule lets the call wait for earlier ones. */
function startsByMs(call: Call, history: History): number {
  const earlier = history.calls
    .slice(0, call.number)
    .filter((one) => !isTransaction(one) && (one.name !== 'clear' || call.name === 'deleteRange'));
  const times = call.keys.map((key) => passesKeyByMs(call, key, earlier, history));
  for (const one of earlier) {
    if (sharedKeys(one, call).length > 0) {
      if (!isUpdate(one) && one.runs.length === 0) times.push(one.endedAtMs!);
    } else if (one.isPlain) {
      const limitMs = one.burst === call.burst ? Infinity : call.calledAtMs + OTHER_KEYS_MS;
      times.push(Math.min(one.endedAtMs!, limitMs, dueMs(call, 0.75)));
    }
  }
  return Math.max(...times);
}

function checkWaits(history: History): void {
  const { calls } = history;
  // So that no transaction starves, only plain writes and calls with a timeout pass its third attempt.
  const thirdRunMs = Math.min(...calls.map(({ runs }) => runs[2]?.startMs ?? Infinity));
  for (const call of calls) {
    const mayFail = hasCode(call.error, 'TIMEOUT') && dueMs(call, 1) <= call.endedAtMs!;
    assert.ok(call.error === undefined || mayFail, `${named(call)} failed: ${call.error}`);
    if (isTransaction(call) || call.name === 'clear') continue;
    // A clear deletes all keys of a later call together, also those of a transaction or of a failed call.
    const earlier = calls.slice(0, call.number);
    const joinsKeys = (one: Call): boolean =>
      (isTransaction(one) || one.error !== undefined) && sharedKeys(one, call).length > 0;
    if (
      earlier.some(({ name, endedAtMs }) => name === 'clear' && endedAtMs! > call.calledAtMs) &&
      earlier.some(joinsKeys)
    )
      continue;
    const isRecordPut = !call.isPlain && !isUpdate(call);
    if (isRecordPut && (thirdRunMs < call.endedAtMs! || call.runs.length > 0)) continue;
    // A record's put may also wait for the key locks of transactions.
    const limitMs = startsByMs(call, history) + (isRecordPut ? PATIENCE_MS : 0);
    const slackMs = limitMs === dueMs(call, 0.5) || limitMs === dueMs(call, 0.75) ? 0 : SLACK_MS;
    assert.ok(
      startMsOf(call) <= limitMs + slackMs,
      `rule 1 or 3: ${named(call)} waited until ${startMsOf(call)} ms instead of ${limitMs} ms`,
    );
  }
}

function checkClears(history: History): void {
  const { calls, changes } = history;
  const clears = calls.filter(({ name }) => name === 'clear');
  for (const { key, value, previous, revision } of changes) {
    if (
      value !== undefined ||
      calls.some((call) => call.name.startsWith('delete') && call.revision === revision)
    )
      continue;
    // The first number is that of the call that has created the key.
    const isOld = clears.some(({ number, keys }) => keys.includes(key) && number > previous![0]!);
    assert.ok(isOld, `rule 5: a clear deleted ${key}, which was new: ${previous}`);
  }
  for (const clear of clears)
    for (const key of clear.keys) {
      const own = changes.filter((change) => change.key === key);
      const later = own.filter(({ value }) => value !== undefined && value.at(-1)! > clear.number);
      for (const { value = [] } of [...later, ...own.slice(-1)]) {
        const first = calls[value[0] ?? clear.number]!;
        const isPassed = (one: number): boolean =>
          one < clear.number &&
          calls.slice(clear.number).some((later) => mayPass(calls[one]!, later, history));
        const isLeft = first.number < clear.number && !value.some(isPassed);
        assert.not(isLeft, `rule 5: ${named(clear)} left what ${named(first)} wrote: ${value}`);
      }
    }
}

async function changesOf(store: JsonStore, seed: number, fromRevision: number): Promise<Change[]> {
  const view = store.withPrefix([seed]).withTupleKeys();
  await view.put(['end'], 0);
  const changes: Change[] = [];
  for await (const { key, revision, value, previous } of view.watch({ fromRevision, prevKv: true })) {
    if (key[0] === 'end') break;
    if (key.at(-2) !== 'key' && key.at(-2) !== 'record') continue;
    changes.push({ key: key.slice(-2).join('/'), revision, value, previous: previous?.value } as Change);
  }
  return changes;
}

async function historyOf(store: JsonStore, seed: number): Promise<History> {
  const { revision } = await store.put('start', 0);
  const clock = new IdleClock(store);
  // No clear gets beyond its first read while other calls are pending, so none of them may wait for a clear.
  let openGate: (() => void) | undefined;
  if (seed % 5 === 0) clock.listingGate = new Promise((resolve) => (openGate = resolve));
  const drawn = new DrawnWrites(clock, seed);
  await clock.run(drawn.run(), () => {
    if (drawn.sleepers > 0) return false;
    const waiting = drawn.calls.filter(({ endedAtMs }) => endedAtMs === undefined);
    const rule = openGate !== undefined && waiting.some(({ name }) => name === 'clear') ? '4 or 5' : 4;
    assert.ok(
      openGate !== undefined && waiting.every(({ name }) => name === 'clear'),
      `rule ${rule}: no function sleeps, but these wait: ${waiting.map(named).join('; ')}`,
    );
    openGate!();
    [openGate, clock.listingGate] = [undefined, undefined];
    // The gate's time is not that of the clears.
    for (const clear of waiting) Object.assign(clear, { calledAtMs: clock.nowMs });
    return true;
  });
  return { calls: drawn.calls, changes: await changesOf(store, seed, revision) };
}

everywhere('keeps the five rules for drawn writes', async (store) => {
  const failures: string[] = [];
  for (let seed = FIRST_SEED; seed < FIRST_SEED + SEEDS; seed++) {
    try {
      const history = await historyOf(store, seed);
      for (const check of [checkWaits, checkOrder, checkClears]) check(history);
    } catch (error) {
      failures.push(`seed ${seed}: ${(error as Error).message}`);
    }
  }
  assert.ok(failures.length === 0, `${failures.length} of ${SEEDS} seeds failed\n${failures.join('\n')}`);
});

test.run();
