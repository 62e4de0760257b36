/**
 * The benchmark sections with a small data set (100 k keys by default).
 *
 * - `small`: single puts of new keys, gets, and batches of ten, with a new store each round. The first gets
 *   read each key once, right after the puts. The repeated gets then read the same keys again.
 * - `fsync`: durable puts from many concurrent callers.
 *
 * The first round is an unreported warm-up, which also finds the peer's fastest put mode.
 */
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { loadCount } from '../../harness/load.ts';
import { warmUp } from '../../harness/warm_up.ts';
import type { EngineStore, OpenPeer, PutMode } from '../../peers/engines/peer.ts';
import { Dataset, KeySet } from './data.ts';
import type { Task } from './protocol.ts';
import { CaseRecorder, repeated, type Section } from './section.ts';
import { scaleRate, type TimedRun, timeOperations, toTimedRun } from './timed_run.ts';

const BATCH = 10;
const MANY_CALLERS = 256;
/** Time limit for each round of a warm-up. */
const WARM_UP_SECONDS = 1.5;

/** Tracks the open stores. Each has its own directory, which is deleted when the store is dropped. */
class Stores {
  readonly #open: OpenPeer;
  readonly #task: Task;
  readonly #data: Dataset;
  readonly #opened = new Map<EngineStore, string>();
  #count = 0;

  constructor(open: OpenPeer, task: Task, data: Dataset) {
    this.#open = open;
    this.#task = task;
    this.#data = data;
  }

