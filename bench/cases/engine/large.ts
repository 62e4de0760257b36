/**
 * The benchmark section with a large data set (by default 1 M keys, or 1 GB with 1 KiB values).
 *
 * Steps:
 * - Load in key order, into a new store each round, then reopen the last store.
 * - Random gets, gets of absent keys, and full scans.
 * - Kvorum only: read through the bare engine (`BareEngine`).
 * - Overwrite all keys twice in random order. The first pass brings compaction to a steady state and is not
 *   reported. Each pass has a time limit, the same for all peers.
 */
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { VALUE_BYTES } from '../../harness/load.ts';
import { warmPageCache } from '../../harness/page_cache.ts';
import { warmUp } from '../../harness/warm_up.ts';
import type { EngineStore, OpenPeer } from '../../peers/engines/peer.ts';
import { BareEngine } from './bare_engine.ts';
import { Dataset, KEY_BYTES, KeySet } from './data.ts';
import type { Task } from './protocol.ts';
import { CaseRecorder, repeated, type Section } from './section.ts';
import { type Operation, type RunLimit, timeOperations, toTimedRun } from './timed_run.ts';

const ENTRY_BYTES = KEY_BYTES + VALUE_BYTES;
/** Maximum number of load rounds. Each rewrites all data and keeps the disk busy afterwards. */
const MAX_LOADS = 3;
/** Time limit for each overwrite pass, as a multiple of the round duration. */
const OVERWRITE_ROUNDS = { warmUp: 20, counted: 10 } as const;
/** Time limit for the first read pass, as a multiple of the round duration. */
const FIRST_PASS_ROUNDS = 4;
/** A prime stride, so that keys are overwritten in a different order than they were read. */
const STRIDE = 7_919;
/** Bare engine results are meaningful only if most reads find their key. */
const MIN_FLUSHED_SHARE = 0.5;
const SPOT_CHECKS = 1_000;

const READING_STEPS = ['get', 'scan', 'engine', 'overwrite'];

export class LargeSection implements Section {
  readonly plan: readonly string[];
  readonly #open: OpenPeer;
  readonly #task: Task;
  readonly #data: Dataset;
  readonly #sorted: Dataset;
  readonly #absent: Dataset;
  readonly #cases: CaseRecorder;
  #loads = 0;
  /** Number of rounds started, by case name. */
  readonly #rounds = new Map<string, number>();
  #store: EngineStore | undefined;

  constructor(open: OpenPeer, task: Task) {
    this.plan = [
      ...repeated(Math.min(task.rounds, MAX_LOADS), ['load']),
      'reopen',
      ...repeated(task.rounds + 1, ['get']),
      ...repeated(task.rounds + 1, ['absent']),
      ...repeated(task.rounds, ['scan']),
      ...(task.peer === 'kvorum' ? ['engine'] : []),
      // A Map has no files to rewrite.
      ...(task.peer === 'js-map' ? [] : ['overwrite']),
    ];
    this.#open = open;
    this.#task = task;
    this.#data = new Dataset(new KeySet(task.keys, 'shuffled'));
    this.#sorted = this.#data.withKeys('sorted');
    this.#absent = this.#data.withKeys('absent');
    this.#cases = new CaseRecorder(task.peer);
  }

