/**
 * Draws overlapping writes on a few keys and records, and notes when each was called and what it returned.
 *
 * A value lists the calls that have made it: a put writes its own number, and a function appends its own.
 */
import { deleteKeys } from '../../src/layers/adapters/delete_keys.ts';
import { type Collection, collection } from '../../src/layers/collections.ts';
import { SeededRandom } from '../support/random.ts';
import type { IdleClock } from './idle_clock_lab.ts';
import type { JsonStore } from './write_order_lab.ts';

const IDS = ['a', 'b', 'c'];
export const KEYS = IDS.map((id) => `key/${id}`);
export const RECORDS = IDS.map((id) => `record/${id}`);
const SLEEPS_MS = [5, 50, 400, 900, 2_500, 6_000];
const SCHEMA_SLEEPS_MS = [50, 1_500, 7_000];
const CALLS = 24;

/** One run of a call's function or schema. */
export interface Run {
  readonly startMs: number;
  endMs: number;
}

export interface Call {
  /** Grows with the order of the calls. */
  readonly number: number;
  readonly name: string;
  readonly isPlain: boolean;
  /** What it writes or compares, from `KEYS` and `RECORDS`. */
  readonly keys: readonly string[];
  readonly timeoutMs: number | undefined;
  readonly calledAtMs: number;
  /** The call whose function has made it. */
  readonly parent: Call | undefined;
  /** Calls without an `await` between them have the same number. A function makes only one call. */
  readonly burst: number;
  readonly runs: Run[];
  endedAtMs?: number;
  /** Of a plain write, even if it changed nothing. */
  revision?: number;
  error?: unknown;
}

type Value = number[];
const appended = (old: unknown, { number }: Call): Value => [...((old as Value | undefined) ?? []), number];
const idOf = (key: string): string => key.slice(-1);

export class DrawnWrites {
  readonly calls: Call[] = [];
  readonly #clock: IdleClock;
  readonly #random: SeededRandom;
  readonly #store: JsonStore;
  readonly #keys;
  readonly #records: Collection<Value>;
  readonly #sleeps: boolean;
  readonly #nests: boolean;
  readonly #clears: boolean;
  readonly #transacts: boolean;
  readonly #ended: Promise<unknown>[] = [];
  /** How long the schema sleeps when it first sees a call's value. */
  readonly #schemaSleepsMs = new Map<Call, number>();
  #burst = 0;

