/**
 * Finds objects of an archive that are gone or damaged, and keeps the newest state from expiring.
 *
 * Each round lists the archive, which finds what is gone, and reads some objects again, which finds damage.
 * Half of the reads go to the live objects: the newest snapshot and the log after it.
 *
 * Invariants:
 * - On average a round reads at most its share of `rereadBytesPerDay`, in at most `ROUND_OBJECTS` objects.
 * - A damaged object gets a marker and is never deleted before its time.
 */

import type { Clock } from '../../foundation/ports.ts';
import { DAY_MS } from '../../foundation/wording/durations.ts';
import {
  type ArchivedSnapshot,
  damageMarkerName,
  isDamage,
  PARTS,
  segmentName,
  snapshotName,
} from '../archive/archive_format.ts';
import { ArchiveReader, type ListedArchive, readArchive } from '../archive/archive_reader.ts';
import type { ArchiveObject, ArchiveTarget } from '../archive/archive_target.ts';
import {
  KIND_LOG,
  KIND_PART,
  KIND_SNAPSHOT,
  type ObjectKind,
  openObject,
  type SealOptions,
} from '../archive/sealed_object.ts';

export const AUDIT_INTERVAL_MS = 15_000;
export const ROUND_BYTES = 8 * 1024 * 1024;
export const ROUND_OBJECTS = 32;

export interface AuditOptions {
  readonly target: ArchiveTarget;
  readonly ports: { readonly clock: Clock };
  readonly seal: SealOptions;
  readonly snapshotEveryMs: number;
  /** The retention period. If undefined, nothing is deleted. */
  readonly keepMs: number | undefined;
  /** Defaults to `ROUND_BYTES` a round. With 0, only objects that are gone are found. */
  readonly rereadBytesPerDay?: number | undefined;
  readonly onDamage: (problem: string) => void;
}

/** An object that some restore needs. */
interface Needed extends ArchiveObject {
  readonly kind: ObjectKind;
  /** The segment or snapshot that is unusable without it. */
  readonly owner: string;
  readonly isLive: boolean;
  /** Monotonic times of the last read and of the last refresh. */
  readMs: number;
  refreshedMs: number;
}

export class ArchiveAudit {
  readonly #options: AuditOptions;
  #needed = new Map<string, Needed>();
  /** The names of a snapshot's parts, by the name and modification time of its manifest. */
  #parts = new Map<string, readonly string[]>();
  /** Negative after an object that exceeded the rest of its round. */
  #budgetBytes = 0;
  /** The markers written so far. The session and an audit may find the same object at once. */
  readonly #markers = new Set<string>();
  #markings = 0;
  #isLiveNext = false;
  #findings = 0;

  constructor(options: AuditOptions) {
    this.#options = options;
  }

  /** The number of objects found gone or damaged so far. */
  get findings(): number {
    return this.#findings;
  }

  /** An object older than this is written again, before a lifecycle rule of the object store expires it. */
  get refreshAfterMs(): number {
    const { snapshotEveryMs, keepMs = Number.POSITIVE_INFINITY } = this.#options;
    return snapshotEveryMs + Math.min(keepMs / 2, DAY_MS);
  }

  /** Runs one round, and returns the archive without the objects that it found damaged. */
  async run(signal: AbortSignal): Promise<ListedArchive> {
    const { target } = this.#options;
    const markings = this.#markings;
    const archive = await readArchive(target);
    this.#reportGone(archive);
    await this.#findNeeded(archive);
    await this.#reread(archive, signal);
    return this.#markings === markings ? archive : readArchive(target);
  }

  /** Excludes objects that retention has deleted from the search for those that are gone. */
  forget(names: readonly string[]): void {
    for (const name of names) this.#needed.delete(name);
  }

  report(problem: string): void {
    this.#findings++;
    this.#options.onDamage(problem);
  }

