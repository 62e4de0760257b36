/**
 * Test fixtures for archivers with in-process nodes and an in-memory target. Time is accelerated. A test can
 * make the target unavailable or swap the source cluster.
 */

import { ArchiveReader, readArchive } from '../../src/backup/archive/archive_reader.ts';
import type { ArchiveObject, ArchiveTarget } from '../../src/backup/archive/archive_target.ts';
import type { RestorePoint } from '../../src/backup/archive/restore_plan.ts';
import { healthOf, verifyArchive } from '../../src/backup/archive_health.ts';
import { readArchivedPast } from '../../src/backup/archived_past.ts';
import { Archiver, type ArchiverOptions, type HeldLock } from '../../src/backup/archiver/archiver.ts';
import type { LogSource } from '../../src/backup/archiver/log_source.ts';
import { KvError } from '../../src/foundation/errors.ts';
import type { Ports } from '../../src/foundation/ports.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { openAtPointInTime, scanPrefix } from '../../src/node/offline/past_store.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import type { LogPageRequest } from '../../src/wire/client/log_page_codec.ts';
import { decodeCommand } from '../../src/wire/commands/command_codec.ts';
import { decodeEntry } from '../../src/wire/commands/entry_codec.ts';
import { type ClusterLab, WAIT_MS } from '../node/cluster_lab.ts';
import { text } from '../support/bytes.ts';
import { RecordedLogger } from '../support/recorded_logger.ts';
import { testPorts } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';

const SPEEDUP = 20;

/**
 * Returns ports whose monotonic clock and timers run faster by the given factor. The wall clock is unchanged.
 */
export function acceleratedPorts(hurry = SPEEDUP): Ports {
  const { clock, timers, random } = testPorts;
  return {
    random,
    clock: { wallMs: () => clock.wallMs(), monotonicMs: () => clock.monotonicMs() * hurry },
    timers: {
      ...timers,
      after: (ms, run) => timers.after(ms / hurry, run),
      every: (ms, run) => timers.every(ms / hurry, run),
    },
  };
}

/** Returns a listing of objects that were all written at time 0. */
export const listingOf = (names: readonly string[]): ArchiveObject[] =>
  names.map((name) => ({ name, sizeBytes: 1, modifiedMs: 0 }));

export class MemoryTarget implements ArchiveTarget {
  readonly displayName = 'memory';
  readonly objects: Map<string, { readonly bytes: Uint8Array; readonly modifiedMs: number }>;
  /** While set, every operation fails with this error. */
  outageError: KvError | undefined;
  isConditional = true;
  /** The prefixes that were listed, oldest first. */
  readonly listings: string[] = [];
  /** Called before an object is written. */
  beforePut: (name: string) => void = () => undefined;

  /** @param objects Pass another target's map to share its storage. */
  constructor(objects: MemoryTarget['objects'] = new Map()) {
    this.objects = objects;
  }

  async *list(prefix: string): AsyncGenerator<ArchiveObject, void, undefined> {
    await this.#checkAvailable();
    this.listings.push(prefix);
    for (const name of [...this.objects.keys()].sort()) {
      const found = this.objects.get(name);
      if (!name.startsWith(prefix) || found === undefined) continue;
      yield { name, sizeBytes: found.bytes.length, modifiedMs: found.modifiedMs };
    }
  }
  async get(name: string): Promise<Uint8Array | undefined> {
    await this.#checkAvailable();
    return this.objects.get(name)?.bytes;
  }
  async put(name: string, bytes: Uint8Array): Promise<void> {
    await this.#checkAvailable();
    this.beforePut(name);
    this.objects.set(name, { bytes: new Uint8Array(bytes), modifiedMs: testPorts.clock.wallMs() });
  }
  async putIfAbsent(name: string, bytes: Uint8Array): Promise<boolean> {
    await this.#checkAvailable();
    if (this.isConditional && this.objects.has(name)) return false;
    await this.put(name, bytes);
    return true;
  }
  async delete(name: string): Promise<void> {
    await this.#checkAvailable();
    this.objects.delete(name);
  }
  close(): void {}

  async #checkAvailable(): Promise<void> {
    await new Promise((resolve) => setImmediate(resolve));
    if (this.outageError !== undefined) throw this.outageError;
  }
}

/** A log source that queries the nodes of a test cluster round-robin, as a client does. */
export class LabSource implements LogSource {
  lab: ClusterLab;
  /** Overrides the cluster ID, which is the same for all test clusters. */
  clusterId: string | undefined;
  /** Set to answer without marks, as for the terms of a store from release 0.2.0. */
  hidesLineage = false;
  #turn = 0;

