/** Checks the five rules of the order of writes on drawn calls, embedded and over TCP. */
import * as assert from 'uvu/assert';
import { test } from '../support/suite.ts';
import { type Call, DrawnWrites } from './drawn_writes.ts';
import { IdleClock } from './idle_clock_lab.ts';
import { everywhere, type JsonStore } from './write_order_lab.ts';

const FIRST_SEED = Number(process.env['KVORUM_SEED'] ?? 1);
const SEEDS = Number(process.env['KVORUM_ORDER_SEEDS'] ?? 120);
const PATIENCE_MS = 1_000;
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
const tookMs = ({ calledAtMs, endedAtMs }: Call): number => endedAtMs! - calledAtMs;
const patienceOf = ({ timeoutMs = Infinity }: Call): number => Math.min(PATIENCE_MS, timeoutMs / 2);
const isTransaction = ({ name }: Call): boolean => name.endsWith('transaction');
const revisionOf = ({ number, revision }: Call, { changes }: History): number =>
  revision ?? changes.find(({ value }) => value?.at(-1) === number)!.revision;

function* pairsOf({ calls }: History): Generator<[Call, Call]> {
  for (const first of calls) for (const second of calls.slice(first.number + 1)) yield [first, second];
}

/** Whether later calls had a reason not to wait for this one. */
function mayBePassed(call: Call, { calls }: History): boolean {
  if (isTransaction(call) || call.nests) return true;
  const hasRunOut = (one: Call): boolean =>
    one.calledAtMs + patienceOf(one) - SLACK_MS <= Math.min(one.endedAtMs!, call.endedAtMs!);
  return call.runsAtMs.length > 0 && calls.slice(call.number).some(hasRunOut);
}

/** The writes of an update's function may count as made at the update's call. */
function stemsFromBefore({ parent }: Call, other: Call): boolean {
  if (parent === undefined) return false;
  return (!isTransaction(parent) && parent.number < other.number) || stemsFromBefore(parent, other);
}

function checkOrder(history: History): void {
  for (const [first, second] of pairsOf(history)) {
    if (first.name === 'clear' || second.name === 'clear') continue;
    const sharesKey = first.keys.some((key) => second.keys.includes(key));
    if (!sharesKey && stemsFromBefore(second, first)) continue;
    if (!first.isPlain && (!sharesKey || mayBePassed(first, history))) continue;
    const [before, after] = [revisionOf(first, history), revisionOf(second, history)];
    // A write that changes nothing reports the revision that it has seen.
    const hasWritten = history.changes.some(({ value }) => value?.at(-1) === second.number);
    const rule = first.isPlain ? 1 : 2;
    assert.ok(
      hasWritten ? before < after : before <= after,
      `rule ${rule}: ${named(second)} passed ${named(first)}`,
    );
  }
}

function checkWaits({ calls }: History): void {
  // So that no transaction starves, only plain writes and calls with a timeout pass its third attempt.
  const thirdRunMs = Math.min(...calls.map(({ runsAtMs }) => runsAtMs[2] ?? Infinity));
  for (const call of calls) {
    assert.ok(call.error === undefined, `rule 3: ${named(call)} failed: ${call.error}`);
    const [firstRunMs] = call.runsAtMs;
    if (!call.isPlain && thirdRunMs < (firstRunMs ?? call.endedAtMs!)) continue;
    const waitedMs = firstRunMs === undefined ? tookMs(call) : firstRunMs - call.calledAtMs;
    assert.ok(waitedMs <= patienceOf(call) + SLACK_MS, `rule 3: ${named(call)} waited for ${waitedMs} ms`);
  }
}

function checkClears(history: History): void {
  const { calls, changes } = history;
  const clears = calls.filter(({ name }) => name === 'clear');
  for (const { key, value, previous, revision } of changes) {
    if (value !== undefined || calls.some((call) => call.name === 'delete' && call.revision === revision))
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
        const isLeft = first.number < clear.number && !value.some((one) => mayBePassed(calls[one]!, history));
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
  const drawn = new DrawnWrites(clock, seed);
  // No clear gets beyond its first read while other calls are pending, so none of them may wait for a clear.
  let openGate: (() => void) | undefined;
  if (seed % 5 === 0) clock.listingGate = new Promise((resolve) => (openGate = resolve));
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
