/**
 * The place of the backups, and the real archivers that write to it.
 *
 * The test keeps its own account of the place: which writes each object holds, found by their marks in its
 * bytes, and which objects the operator has harmed. Of the format it knows only the names of objects.
 */
import type { ArchiveTarget } from '../../../src/backup/archive/archive_target.ts';
import { Archiver } from '../../../src/backup/archiver/archiver.ts';
import { ClusterLogSource } from '../../../src/backup/archiver/log_source.ts';
import { ClusterClient } from '../../../src/client/cluster/cluster_client.ts';
import { KvError, messageOf } from '../../../src/foundation/errors.ts';
import type { LogFields, Logger } from '../../../src/foundation/observability/logger.ts';
import type { SimProcess } from '../../../src/sim/core/sim_process.ts';
import { SIM_EPOCH_MS } from '../../../src/sim/core/sim_process.ts';
import { marksIn, State } from './ledger.ts';
import type { Site } from './site.ts';
import { attempt, type Stage } from './stage.ts';

const LEASE_TTL_MS = 2_000;

interface StoredObject {
  bytes: Uint8Array;
  readonly modifiedMs: number;
  readonly marks: readonly number[];
  isDamaged: boolean;
}

export interface Generation {
  readonly name: string;
  /** The sites whose archivers wrote to it. */
  readonly sites: Set<string>;
  /** Every write that it ever held. */
  readonly marks: Set<number>;
  /** Every object that it ever had. */
  readonly objects: Set<string>;
}

export interface RunningArchiver {
  readonly site: Site;
  readonly process: SimProcess;
  readonly archiver: Archiver;
  readonly stopping: AbortController;
}

export class Place {
  readonly objects = new Map<string, StoredObject>();
  readonly generations = new Map<string, Generation>();
  archivers: RunningArchiver[] = [];
  readonly #stage: Stage;

  constructor(stage: Stage) {
    this.#stage = stage;
  }

  /** The place as `process` reaches it. A call of a paused process takes effect when the process resumes. */
  target(process: SimProcess, site = ''): ArchiveTarget {
    const { objects } = this;
    const travel = () => new Promise<void>((resolve) => process.after(process.random.between(1, 8), resolve));
    return {
      displayName: 'the place',
      async *list(prefix) {
        await travel();
        for (const [name, { bytes, modifiedMs }] of [...objects].sort(([one], [other]) =>
          one < other ? -1 : 1,
        ))
          if (name.startsWith(prefix)) yield { name, sizeBytes: bytes.length, modifiedMs };
      },
      async get(name, range) {
        await travel();
        return objects.get(name)?.bytes.slice(range?.offset, range && range.offset + range.length);
      },
      put: async (name, bytes) => {
        await travel();
        this.#store(name, bytes, site);
        await travel();
      },
      putIfAbsent: async (name, bytes) => {
        await travel();
        if (objects.has(name)) return false;
        this.#store(name, bytes, site);
        await travel();
        return true;
      },
      async delete(name) {
        await travel();
        objects.delete(name);
      },
      close: () => undefined,
    };
  }