  constructor(clock: IdleClock, seed: number) {
    this.#clock = clock;
    this.#transacts = seed % 4 < 2;
    this.#random = new SeededRandom(seed);
    this.#store = clock.store.withPrefix([seed]);
    this.#keys = this.#store.withPrefix(['key']).withTupleKeys();
    const validate = (value: unknown) => this.#validate(value as Value);
    this.#records = collection(this.#store, 'docs', {
      schema: { '~standard': { version: 1, vendor: 'test', validate } },
      // A new index lists the records, so a put would wait at the gate that is meant for clears.
      indexes: clock.listingGate ? undefined : { last: { by: (value: Value) => value.at(-1)! } },
    });
    [this.#sleeps, this.#nests, this.#clears] = [seed % 2 === 0, seed % 3 !== 0, seed % 5 < 2];
  }

  /** Resolves when all calls have been made and have ended. */
  async run(): Promise<void> {
    const random = this.#random;
    for (let left = CALLS; left > 0; left--) {
      void this.#call(0);
      if (random.chance(0.2)) await this.#clock.iteration();
      else if (this.#sleeps && random.chance(0.15)) await this.#clock.sleep(random.pick(SLEEPS_MS));
      else continue;
      this.#burst++;
    }
    for (const ended of this.#ended) await ended;
  }

  #validate(value: Value): { value: Value } | Promise<{ value: Value }> {
    const call = this.calls[value.at(-1)!]!;
    const sleepMs = this.#schemaSleepsMs.get(call);
    if (sleepMs === undefined) return { value };
    this.#schemaSleepsMs.delete(call);
    call.runs.push({ startMs: this.#clock.nowMs, endMs: this.#clock.nowMs + sleepMs });
    return this.#clock.sleep(sleepMs).then(() => ({ value }));
  }

  /** Returns a function that calls `finish` at once, or after it has waited or made a call. */
  #functionOf(call: Call, depth: number) {
    const random = this.#random;
    const sleepMs = this.#sleeps && random.chance(0.35) ? random.pick(SLEEPS_MS) : 0;
    const iterations = random.below(3);
    // A second run may hold a lock. A transaction fails if it then writes what it has read.
    const drawnRun = call.name.startsWith('record') ? 1 : 1 + random.below(2);
    const nestingRun = call.name === 'transaction' && drawnRun === 2 ? 3 : drawnRun;
    const nests = this.#nests && depth < 2 && random.chance(0.4);
    const slowly = async (run: number): Promise<void> => {
      for (let left = iterations; left > 0; left--) await this.#clock.iteration();
      if (sleepMs > 0) await this.#clock.sleep(sleepMs);
      if (!nests || run !== nestingRun) return;
      await this.#call(depth + 1, call);
    };
    return <T>(finish: () => T): T | Promise<T> => {
      const run = { startMs: this.#clock.nowMs, endMs: this.#clock.nowMs };
      const count = call.runs.push(run);
      if (sleepMs + iterations === 0 && !nests) return finish();
      return slowly(count).then(() => {
        run.endMs = this.#clock.nowMs;
        return finish();
      });
    };
  }

  #call(depth: number, parent?: Call): Promise<unknown> {
    const [random, keys, records] = [this.#random, this.#keys, this.#records];
    const at = random.below(IDS.length);
    const other = (at + 1 + random.below(IDS.length - 1)) % IDS.length;
    const [key, key2, record, record2] = [KEYS[at]!, KEYS[other]!, RECORDS[at]!, RECORDS[other]!];
    const [k, k2] = [[idOf(key)], [idOf(key2)]];
    type Options = { timeoutMs?: number };
    type Row = [name: string, keys: string[], make: (call: Call, options: Options) => Promise<unknown>];
    const put = (key: string[], { number }: Call) => ({ type: 'put', key, value: [number] }) as const;
    const plain: Row[] = [
      ['put', [key], ({ number }, options) => keys.put(k, [number], options)],
      ['delete', [key], (_, options) => keys.delete(k, options)],
      ['batch', [key, key2], (call, options) => keys.batch([put(k, call), put(k2, call)], options)],
      [
        'txn',
        [key, key2],
        (call, options) => keys.txn({ compare: [{ key: k2, exists: true }], then: [put(k, call)] }, options),
      ],
      ['deleteRange', KEYS.slice(at), (_, options) => keys.deleteRange({ start: k, ...options })],
    ];
    const update = (call: Call) => {
      const change = this.#functionOf(call, depth);
      return (old: unknown) => change(() => appended(old, call));
    };
    const others: Row[] = [
      ['update', [key], (call, options) => keys.update(k, update(call), options)],
      ['update', [key], (call, options) => keys.update(k, update(call), options)],
      ['update', [key], (call, options) => keys.update(k, update(call), options)],
      ['record update', [record], (call, options) => records.update(idOf(record), update(call), options)],
      ['record put', [record], ({ number }, options) => records.put(idOf(record), [number], options)],
      [
        'record putMany',
        [record, record2],
        ({ number }, options) =>
          records.putMany(
            [record, record2].map((one) => ({ id: idOf(one), value: [number] })),
            options,
          ),
      ],
    ];
    const transactions: Row[] = [
      [
        'transaction',
        [key, key2],
        (call) => {
          const work = this.#functionOf(call, depth);
          return keys.transaction(async (tx) => {
            const olds = await tx.getMany([k, k2]);
            await work(() => undefined);
            for (const [at, one] of [k, k2].entries()) tx.put(one, appended(olds[at], call));
          });
        },
      ],
      [
        'record transaction',
        [record, record2],
        (call) => {
          const work = this.#functionOf(call, depth);
          return keys.transaction(async (tx) => {
            await records.in(tx).update(idOf(record), (old) => appended(old, call));
            await work(() => undefined);
            await records.in(tx).update(idOf(record2), (old) => appended(old, call));
          });
        },
      ],
    ];
    const clears: Row[] = [
      ['clear', KEYS, () => deleteKeys(keys)],
      ['clear', RECORDS, () => records.clear()],
    ];
    const row = random.pick([
      ...plain,
      ...others,
      ...(this.#transacts ? transactions : []),
      ...(this.#clears && depth === 0 ? clears : []),
    ]);
    const [name, own, make] = row;
    const hasTimeout = !/transaction|clear/.test(name) && random.chance(0.2);
    const timeoutMs = hasTimeout ? random.pick([40, 300, 3_000]) : undefined;
    const call: Call = {
      number: this.calls.length,
      name,
      isPlain: plain.includes(row),
      keys: own,
      timeoutMs,
      calledAtMs: this.#clock.nowMs,
      parent,
      burst: parent === undefined ? this.#burst : -this.calls.length,
      runs: [],
    };
    this.calls.push(call);
    if (this.#sleeps && name.startsWith('record put') && random.chance(0.3))
      this.#schemaSleepsMs.set(call, random.pick(SCHEMA_SLEEPS_MS));
    const ended = make(call, timeoutMs === undefined ? {} : { timeoutMs })
      .then(
        (result) => Object.assign(call, call.isPlain && { revision: (result as Call).revision }),
        (error: unknown) => (call.error = error),
      )
      .then(() => (call.endedAtMs = this.#clock.nowMs));
    this.#ended.push(ended);
    return ended;
  }
}