  constructor(lab: ClusterLab) {
    this.lab = lab;
  }
  async page(request: Omit<LogPageRequest, 'reader'>, signal: AbortSignal) {
    let stop = (): void => undefined;
    const stopped = new Promise<never>((_, reject) => {
      stop = () => reject(new KvError('CANCELLED', 'stopped'));
    });
    signal.addEventListener('abort', stop);
    if (signal.aborted) stop();
    try {
      const page = await Promise.race([this.#service().archiveLog({ ...request, reader: 'lab' }), stopped]);
      const lineage = this.hidesLineage ? { terms: [] } : page.lineage;
      return { ...page, lineage, clusterId: this.clusterId ?? page.clusterId };
    } finally {
      signal.removeEventListener('abort', stop);
    }
  }
  async snapshot() {
    const leader = await this.lab.leader();
    const snapshot = await leader.node.service.snapshot();
    return { revision: snapshot.revision, ...snapshot.withTrailer() };
  }
  #service() {
    const nodes = [...this.lab.nodes.values()];
    const found = nodes[this.#turn++ % nodes.length];
    if (found === undefined) throw new KvError('UNAVAILABLE', 'no node runs');
    return found.node.service;
  }
}

export interface RunningArchiver {
  readonly archiver: Archiver;
  readonly logger: RecordedLogger;
  stop(): Promise<void>;
}

export function startArchiver(
  target: ArchiveTarget,
  source: LogSource,
  options: Partial<ArchiverOptions> = {},
): RunningArchiver {
  const ports = acceleratedPorts();
  const logger = new RecordedLogger();
  const stopping = new AbortController();
  const archiver = new Archiver({
    ...{ target, source, ports, logger },
    seal: { compress: true, random: ports.random },
    ...{ logEveryMs: 200, snapshotEveryMs: 3_600_000, keepMs: undefined, leaseTtlMs: 4_000 },
    ...{ id: String(Math.random()), holder: 'test:1' },
    lock: async (): Promise<HeldLock> => {
      throw new Error('no lock is needed');
    },
    ...options,
  });
  const run = archiver.run(stopping.signal);
  // `stop` returns the rejection to the caller.
  run.catch(() => undefined);
  return {
    archiver,
    logger,
    stop: () => {
      stopping.abort();
      return run;
    },
  };
}

/** Returns, in order, the keys written after the first snapshot of the archive's newest contiguous range. */
export async function archivedPuts(target: ArchiveTarget): Promise<string[]> {
  const reader = new ArchiveReader(target);
  const plan = await reader.plan();
  const { snapshots, segments } = (await reader.coverage()).stretches.at(-1)!;
  const keys: string[] = [];
  for await (const entries of reader.entries({ ...plan, snapshot: snapshots[0]!, segments }))
    for (const { kind, data } of entries)
      if (kind === 0)
        decodeEntry(data, (bytes) => {
          const command = decodeCommand(bytes);
          if (command.type === 'write') keys.push(Buffer.from(command.operation.key.subarray(1)).toString());
        });
  return keys;
}

export const keyNames = (from: number, to: number): string[] =>
  Array.from({ length: to - from }, (_, at) => `key/${from + at}`);

export async function put(lab: ClusterLab, keys: readonly string[], value = 'v'): Promise<void> {
  const { store } = await lab.leader();
  for (const key of keys) await store.put(key, value);
}

/** Waits until the archive contains a base snapshot and all writes so far. */
export async function waitForCatchUp(
  lab: ClusterLab,
  { archiver }: RunningArchiver,
  target: MemoryTarget,
): Promise<void> {
  const { node } = await lab.leader();
  await node.whenApplied(5_000);
  const { appliedIndex } = node.service.status();
  await until(() => (archiver.progress?.index ?? 0) >= appliedIndex, 'the archiver to catch up', WAIT_MS);
  await until(
    async () => {
      const newest = (await new ArchiveReader(target).coverage()).stretches.at(-1);
      const isCurrent = newest?.generation.name === archiver.progress?.generation;
      return isCurrent && (newest?.to.index ?? 0) >= appliedIndex;
    },
    'a snapshot',
    WAIT_MS,
  );
}

export async function problemsOf(target: MemoryTarget, newestOnly = false): Promise<string[]> {
  const problems: string[] = [];
  for await (const { problem } of verifyArchive(new ArchiveReader(target), newestOnly))
    if (problem !== undefined) problems.push(problem);
  return problems;
}

const RESTORE_CONFIG = parseConfig({ storage: { memtableSizeBytes: 1024 * 1024 } });

/** Restores the archive in memory, and returns the keys in order. */
export async function restoreKeys(
  target: ArchiveTarget,
  moment: RestorePoint = {},
): Promise<{ readonly keys: string[]; readonly notes: readonly string[] }> {
  const { result: store, notes } = await readArchivedPast({ target, ports: testPorts }, moment, (past) =>
    openAtPointInTime(
      { disk: new MemoryDisk(), path: '/past/tree', ports: testPorts, config: RESTORE_CONFIG },
      past,
    ),
  );
  const keys: string[] = [];
  for await (const { key } of scanPrefix(store, new Uint8Array(0))) keys.push(text(key)!);
  await store.close();
  return { keys, notes };
}

/** Returns the problems that `kvorum backup status` reports. */
export async function statusProblems(target: ArchiveTarget): Promise<readonly string[]> {
  const { coverage, status } = await readArchive(target);
  return healthOf(coverage, status, { nowMs: testPorts.clock.wallMs(), maxLagMs: 120_000 }).problems;
}

/** Archives the cluster's present state and then one write for each key, each in a segment of its own. */
export async function archiveOnce(
  target: MemoryTarget,
  source: LabSource,
  keys: readonly string[] = [],
): Promise<RunningArchiver> {
  const running = startArchiver(target, source);
  await until(() => running.archiver.progress !== undefined, 'a generation', WAIT_MS);
  await waitForCatchUp(source.lab, running, target);
  for (const key of keys) {
    await put(source.lab, [key]);
    await waitForCatchUp(source.lab, running, target);
  }
  await running.stop();
  return running;
}