  async open(durability: 'os' | 'fsync'): Promise<EngineStore> {
    const directory = join(this.#task.directory, `store-${this.#count++}`);
    const store = await this.#open(directory, durability, this.#data);
    this.#opened.set(store, directory);
    return store;
  }

  /** Runs `work` on a new store, and drops it. */
  async withNew(
    durability: 'os' | 'fsync',
    work: (store: EngineStore) => Promise<TimedRun>,
  ): Promise<TimedRun> {
    const store = await this.open(durability);
    const timedRun = await work(store);
    await this.drop(store);
    return timedRun;
  }

  async drop(store: EngineStore): Promise<void> {
    await store.close();
    await rm(this.#opened.get(store)!, { recursive: true, force: true });
    this.#opened.delete(store);
  }

  async dropAll(): Promise<void> {
    for (const store of [...this.#opened.keys()]) await this.drop(store);
  }
}

export class SmallSection implements Section {
  readonly plan: readonly string[];
  readonly #task: Task;
  readonly #data: Dataset;
  readonly #stores: Stores;
  readonly #cases: CaseRecorder;
  #round = 0;
  #mode = 0;
  #store: EngineStore | undefined;
  /** Number of keys written to this round's store, from position 0. */
  #keysWritten = 0;

  constructor(open: OpenPeer, task: Task) {
    this.plan = repeated(task.rounds + 1, ['put', 'get', 'batch']);
    this.#task = task;
    this.#data = new Dataset(new KeySet(task.keys, 'shuffled'));
    this.#stores = new Stores(open, task, this.#data);
    this.#cases = new CaseRecorder(task.peer);
  }

  async step(name: string): Promise<void> {
    if (name === 'put') await this.#put();
    else if (name === 'get') await this.#get();
    else await this.#batch();
  }

  async #put(): Promise<void> {
    this.#store = await this.#stores.open('os');
    if (this.#round === 0) {
      [this.#mode, this.#keysWritten] = await this.#findFastestPut(this.#store.puts);
      const limit = { operations: this.#task.keys, seconds: WARM_UP_SECONDS };
      await warmUp('embedded', () =>
        this.#stores.withNew('os', ({ puts }) => timeOperations(puts[this.#mode]!.operation, 0, limit)),
      );
      return;
    }
    const { operation, note } = this.#store.puts[this.#mode]!;
    const { keys } = this.#task;
    const timedRun = await timeOperations(operation, 0, {
      operations: keys,
      seconds: Number.POSITIVE_INFINITY,
    });
    this.#keysWritten = keys;
    await this.#cases.add('embedded put os', timedRun, note);
  }

  /**
   * Times each put mode in turn on distinct keys. Returns the index of the fastest mode and the number of
   * keys written.
   */
  async #findFastestPut(modes: readonly PutMode[]): Promise<[number, number]> {
    const operations = Math.floor(this.#task.keys / modes.length);
    const rates: number[] = [];
    let filled = 0;
    for (const { operation } of modes) {
      const limit = { operations, seconds: WARM_UP_SECONDS / modes.length };
      const timedRun = await timeOperations(operation, filled, limit);
      rates.push(timedRun.opsPerSecond);
      filled += timedRun.operations;
    }
    return [rates.indexOf(Math.max(...rates)), filled];
  }

  async #get(): Promise<void> {
    const store = this.#store!;
    if (this.#round === 0) {
      const limit = { operations: this.#keysWritten, seconds: WARM_UP_SECONDS };
      await warmUp('embedded', () => timeOperations(store.get, 0, limit));
    } else {
      const limits = {
        first: { operations: this.#task.keys, seconds: Number.POSITIVE_INFINITY },
        repeated: { operations: Number.POSITIVE_INFINITY, seconds: this.#task.seconds / 3 },
      };
      for (const [name, limit] of Object.entries(limits))
        await this.#cases.add(
          `embedded ${name} get 100k`,
          await timeOperations(store.get, 0, limit),
          store.getNote,
        );
    }
    await this.#stores.drop(store);
  }

  async #batch(): Promise<void> {
    const operations = Math.floor(this.#task.keys / BATCH);
    if (this.#round === 0) {
      const limit = { operations, seconds: WARM_UP_SECONDS };
      await warmUp('embedded', () =>
        this.#stores.withNew('os', (store) => timeOperations(store.batch(BATCH), 0, limit)),
      );
    } else {
      const store = await this.#stores.open('os');
      const timedRun = await timeOperations(store.batch(BATCH), 0, {
        operations,
        seconds: Number.POSITIVE_INFINITY,
      });
      const note = `${store.batchNote}; latency of a whole batch`;
      await this.#cases.add('embedded batch10', scaleRate(timedRun, BATCH), note);
      await this.#stores.drop(store);
    }
    this.#round++;
  }

  results() {
    return this.#cases.results();
  }

  async close(): Promise<void> {
    this.#cases.close();
    await this.#stores.dropAll();
  }
}

export class FsyncSection implements Section {
  readonly plan: readonly string[];
  readonly #task: Task;
  readonly #stores: Stores;
  readonly #cases: CaseRecorder;
  #round = 0;

  constructor(open: OpenPeer, task: Task) {
    this.plan = repeated(task.rounds + 1, ['put']);
    this.#task = task;
    this.#stores = new Stores(open, task, new Dataset(new KeySet(task.keys, 'shuffled')));
    this.#cases = new CaseRecorder(task.peer);
  }

  async step(): Promise<void> {
    const { keys } = this.#task;
    if (this.#round++ === 0) {
      const count = Math.ceil(keys / 4);
      return warmUp('embedded', () => this.#stores.withNew('fsync', (store) => this.#put(store, count)));
    }
    const store = await this.#stores.open('fsync');
    await this.#cases.add(
      `embedded put fsync ${MANY_CALLERS}`,
      await this.#put(store, keys),
      store.puts[0]!.note,
    );
    await this.#stores.drop(store);
  }

  async #put(store: EngineStore, count: number): Promise<TimedRun> {
    const { operation } = store.puts[0]!;
    const startedMs = performance.now();
    const { latency } = await loadCount(MANY_CALLERS, count, async (n) => operation.run(n));
    return toTimedRun(count, startedMs, performance.now(), latency);
  }

  results() {
    return this.#cases.results();
  }

  async close(): Promise<void> {
    this.#cases.close();
    await this.#stores.dropAll();
  }
}