  /** Starts `kvorum backup start` for the site's addresses. */
  startArchiver(site: Site, clockOffsetMs = 0): RunningArchiver {
    const stage = this.#stage;
    const process = stage.newProcess('archiver', clockOffsetMs);
    const { ports, lane } = process;
    const endpoints = site.machines.map(({ address }) => address);
    const dial = stage.streams.dialFrom(process);
    const snapshotEveryMs = stage.random.pick([3_000, 8_000, 3_600_000]);
    const keepMs = stage.random.chance(0.5) ? undefined : stage.random.pick([10_000, 86_400_000]);
    const archiver = new Archiver({
      ...{ ports, snapshotEveryMs, keepMs, logEveryMs: stage.random.pick([200, 1_000]) },
      ...{ id: lane, holder: lane, leaseTtlMs: LEASE_TTL_MS, logger: this.#logger(lane) },
      target: this.target(process, site.name),
      source: new ClusterLogSource(() => new ClusterClient({ endpoints, ports, dial }), 'ace0'),
      // Compression runs on other threads, and both it and encryption would hide the marks.
      seal: { compress: false, random: ports.random },
      lock: () => Promise.reject(new Error('this place has conditional writes')),
    });
    const running = { site, process, archiver, stopping: new AbortController() };
    stage.note(
      `  ${lane} for ${site.name}: a snapshot every ${snapshotEveryMs} ms, keep ${keepMs ?? 'forever'}`,
    );
    this.archivers.push(running);
    void attempt(archiver.run(running.stopping.signal)).then((end) => {
      if (end instanceof KvError) stage.note(`  ${lane} exits: ${end.code} ${end.message}`);
      this.kill(running);
    });
    return running;
  }

  kill(running: RunningArchiver): void {
    this.#stage.kill(running.process);
    this.archivers = this.archivers.filter((other) => other !== running);
  }

  /** The acknowledged states among the writes, in the order of their calls. */
  statesOf(marks: Iterable<number>): State[] {
    const outcomes = [...marks]
      .sort((one, other) => one - other)
      .map((id) => this.#stage.ledger.write(id).outcome);
    return outcomes.filter((outcome) => outcome instanceof State);
  }

  /** The acknowledged states in a generation's intact logs and snapshots. An unfinished upload is neither. */
  intactStates(generation: Generation): State[] {
    const logs = [...generation.objects]
      .filter((name) => name.endsWith('.log'))
      .map((name) => this.objects.get(name));
    const marks = logs.flatMap((object) => (object?.isDamaged === false ? object.marks : []));
    return [...this.statesOf(marks), ...this.intactSnapshots(generation)];
  }

  highestRevision(): number {
    const states = [...this.generations.values()].flatMap((generation) => this.intactStates(generation));
    return Math.max(0, ...states.map(({ revision }) => revision));
  }

  /** The newest acknowledged state of each snapshot whose objects are all intact. */
  intactSnapshots({ name, objects }: Generation): State[] {
    const isIntact = (object: string): boolean => this.objects.get(object)?.isDamaged === false;
    return [...objects].filter(isIntact).flatMap((object) => {
      const [, index, term] = /\/snapshots\/(\d+)\..*\.(e\d+)\.snapshot$/.exec(object) ?? [];
      const parts = [...objects].filter((part) => part.startsWith(`parts/${name}/${index}.${term}/`));
      if (parts.length === 0 || !parts.every(isIntact)) return [];
      const marks = parts.flatMap((part) => this.objects.get(part)!.marks);
      return this.statesOf(marks).at(-1) ?? this.#stage.ledger.empty;
    });
  }

  #store(name: string, bytes: Uint8Array, site: string): void {
    const marks = marksIn(bytes);
    const modifiedMs = SIM_EPOCH_MS + Math.floor(this.#stage.nowMs);
    this.objects.set(name, { bytes: new Uint8Array(bytes), modifiedMs, marks, isDamaged: false });
    const folder = /^(?:generations|parts)\/([^/]+)\//.exec(name)?.[1];
    if (folder === undefined) return;
    this.#stage.trace.add('note', 'place', name);
    const generation = this.generations.get(folder) ?? {
      ...{ name: folder, sites: new Set(), marks: new Set(), objects: new Set() },
    };
    this.generations.set(folder, generation);
    generation.sites.add(site);
    generation.objects.add(name);
    for (const mark of marks) generation.marks.add(mark);
  }

  #logger(lane: string): Logger {
    const { trace } = this.#stage;
    const log = (message: string, { error, ...fields }: LogFields = {}): void => {
      const text = `${message} ${JSON.stringify(fields)} ${error === undefined ? '' : messageOf(error)}`;
      trace.add('note', lane, message, 0, undefined, 0, text);
    };
    return { debug: () => undefined, info: log, warn: log, error: log };
  }
}
