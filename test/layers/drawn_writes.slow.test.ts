/** Checks the three rules of the order of writes on drawn calls: embedded, over TCP and on a guest. */
import * as assert from 'uvu/assert';
import { hasCode } from '../../src/foundation/errors.ts';
import { test } from '../support/suite.ts';
import { type Call, DrawnWrites, KEYS, RECORDS } from './drawn_writes.ts';
import { IdleClock } from './idle_clock_lab.ts';
import { everywhere, type JsonStore, onGuest } from './write_order_lab.ts';

const FIRST_SEED = Number(process.env['KVORUM_SEED'] ?? 1);
const SEEDS = Number(process.env['KVORUM_ORDER_SEEDS'] ?? 120);
const DEFAULT_TIMEOUT_MS = 5_000;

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
const sharedKeys = (a: Call, b: Call): string[] => a.keys.filter((key) => b.keys.includes(key));
/** When the call stopped waiting for earlier ones. */
const startMsOf = (call: Call): number =>
  (isUpdate(call) ? call.runs[0]?.startMs : undefined) ?? call.endedAtMs!;
const isTransaction = ({ name }: Call): boolean => name.endsWith('transaction');
const revisionOf = ({ number, revision }: Call, { changes }: History): number =>
  revision ?? changes.find(({ value }) => value?.at(-1) === number)!.revision;

function* pairsOf({ calls }: History): Generator<[Call, Call]> {
  for (const first of calls) for (const second of calls.slice(first.number + 1)) yield [first, second];
}

/** Rule 3: no write waits for these. */
const isUnordered = (call: Call): boolean => isTransaction(call) || call.name === 'clear';
const shareRun = (a: Call, b: Call): boolean => a.isPlain && b.isPlain && a.burst === b.burst;
/** Functions that resume together count as one run. */
const mayShareRun = (a: Call, b: Call): boolean =>
  shareRun(a, b) ||
  (a.isPlain && b.isPlain && a.calledAtMs === b.calledAtMs && (a.parent ?? b.parent) !== undefined);
const shareKey = (first: Call, second: Call): boolean =>
  !isUnordered(first) && sharedKeys(first, second).length > 0;

/** Returns the earlier calls that rules 1 and 2 may let the call wait for. */
const awaitedBy = (call: Call, { calls }: History): Call[] =>
  calls.slice(0, call.number).filter((one) => shareKey(one, call) || mayShareRun(one, call));

function checkOrder(history: History): void {
  for (const [first, second] of pairsOf(history)) {
    if ([first, second].some(({ name, error }) => name === 'clear' || error !== undefined)) continue;
    const needsNoWait =
      first.isPlain &&
      second.isPlain &&
      awaitedBy(first, history).every((one) => one.endedAtMs! < first.calledAtMs);
    if (!shareKey(first, second) && !shareRun(first, second) && !needsNoWait) continue;
    const [before, after] = [revisionOf(first, history), revisionOf(second, history)];
    // A write that changes nothing reports the revision that it has seen.
    const hasWritten = history.changes.some(({ value }) => value?.at(-1) === second.number);
    assert.ok(hasWritten ? before < after : before <= after, `${named(second)} passed ${named(first)}`);
  }
}

function checkWaits(history: History): void {
  const { calls } = history;
  for (const call of calls) {
    const { error, calledAtMs, endedAtMs, timeoutMs = DEFAULT_TIMEOUT_MS } = call;
    const mayFail = hasCode(error, 'TIMEOUT') && calledAtMs + timeoutMs <= endedAtMs!;
    assert.ok(error === undefined || mayFail, `${named(call)} failed: ${error}`);
    const hasWritten = history.changes.some(({ value }) => value?.at(-1) === call.number);
    assert.not(error !== undefined && hasWritten, `${named(call)} failed, and took effect`);
    if (isUnordered(call)) continue;
    // A record's put also waits for its own schema, and for the key locks of calls that run again.
    const mayBeLocked = calls.some(
      (one) => one.runs.length > 1 && sharedKeys(one, call).length > 0 && one.endedAtMs! > calledAtMs,
    );
    if (!call.isPlain && !isUpdate(call) && (call.runs.length > 0 || mayBeLocked)) continue;
    const limitMs = Math.max(calledAtMs, ...awaitedBy(call, history).map((one) => one.endedAtMs!));
    assert.ok(
      startMsOf(call) <= limitMs,
      `${named(call)} waited until ${startMsOf(call)}, not ${limitMs} ms`,
    );
  }
}

/** A clear that has succeeded leaves nothing that only earlier calls have written. */
function checkClears({ calls, changes }: History): void {
  for (const clear of calls.filter(({ name, error }) => name === 'clear' && error === undefined))
    for (const key of clear.keys) {
      const last = changes.findLast((change) => change.key === key)?.value?.at(-1);
      const isLeft = last !== undefined && last < clear.number && !isTransaction(calls[last]!);
      assert.not(isLeft, `${named(clear)} left what call ${last} wrote`);
    }
}

/** Without transactions and clears, the data is that of the successful calls, made one after the other. */
function checkModel({ calls, changes }: History): void {
  if (calls.some(isUnordered)) return;
  const model = new Map<string, readonly number[]>();
  for (const call of calls.filter(({ error }) => error === undefined)) {
    const { name, number, keys } = call;
    const written = name !== 'txn' ? keys : model.has(keys[1]!) ? [keys[0]!] : [];
    for (const key of written)
      if (name.startsWith('delete')) model.delete(key);
      else model.set(key, [...((isUpdate(call) && model.get(key)) || []), number]);
  }
  for (const key of [...KEYS, ...RECORDS])
    assert.equal(changes.findLast((change) => change.key === key)?.value, model.get(key), `${key} differs`);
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
  // These clears take time, so that a write that waits for one is noticed.
  if (seed % 5 === 0) clock.listingGate = clock.sleep(700);
  const drawn = new DrawnWrites(clock, seed);
  await clock.run(drawn.run());
  return { calls: drawn.calls, changes: await changesOf(store, seed, revision) };
}

async function checkSeeds(store: JsonStore): Promise<void> {
  const failures: string[] = [];
  for (let seed = FIRST_SEED; seed < FIRST_SEED + SEEDS; seed++) {
    try {
      const history = await historyOf(store, seed);
      for (const check of [checkWaits, checkOrder, checkClears, checkModel]) check(history);
    } catch (error) {
      failures.push(`seed ${seed}: ${(error as Error).message}`);
    }
  }
  assert.ok(failures.length === 0, `${failures.length} of ${SEEDS} seeds failed\n${failures.join('\n')}`);
}

for (const on of [everywhere, onGuest]) on('keeps the three rules for drawn writes', checkSeeds);

test.run();
