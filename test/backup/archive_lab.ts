/**
 * Test fixtures for archivers with in-process nodes and an in-memory target. Time is accelerated. A test can
 * make the target unavailable or swap the source cluster.
 */

import { ArchiveReader } from '../../src/backup/archive/archive_reader.ts';
import type { ArchiveObject, ArchiveTarget } from '../../src/backup/archive/archive_target.ts';
import { Archiver, type ArchiverOptions, type HeldLock } from '../../src/backup/archiver/archiver.ts';
import type { LogSource } from '../../src/backup/archiver/log_source.ts';
import { KvError } from '../../src/errors.ts';
import type { Ports } from '../../src/ports.ts';
import type { LogPageRequest } from '../../src/wire/client/log_page_codec.ts';
import { decodeCommand } from '../../src/wire/commands/command_codec.ts';
import { decodeEntry } from '../../src/wire/commands/entry_codec.ts';
import type { ClusterLab } from '../node/cluster_lab.ts';
import { RecordedLogger } from '../recorded_logger.ts';
import { testPorts } from '../virtual_time.ts';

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

export class MemoryTarget implements ArchiveTarget {
  readonly displayName = 'memory';
  readonly objects: Map<string, { readonly bytes: Uint8Array; readonly modifiedMs: number }>;
  /** While set, every operation fails with this error. */
  outageError: KvError | undefined;
  isConditional = true;
  /** Called before an object is written. */
  beforePut: (name: string) => void = () => undefined;

  /** @param objects Pass another target's map to share its storage. */
  constructor(objects: MemoryTarget['objects'] = new Map()) {
    this.objects = objects;
  }

  async *list(prefix: string): AsyncGenerator<ArchiveObject, void, undefined> {
    await this.#checkAvailable();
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
      return { ...page, clusterId: this.clusterId ?? page.clusterId };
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