  /** Reports a segment or snapshot, and excludes it from the archive's coverage. */
  async markDamaged({ objects }: ListedArchive, name: string, problem: string): Promise<void> {
    const object = objects.find((candidate) => candidate.name === name);
    const marker = damageMarkerName(object ?? { name, modifiedMs: 0 });
    if (object !== undefined) await this.#options.target.put(marker, Buffer.from(`${problem}\n`));
    for (const needed of this.#needed.values()) if (needed.owner === name) this.#needed.delete(needed.name);
    if (!this.#markers.has(marker)) this.report(problem);
    this.#markers.add(marker);
    this.#markings++;
  }

  #reportGone({ objects }: ListedArchive): void {
    const { ports, keepMs = Number.POSITIVE_INFINITY } = this.#options;
    const listed = new Set(objects.map(({ name }) => name));
    const gone = [...this.#needed.values()].filter(
      ({ name, kind, isLive, modifiedMs }) =>
        kind !== KIND_PART && !listed.has(name) && (isLive || ports.clock.wallMs() - modifiedMs < keepMs),
    );
    this.forget(gone.map(({ name }) => name));
    if (gone.length > 0)
      this.report(`${gone[0]!.name} is missing${gone.length > 1 ? `, and ${gone.length - 1} more` : ''}`);
  }

  async #findNeeded(archive: ListedArchive): Promise<void> {
    const objects = [...archive.objects, ...(await Array.fromAsync(this.#options.target.list(PARTS)))];
    const listed = new Map(objects.map((object) => [object.name, object]));
    const needed = new Map<string, Needed>();
    const add = (name: string, kind: ObjectKind, owner: string, isLive: boolean): void => {
      const never = Number.NEGATIVE_INFINITY;
      const [object, before] = [listed.get(name)!, this.#needed.get(name)];
      // An object that has changed is read first.
      const isSame = before?.sizeBytes === object.sizeBytes && before.modifiedMs === object.modifiedMs;
      const times = { readMs: isSame ? before.readMs : never, refreshedMs: before?.refreshedMs ?? never };
      needed.set(name, { ...object, kind, owner, isLive, ...times });
    };
    const known = new Map<string, readonly string[]>();
    const { stretches } = archive.coverage;
    for (const range of stretches) {
      const live = range === stretches.at(-1) ? range.snapshots.at(-1) : undefined;
      for (const snapshot of range.snapshots) {
        const owner = snapshotName(snapshot);
        const version = `${owner} ${listed.get(owner)!.modifiedMs}`;
        const parts = this.#parts.get(version) ?? (await this.#readParts(archive, snapshot));
        if (parts === undefined) continue;
        const missing = parts.find((name) => !listed.has(name));
        if (missing !== undefined) {
          await this.markDamaged(archive, owner, `${missing} is missing`);
          continue;
        }
        known.set(version, parts);
        for (const name of parts) add(name, KIND_PART, owner, snapshot === live);
        add(owner, KIND_SNAPSHOT, owner, snapshot === live);
      }
      for (const segment of range.segments) {
        const name = segmentName(segment);
        add(name, KIND_LOG, name, live !== undefined && segment.last > live.index);
      }
    }
    this.#needed = needed;
    this.#parts = known;
  }

  /** Returns undefined after marking the snapshot as damaged. */
  async #readParts(archive: ListedArchive, snapshot: ArchivedSnapshot): Promise<string[] | undefined> {
    const { target, seal } = this.#options;
    try {
      return (await new ArchiveReader(target, seal.key).parts(snapshot)).parts.map(({ name }) => name);
    } catch (error) {
      if (!isDamage(error)) throw error;
      await this.markDamaged(archive, snapshotName(snapshot), error.message);
      return undefined;
    }
  }

  async #reread(archive: ListedArchive, signal: AbortSignal): Promise<void> {
    const { clock } = this.#options.ports;
    const all = [...this.#needed.values()].sort((one, other) => Math.sign(one.readMs - other.readMs) || 0);
    const live = all.filter(({ isLive }) => isLive);
    const others = all.filter(({ isLive }) => !isLive);
    // The monotonic clock limits the rate if this machine's wall clock is ahead of the object store's.
    const isExpiring = ({ modifiedMs, refreshedMs }: Needed): boolean =>
      Math.min(clock.wallMs() - modifiedMs, clock.monotonicMs() - refreshedMs) > this.refreshAfterMs;
    for (const object of live.filter(isExpiring))
      if (!signal.aborted) await this.#read(archive, object, true);
    const { rereadBytesPerDay: perDay } = this.#options;
    const roundBytes = perDay === undefined ? ROUND_BYTES : (perDay * AUDIT_INTERVAL_MS) / DAY_MS;
    this.#budgetBytes = Math.min(0, this.#budgetBytes) + roundBytes;
    for (let count = 0; count < ROUND_OBJECTS && this.#budgetBytes > 0 && !signal.aborted; count++) {
      this.#isLiveNext = !this.#isLiveNext;
      const object = this.#isLiveNext ? (live.shift() ?? others.shift()) : (others.shift() ?? live.shift());
      if (object === undefined) return;
      this.#budgetBytes -= object.sizeBytes;
      await this.#read(archive, object, false);
    }
  }

  async #read(archive: ListedArchive, object: Needed, isRefresh: boolean): Promise<void> {
    const { target, seal, ports } = this.#options;
    const { name, kind, owner } = object;
    if (!this.#needed.has(name)) return;
    object.readMs = ports.clock.monotonicMs();
    try {
      const bytes = await target.get(name);
      // The next listing finds an object that is gone.
      if (bytes === undefined) return;
      await openObject(name, kind, bytes, seal.key);
      if (!isRefresh) return;
      await target.put(name, bytes);
      object.refreshedMs = object.readMs;
    } catch (error) {
      if (!isDamage(error)) throw error;
      await this.markDamaged(archive, owner, error.message);
    }
  }
}