  async step(name: string): Promise<void> {
    const { seconds } = this.#task;
    if (READING_STEPS.includes(name)) await warmPageCache(this.#task.directory);
    if (name === 'load') await this.#load();
    else if (name === 'reopen') this.#store = await this.#openStore();
    else if (name === 'get')
      await this.#measureReads(
        'embedded get 1m',
        this.#activeStore.get,
        seconds / 2,
        this.#activeStore.getNote,
      );
    else if (name === 'absent')
      await this.#measureReads(
        'embedded get absent',
        this.#activeStore.getAbsent(this.#absent),
        seconds / 3,
        this.#activeStore.getNote,
      );
    else if (name === 'scan') await this.#scan();
    else if (name === 'engine') await this.#measureEngine();
    else if (name === 'overwrite') await this.#overwrite();
  }

  get #activeStore(): EngineStore {
    if (this.#store === undefined) throw new Error('the store is not open');
    return this.#store;
  }

  get #directory(): string {
    return join(this.#task.directory, `store-${this.#loads}`);
  }

  #openStore(): Promise<EngineStore> {
    return this.#open(this.#directory, 'os', this.#data);
  }

  async #load(): Promise<void> {
    await rm(this.#directory, { recursive: true, force: true });
    this.#loads++;
    this.#store = await this.#openStore();
    const startedMs = performance.now();
    await this.#store.load(this.#sorted);
    const timedRun = toTimedRun(this.#task.keys, startedMs, performance.now());
    await this.#cases.add('embedded load sorted', timedRun, this.#store.loadNote, ENTRY_BYTES);
    await this.#closeStore();
  }

  /**
   * Runs one round of a read case. Round 0 is a pass that fills the caches and the warm-up, so it is kept
   * out of the case's result.
   */
  async #measureReads(name: string, operation: Operation, seconds: number, note: string): Promise<void> {
    const round = this.#rounds.get(name) ?? 0;
    this.#rounds.set(name, round + 1);
    const { keys } = this.#task;
    if (round === 0) {
      const limit = { operations: keys, seconds: FIRST_PASS_ROUNDS * this.#task.seconds };
      const firstPass = await timeOperations(operation, 0, limit);
      if (name === 'embedded get 1m') await this.#cases.add(`${name} first pass`, firstPass, note);
      let next = firstPass.operations;
      await warmUp('embedded', async () => {
        const timedRun = await timeOperations(operation, next, {
          operations: Number.POSITIVE_INFINITY,
          seconds,
        });
        next += timedRun.operations;
        return timedRun;
      });
    } else {
      const limit = { operations: Number.POSITIVE_INFINITY, seconds };
      const first = Math.floor((keys / (this.#task.rounds + 1)) * round);
      await this.#cases.add(name, await timeOperations(operation, first, limit), note);
    }
  }

  async #scan(): Promise<void> {
    const startedMs = performance.now();
    const { entries, bytes } = await this.#activeStore.scan();
    const timedRun = toTimedRun(entries, startedMs, performance.now());
    if (entries !== this.#task.keys || bytes !== entries * ENTRY_BYTES)
      throw new Error(`a scan gave ${entries} entries, ${bytes} B, of ${this.#task.keys}`);
    await this.#cases.add('embedded scan', timedRun, 'in key order, values copied', ENTRY_BYTES);
  }

  /** Closes the store and measures Kvorum's bare engine on its files. */
  async #measureEngine(): Promise<void> {
    await this.#closeStore();
    const engine = await BareEngine.open(this.#directory);
    try {
      const { rounds, seconds } = this.#task;
      for (let round = 0; round <= rounds; round++) {
        const first = Math.floor((this.#task.keys / (rounds + 1)) * round);
        const gets = await engine.get(this.#data, first, seconds / 3);
        const absent = await engine.get(this.#absent, first, seconds / 3);
        if (absent.found > 0) throw new Error('the engine found keys that are not there');
        if (round === 0) continue; // warm-up
        if (gets.found < gets.stretch.operations * MIN_FLUSHED_SHARE) {
          console.error('the engine alone is left out: too little of this data was flushed (--large-keys)');
          break;
        }
        const share = ((gets.found / gets.stretch.operations) * 100).toFixed(0);
        await this.#cases.add('engine get 1m', gets.stretch, `${engine.note}; ${share} % were flushed`);
        await this.#cases.add('engine get absent', absent.stretch, engine.note);
        const startedMs = performance.now();
        const { entries } = await engine.scan();
        const timedRun = toTimedRun(entries, startedMs, performance.now());
        await this.#cases.add('engine scan', timedRun, engine.note, ENTRY_BYTES);
      }
    } finally {
      await engine.close();
    }
    this.#store = await this.#openStore();
  }

  async #overwrite(): Promise<void> {
    const store = this.#activeStore;
    const { keys, seconds } = this.#task;
    const limit = (rounds: number): RunLimit => ({ operations: keys, seconds: seconds * rounds });
    const { operation, note } = store.puts[0]!;
    const strided = { ...operation, run: (n: number) => operation.run((n * STRIDE) % keys) } as Operation;
    const firstPass = await timeOperations(operation, 0, limit(OVERWRITE_ROUNDS.warmUp));
    const timedRun = await timeOperations(strided, 0, limit(OVERWRITE_ROUNDS.counted));
    const share = ((firstPass.operations + timedRun.operations) / keys).toFixed(1);
    await this.#cases.add('embedded overwrite', timedRun, `${note}; ${share}x the data written`, ENTRY_BYTES);
    await timeOperations(store.get, 0, { operations: Math.min(SPOT_CHECKS, keys), seconds });
  }

  async #closeStore(): Promise<void> {
    const store = this.#store;
    this.#store = undefined;
    await store?.close();
  }

  results() {
    return this.#cases.results();
  }

  async close(): Promise<void> {
    this.#cases.close();
    await this.#closeStore();
    await rm(this.#task.directory, { recursive: true, force: true });
  }
}
