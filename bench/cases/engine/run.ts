/**
 * The `engine` benchmark group: embedded Kvorum and, with --peers, other engines.
 *
 * Each section starts one process per peer (child.ts). The processes alternate step by step, so only one
 * works at a time and machine noise affects all of them. Results are emitted at the end of a section, ordered
 * by case.
 *
 * A peer that cannot be loaded is skipped, and the reason is logged. A peer that fails during measurement
 * fails the run, after all other measurements finish.
 */

import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { cpus } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { BenchOptions, BenchResult, Emit } from '../../harness/result.ts';
import { programOf } from '../../harness/versions.ts';
import { PEER_NAMES, type PeerName } from '../../peers/engines/peer.ts';
import { hasRocksDb } from '../../peers/peer_programs.ts';
import { measureBadger } from './badger.ts';
import { drawChart } from './chart.ts';
import { type Entrant, runInTurns } from './in_turns.ts';
import { memtableOverhead } from './memtable_overhead.ts';
import { SECTIONS, type SectionName, type Task } from './protocol.ts';

const PROGRAM = fileURLToPath(new URL('./child.js', import.meta.url));
const CHART = fileURLToPath(new URL('../../../bench_engine.svg', import.meta.url));
const MEMTABLE = 'memtable';
const BADGER = 'badger';

/** Valid values for `--only`. */
export const SECTION_NAMES: readonly string[] = [...SECTIONS, MEMTABLE, BADGER];

/** The peers that each section measures. */
const PEERS: Readonly<Record<SectionName, readonly PeerName[]>> = {
  small: PEER_NAMES,
  fsync: ['kvorum', 'lmdb'],
  large: PEER_NAMES,
  threads: ['kvorum', 'lmdb', 'classic-level', 'floor'],
};

export async function runSection(
  section: SectionName,
  peers: readonly PeerName[],
  options: BenchOptions,
  cases?: string[],
): ReturnType<typeof runInTurns> {
  const { seconds, rounds } = options;
  const keys = section === 'large' ? options.largeKeys : options.keys;
  const directoryOf = (peer: PeerName): string => join(options.directory, `${section}-${peer}`);
  const library = (await programOf('kvorum', options.checkout)).index;
  const entrants = peers.map((peer): Entrant => {
    const task: Task = { section, peer, library, directory: directoryOf(peer), keys, seconds, rounds, cases };
    mkdirSync(task.directory, { recursive: true });
    return { peer, program: PROGRAM, task };
  });
  try {
    return await runInTurns(section, entrants, options);
  } finally {
    for (const peer of peers) rmSync(directoryOf(peer), { recursive: true, force: true });
  }
}

function installed(packageName: string): boolean {
  try {
    createRequire(import.meta.url).resolve(packageName);
    return true;
  } catch {
    return false;
  }
}

/** Returns the requested peers that can be loaded on this machine. */
function availablePeers(options: BenchOptions): PeerName[] {
  if (options.peers === 'none') return ['kvorum'];
  if (options.peers === 'lmdb') return ['kvorum', 'lmdb', 'floor'];
  const peers: PeerName[] = ['kvorum', 'js-map', 'floor'];
  for (const name of ['lmdb', 'classic-level'] as const) {
    if (installed(name)) peers.push(name);
    else options.log(`${name} is left out: not installed`);
  }
  if (hasRocksDb(options)) peers.push('level-rocksdb');
  return PEER_NAMES.filter((name) => peers.includes(name));
}

function isSelected(options: BenchOptions, section: string): boolean {
  return options.sections.length === 0 || options.sections.includes(section);
}

/** Appends the key count and the GC percentage to a result's note. */
function annotateResult(row: BenchResult, section: SectionName, options: BenchOptions): BenchResult {
  const keys = section === 'large' ? options.largeKeys : options.keys;
  const gc = row.gcPercent === undefined ? '' : `; GC ${row.gcPercent.toFixed(1)} %`;
  return { ...row, note: `${row.note ?? ''}; ${keys.toLocaleString('en-US')} keys${gc}` };
}

export async function run(emit: Emit, options: BenchOptions): Promise<void> {
  const available = availablePeers(options);
  const failures: string[] = [];
  const all: BenchResult[] = [];
  const record = (row: BenchResult): void => {
    all.push(row);
    emit(row);
  };
  for (const section of SECTIONS) {
    if (!isSelected(options, section)) continue;
    const peers = PEERS[section].filter((peer) => available.includes(peer));
    const done = await runSection(section, peers, options);
    for (const row of done.rows) record(annotateResult(row, section, options));
    failures.push(...done.failures);
  }
  if (options.peers === 'all' && isSelected(options, BADGER))
    for (const row of await measureBadger(options)) emit(row);
  if (isSelected(options, MEMTABLE)) record(memtableOverhead());
  if (options.chart) {
    const processor = cpus()[0]?.model ?? 'unknown processor';
    writeFileSync(CHART, drawChart(all, `Node ${process.version}, ${cpus().length} x ${processor}`));
    options.log(`wrote ${CHART}`);
  }
  if (failures.length > 0) throw new Error(failures.join('\n'));
}
