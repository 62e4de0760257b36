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

import type { ChildProcess } from 'node:child_process';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { cpus } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { probeRocksDb } from '../../src/storage/rocksdb/rocksdb_probe.ts';
import { forkChild, stopChild } from '../processes.ts';
import type { BenchOptions, BenchResult, Emit } from '../result.ts';
import { measureBadger } from './badger.ts';
import { drawChart } from './chart.ts';
import { memtableOverhead } from './memtable_overhead.ts';
import { PEER_NAMES, type PeerName } from './peer.ts';
import {
  type ChildResponse,
  REPORT_STEP,
  responseSchema,
  SECTIONS,
  type SectionName,
  type Task,
} from './protocol.ts';

const PROGRAM = fileURLToPath(new URL('./child.js', import.meta.url));
const CHART = fileURLToPath(new URL('../../bench_engine.svg', import.meta.url));
/** A step that takes longer is considered hung. */
const STEP_TIMEOUT_MS = 600_000;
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

interface Child {
  readonly peer: PeerName;
  readonly process: ChildProcess;
  plan: readonly string[];
  failure: Error | undefined;
}

/** Resolves to a child's next response. Rejects if the child exits, reports a failure or times out. */
function nextResponse(child: ChildProcess): Promise<ChildResponse> {
  return new Promise((resolve, reject) => {
    const settle = (run: () => void): void => {
      clearTimeout(timer);
      child.off('message', onMessage);
      child.off('exit', onExit);
      child.off('error', onError);
      run();
    };
    const onMessage = (message: unknown): void =>
      settle(() => {
        const response = responseSchema.parse(message);
        if ('failed' in response) reject(new Error(response.failed));
        else resolve(response);
      });
    const onExit = (code: number | null, signal: string | null): void =>
      settle(() => reject(new Error(`its process ended with ${signal ?? code}`)));
    const onError = (error: Error): void => settle(() => reject(error));
    const timer = setTimeout(
      () => settle(() => reject(new Error(`no answer in ${STEP_TIMEOUT_MS} ms`))),
      STEP_TIMEOUT_MS,
    );
    child.on('message', onMessage);
    child.on('exit', onExit);
    child.on('error', onError);
  });
}

async function start(section: SectionName, peer: PeerName, options: BenchOptions): Promise<Child> {
  const directory = join(options.directory, `${section}-${peer}`);
  mkdirSync(directory, { recursive: true });
  const task: Task = {
    section,
    peer,
    directory,
    keys: section === 'large' ? options.largeKeys : options.keys,
    seconds: options.seconds,
    rounds: options.rounds,
  };
  const process = forkChild(PROGRAM, [JSON.stringify(task)]);
  const child: Child = { peer, process, plan: [], failure: undefined };
  await runUnlessFailed(child, async () => {
    const response = await nextResponse(process);
    if ('plan' in response) child.plan = response.plan;
  });
  if (child.failure === undefined && child.plan.length === 0)
    options.log(`${section}: ${peer} is left out: it does not do this`);
  return child;
}

/** Runs `work` unless the child has already failed. Records any error as the child's failure. */
async function runUnlessFailed(child: Child, work: () => Promise<void>): Promise<void> {
  if (child.failure !== undefined) return;
  try {
    await work();
  } catch (error) {
    child.failure = error instanceof Error ? error : new Error(String(error));
  }
}

function requestStep(child: Child, step: string): Promise<ChildResponse> {
  const response = nextResponse(child.process);
  child.process.send({ step });
  return response;
}

/** Fetches a child's results. A failed child that still responds returns its partial results. */
async function fetchResults(child: Child): Promise<readonly BenchResult[]> {
  if (!child.process.connected) return [];
  try {
    const response = await requestStep(child, REPORT_STEP);
    return 'results' in response ? response.results : [];
  } catch (error) {
    child.failure ??= error instanceof Error ? error : new Error(String(error));
    return [];
  }
}

/** Runs a section with its peers alternating. Returns the results, ordered by case, and the failures. */
async function runSection(
  section: SectionName,
  peers: readonly PeerName[],
  options: BenchOptions,
): Promise<{ rows: BenchResult[]; failures: string[] }> {
  const children: Child[] = [];
  const rows: BenchResult[] = [];
  try {
    for (const peer of peers) children.push(await start(section, peer, options));
    const steps = Math.max(...children.map(({ plan }) => plan.length));
    for (let i = 0; i < steps; i++) {
      for (const child of children) {
        const step = child.plan[i];
        if (step === undefined || child.failure !== undefined) continue;
        const startedMs = performance.now();
        await runUnlessFailed(child, async () => void (await requestStep(child, step)));
        const elapsedSeconds = ((performance.now() - startedMs) / 1_000).toFixed(1);
        if (options.progress) console.error(`${section} ${child.peer} ${step}: ${elapsedSeconds} s`);
      }
    }
    for (const child of children) rows.push(...(await fetchResults(child)));
  } finally {
    for (const child of children) await stopChild(child.process);
    for (const peer of peers)
      rmSync(join(options.directory, `${section}-${peer}`), { recursive: true, force: true });
  }
  const cases = [...new Set(rows.map((row) => row.case))];
  return {
    rows: cases.flatMap((name) => rows.filter((row) => row.case === name)),
    failures: children.flatMap(({ peer, failure }) =>
      failure === undefined ? [] : [`${section}, ${peer}: ${failure.stack ?? failure.message}`],
    ),
  };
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
async function availablePeers(options: BenchOptions): Promise<PeerName[]> {
  if (options.peers === 'none') return ['kvorum'];
  if (options.peers === 'lmdb') return ['kvorum', 'lmdb', 'floor'];
  const peers: PeerName[] = ['kvorum', 'js-map', 'floor'];
  for (const name of ['lmdb', 'classic-level'] as const) {
    if (installed(name)) peers.push(name);
    else options.log(`${name} is left out: not installed`);
  }
  try {
    await probeRocksDb({ timers: realPorts().timers });
    peers.push('level-rocksdb');
  } catch (error) {
    options.log(`level-rocksdb is left out: ${error instanceof Error ? error.message : String(error)}`);
  }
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
  const available = await availablePeers(options);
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
