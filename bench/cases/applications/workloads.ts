/**
 * YCSB's core workloads (Cooper et al., SoCC 2010), seeks and a queue. Every step checks its result.
 *
 * Invariant: two stores that get the same workload with the same seed see the same sequence of calls.
 */
import { seeded } from '../../../test/support/seeded.ts';
import type { OrderedStore } from './stores.ts';

const ZIPF_EXPONENT = 0.99;
const MAX_RANGE_ENTRIES = 100;
const QUEUE_LENGTH = 100;
const LOAD_BATCH = 1_000;
const [FIRST_KEY, LAST_KEY] = ['user', 'uses'];

/** Scatters the record numbers over the key space, without collisions. */
const keyOf = (n: number): string => `user${String(Math.imul(n, 0x9e3779b1) >>> 0).padStart(10, '0')}`;
const jobKey = (n: number): string => `queue/${String(n).padStart(10, '0')}`;

/** Returns a generator of ranks below `count`, with rank 0 the most frequent (Gray et al., SIGMOD 1994). */
export function zipfian(count: number, random: () => number): () => number {
  let zeta = 0;
  for (let rank = 1; rank <= count; rank++) zeta += rank ** -ZIPF_EXPONENT;
  const firstTwo = 1 + 2 ** -ZIPF_EXPONENT;
  const eta = (1 - (2 / count) ** (1 - ZIPF_EXPONENT)) / (1 - firstTwo / zeta);
  return () => {
    const share = random();
    if (share * zeta < firstTwo) return share * zeta < 1 ? 0 : 1;
    return Math.floor(count * (eta * share - eta + 1) ** (1 / (1 - ZIPF_EXPONENT)));
  };
}

function check(holds: boolean, problem: string): void {
  if (!holds) throw new Error(problem);
}

export class Application {
  /** Replaced when the store is reopened. */
  store: OrderedStore;
  readonly #values: readonly Uint8Array[];
  readonly #random = seeded(1);
  readonly #rank: () => number;
  #records = 0;
  #head = 0;
  #tail = 0;

  constructor(store: OrderedStore, records: number, values: readonly Uint8Array[]) {
    this.store = store;
    this.#values = values;
    this.#rank = zipfian(records, this.#random);
  }

  /** The workloads by name. Those that only read come first, so that they meet a store just opened. */
  readonly steps: Readonly<Record<string, () => Promise<void>>> = {
    'ycsb C': () => this.#read(this.#rank()),
    'ycsb B': () => (this.#chance(0.05) ? this.#update() : this.#read(this.#rank())),
    'ycsb A': () => (this.#chance(0.5) ? this.#update() : this.#read(this.#rank())),
    'ycsb F': () => (this.#chance(0.5) ? this.#modify() : this.#read(this.#rank())),
    'ycsb D': () => (this.#chance(0.05) ? this.#insert() : this.#read(this.#records - 1 - this.#rank())),
    'ycsb E range': () => (this.#chance(0.05) ? this.#insert() : this.#shortRange('range')),
    'ycsb E scan': () => (this.#chance(0.05) ? this.#insert() : this.#shortRange('scan')),
    'first key': () => this.#firstKey(),
    'last ten': () => this.#lastTen(),
  };

  async load(records: number): Promise<void> {
    while (this.#records < records) {
      const length = Math.min(LOAD_BATCH, records - this.#records);
      await this.store.putAll(
        Array.from({ length }, () => ({ key: keyOf(this.#records++), value: this.#value() })),
      );
    }
  }

  get jobsDone(): number {
    return this.#head;
  }

  /** Puts a job at the tail of the queue, reads the first one and deletes it. */
  async job(): Promise<void> {
    const { store } = this;
    while (this.#tail <= this.#head + QUEUE_LENGTH) await store.put(jobKey(this.#tail++), this.#value());
    const [first] = await store.range({ start: 'queue/', end: 'queue0', limit: 1 });
    check(first?.key === jobKey(this.#head++), 'the queue has another head');
    await store.delete(first!.key);
  }

  #chance(share: number): boolean {
    return this.#random() < share;
  }

  #below(count: number): number {
    return Math.floor(this.#random() * count);
  }

  #value(): Uint8Array {
    return this.#values[this.#below(this.#values.length)]!;
  }

  async #read(n: number): Promise<void> {
    check((await this.store.get(keyOf(n)))?.length === this.#values[0]!.length, 'a record is not read');
  }

  async #update(): Promise<void> {
    await this.store.put(keyOf(this.#rank()), this.#value());
  }

  async #insert(): Promise<void> {
    await this.store.put(keyOf(this.#records++), this.#value());
  }

  async #modify(): Promise<void> {
    check(await this.store.modify(keyOf(this.#rank()), this.#value()), 'a record is not modified');
  }

  async #shortRange(call: 'range' | 'scan'): Promise<void> {
    const [start, limit] = [keyOf(this.#rank()), 1 + this.#below(MAX_RANGE_ENTRIES)];
    const entries = await this.store[call]({ start, end: LAST_KEY, limit });
    check(entries[0]?.key === start && entries.length <= limit, 'a range has other entries');
  }

  async #firstKey(): Promise<void> {
    const key = keyOf(this.#below(this.#records));
    // The bound is no key itself, and at most nine keys lie between the two.
    const start = key.slice(0, -1);
    const [first] = await this.store.range({ start, end: LAST_KEY, limit: 1 });
    check(first?.key.startsWith(start) === true, 'a seek finds another key');
  }

  async #lastTen(): Promise<void> {
    const key = keyOf(this.#below(this.#records));
    const [last] = await this.store.reversed({ start: FIRST_KEY, end: `${key}!`, limit: 10 });
    check(last?.key === key, 'a reversed range begins elsewhere');
  }
}
