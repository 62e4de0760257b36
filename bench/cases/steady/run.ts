/**
 * The `steady` group: writes that are held past flushes and merges. It compares this build with an earlier
 * release, with RocksDB and with etcd.
 *
 * 256 callers put to random keys, and the last half of the time is reported. RocksDB gets group commit. With
 * three nodes, bytes, processor time and memory are the sums of the nodes, without the client. In
 * `fixed-rate`, calls leave on time whatever the answers do, and a wait counts from the planned time.
 *
 * Invariant: while a load is held, no other system runs or has data, because the block device counts the
 * writes of all. A system that fails makes the run fail, after all others are measured.
 */
import { mkdtempSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { messageOf } from '../../../src/foundation/errors.ts';
import { VALUE_BYTES } from '../../harness/load.ts';
import { removeDirectory } from '../../harness/processes.ts';
import type { BenchOptions, BenchResult, Emit } from '../../harness/result.ts';
import { EARLIER_RELEASE, programOf } from '../../harness/versions.ts';
import { startEtcd } from '../../peers/etcd_cluster.ts';
import { startKvorum } from '../../peers/kvorum_cluster.ts';
import { hasRocksDb } from '../../peers/peer_programs.ts';
import { MANY_CALLERS } from '../cluster.ts';
import { type Entrant, runInTurns, STEP_TIMEOUT_MS } from '../engine/in_turns.ts';
import { drawRates } from './chart.ts';
import { holdLoad, type Pace } from './held_load.ts';
import { ENDLESS_KEYS, randomKey, randomValues } from './random_puts.ts';
import type { WritesTask } from './tasks.ts';

const CHILD = fileURLToPath(new URL('./child.js', import.meta.url));
const CHART = fileURLToPath(new URL('../../../bench_steady.svg', import.meta.url));
const [ROCKSDB, ETCD] = ['level-rocksdb', 'etcd'];
const VERSIONS = ['kvorum', EARLIER_RELEASE];
export const STEADY_SYSTEMS: readonly string[] = [...VERSIONS, ROCKSDB, ETCD];

const OVERWRITTEN_KEYS = 100_000;
const LOADED_KEYS = 2_000_000;
/** Keys expire as fast as they come during most of the load, and all of its last half. */
const TTL_OF_HOLD = 1 / 4;
const SMALL_VALUE_BYTES = 100;
/** The garbage of a large store takes this many times as long to come into balance. */
const LARGE_HOLDS = 5;

type Writes = Pick<WritesTask, 'keys' | 'valueBytes' | 'seconds' | 'isLoaded' | 'ttlMs'>;

class SteadyRun {
  readonly failures: string[] = [];
  readonly #emit: Emit;
  readonly #options: BenchOptions;

  constructor(emit: Emit, options: BenchOptions) {
    this.#emit = emit;
    this.#options = options;
  }

  async embedded(name: string, differences: Partial<Writes>): Promise<void> {
    const usual = {
      keys: ENDLESS_KEYS,
      valueBytes: VALUE_BYTES,
      seconds: this.#options.holdSeconds,
      isLoaded: false,
    };
    const writes: Writes = { ...usual, ...differences };
    for (const peer of this.#selected(writes.ttlMs === undefined ? [...VERSIONS, ROCKSDB] : VERSIONS)) {
      if (peer === ROCKSDB && !hasRocksDb(this.#options)) continue;
      await this.#inDirectory(`${name}, ${peer}`, async (directory) => {
        const library = peer === ROCKSDB ? undefined : (await programOf(peer, this.#options.checkout)).index;
        const task: WritesTask = {
          peer,
          library,
          directory,
          case: `steady ${name}`,
          callers: MANY_CALLERS,
          ...writes,
        };
        const timeoutMs = STEP_TIMEOUT_MS + writes.seconds * 1_000;
        return this.#inTurns(name, [{ peer, program: CHILD, task, timeoutMs }]);
      });
    }
  }

  async threeNodes(name: string, pace: Pace, keys = ENDLESS_KEYS): Promise<void> {
    const seconds = this.#options.holdSeconds;
    const nextValue = randomValues(VALUE_BYTES);
    for (const peer of this.#selected([...VERSIONS, ETCD]))
      await this.#inDirectory(`${name}, ${peer}`, async (directory) => {
        const options = { ...this.#options, directory };
        const cluster = await (peer === ETCD
          ? startEtcd(options)
          : startKvorum(options, { command: (await programOf(peer, this.#options.checkout)).main }));
        if (cluster === undefined) return;
        try {
          const client = 'store' in cluster ? cluster.store : cluster.client;
          const put = () => client.put(Buffer.from(randomKey(keys), 'latin1'), nextValue());
          const figures = await holdLoad({
            pace,
            seconds,
            valueBytes: VALUE_BYTES,
            directory,
            pids: cluster.pids,
            put,
          });
          const load = 'callers' in pace ? `${pace.callers} callers` : `${pace.perSecond} a second`;
          const note = `${load}, last half of ${seconds} s; sums of the three nodes`;
          this.#emit({ peer, case: `steady ${name}`, ...figures, note });
        } finally {
          await cluster.stop();
        }
      });
  }

  #selected(peers: readonly string[]): string[] {
    const { systems } = this.#options;
    return peers.filter((peer) => systems.length === 0 || systems.includes(peer));
  }

  async #inTurns(name: string, entrants: readonly Entrant[]): Promise<void> {
    const { rows, failures } = await runInTurns(name, entrants, this.#options);
    for (const row of rows) this.#emit(row);
    this.failures.push(...failures);
  }

  async #inDirectory(label: string, measure: (directory: string) => Promise<void>): Promise<void> {
    const directory = mkdtempSync(join(this.#options.directory, 'steady-'));
    try {
      await measure(directory);
    } catch (error) {
      this.failures.push(`${label}: ${messageOf(error)}`);
    } finally {
      removeDirectory(directory);
    }
  }
}

const CASES: Readonly<
  Record<string, (steady: SteadyRun, name: string, options: BenchOptions) => Promise<void>>
> = {
  grow: (steady, name) => steady.embedded(name, {}),
  overwrite: (steady, name) => steady.embedded(name, { keys: OVERWRITTEN_KEYS }),
  'overwrite-1m': (steady, name) => steady.embedded(name, { keys: 1e6 }),
  'overwrite-10m': (steady, name) => steady.embedded(name, { keys: 1e7 }),
  ttl: (steady, name, { holdSeconds }) =>
    steady.embedded(name, { ttlMs: Math.ceil(TTL_OF_HOLD * holdSeconds * 1_000) }),
  grow100: (steady, name) => steady.embedded(name, { valueBytes: SMALL_VALUE_BYTES }),
  'overwrite-large': (steady, name, { loadedKeys = LOADED_KEYS, holdSeconds }) =>
    steady.embedded(name, { keys: loadedKeys, isLoaded: true, seconds: LARGE_HOLDS * holdSeconds }),
  'three-nodes': (steady, name) => steady.threeNodes(name, { callers: MANY_CALLERS }),
  'three-nodes-1m': (steady, name) => steady.threeNodes(name, { callers: MANY_CALLERS }, 1e6),
  'fixed-rate': (steady, name, { rate }) => steady.threeNodes(name, { perSecond: rate }),
};
export const STEADY_SECTIONS = Object.keys(CASES);

export async function run(emit: Emit, options: BenchOptions): Promise<void> {
  const results: BenchResult[] = [];
  const steady = new SteadyRun((result) => {
    results.push(result);
    emit(result);
  }, options);
  for (const [name, measure] of Object.entries(CASES))
    if (options.sections.length === 0 || options.sections.includes(name))
      await measure(steady, name, options);
  if (options.chart) writeFileSync(CHART, drawRates(results, options.holdSeconds));
  if (steady.failures.length > 0) throw new Error(steady.failures.join('\n'));
}
