/**
 * The archive lease, which selects the single writer and records its progress.
 *
 * An archiver acquires the lease by creating `leases/TERM.json` for the next term with a conditional write,
 * and renews it by rewriting that object. Another archiver takes over once the object has not changed for
 * `ttlMs` on its own clock. Clocks of different machines are never compared.
 *
 * Invariant: at most one holder has the highest term. A partitioned holder sees the higher term when it
 * renews. Objects that it wrote meanwhile carry its old term in their names, so they overwrite nothing.
 */
import * as z from 'zod';
import { KvError } from '../../foundation/errors.ts';
import type { Clock } from '../../foundation/ports.ts';
import { LEASES, leaseName, parseLeaseTerm } from './archive_format.ts';
import { type ArchiveTarget, deleteIfAllowed, encodeChecked, readChecked } from './archive_target.ts';

/** How many of the most recent lease objects are retained. */
const RETAINED_TERMS = 3;

const nonNegativeInt = z.number().int().min(0).max(Number.MAX_SAFE_INTEGER);
const progressSchema = z.object({
  /** The generation that is being written. */
  generation: z.string(),
  /** The last archived log index, and the latest known revision at that index. */
  index: nonNegativeInt,
  revision: nonNegativeInt,
  /** The last entry that the cluster is known to have. */
  clusterIndex: nonNegativeInt,
  /** The archive contains all writes up to this time on the store's clock. */
  confirmedMs: nonNegativeInt,
  /** The index of the newest snapshot, and the number of gaps. An archive of release 0.2.0 has neither. */
  snapshotIndex: nonNegativeInt.optional(),
  gaps: nonNegativeInt.optional(),
  /** Bytes of log that are fetched but not yet archived. */
  waitingBytes: nonNegativeInt,
  /** Why archiving is stuck, or empty if it is not. */
  problem: z.string(),
});
const leaseSchema = z.object({
  term: nonNegativeInt,
  /** Unique to each run of the archiver. */
  id: z.string(),
  /** HOST:PID, for display only. */
  holder: z.string(),
  ttlMs: nonNegativeInt,
  /** The time of the last renewal on the holder's clock, for status reports. */
  renewedMs: nonNegativeInt,
  /** True if the holder shut down cleanly. */
  released: z.boolean(),
  progress: progressSchema.optional(),
  /** The last object that an archiver found gone or damaged, and when, on its clock. */
  damage: z.object({ problem: z.string(), atMs: nonNegativeInt }).optional(),
});

export type ArchiveProgress = Readonly<z.infer<typeof progressSchema>>;
export type ArchiveStatus = Readonly<z.infer<typeof leaseSchema>> & {
  /** True if the lease is unreadable. It then counts as held, and the progress is that of an earlier term. */
  readonly isDamaged?: boolean;
};

/** Returns the status that the latest lease holder last wrote, or undefined if there is no lease. */
export async function readArchiveStatus(target: ArchiveTarget): Promise<ArchiveStatus | undefined> {
  let damaged: ArchiveStatus | undefined;
  for (const term of (await leaseTerms(target)).reverse()) {
    const lease = await readChecked(target, leaseName(term), leaseSchema);
    if (lease === 'missing') continue;
    if (lease !== 'damaged' && lease.term === term)
      return damaged ? { ...damaged, progress: lease.progress } : lease;
    damaged ??= { term, id: '', holder: 'unknown', ttlMs: 0, renewedMs: 0, released: false, isDamaged: true };
  }
  return damaged;
}

async function leaseTerms(target: ArchiveTarget): Promise<number[]> {
  const terms: number[] = [];
  for await (const { name } of target.list(LEASES)) {
    const term = parseLeaseTerm(name);
    if (term !== undefined) terms.push(term);
  }
  return terms.sort((one, other) => one - other);
}

interface ArchiveLeaseOptions {
  readonly target: ArchiveTarget;
  readonly clock: Clock;
  readonly id: string;
  readonly holder: string;
  readonly ttlMs: number;
  readonly endedIdPrefix?: string | undefined;
  readonly onDamage: (problem: string) => void;
}

export class ArchiveLease {
  readonly #options: ArchiveLeaseOptions;
  /** The other holder's lease as last read, and when this content was first seen. */
  #observedLease: { readonly text: string; readonly sinceMs: number } | undefined;
  #term = 0;
  /** Applies until the lease is first acquired: a later holder with this prefix runs on a cloned disk. */
  #endedIdPrefix: string | undefined;
  /** Kept until there is newer progress, because it proves how far the archive once reached. */
  #progress: ArchiveProgress | undefined;
  #damage: ArchiveStatus['damage'];

  constructor(options: ArchiveLeaseOptions) {
    this.#options = options;
    this.#endedIdPrefix = options.endedIdPrefix;
  }

  /** This archiver's lease term, or 0 while it does not hold the lease. */
  get term(): number {
    return this.#term;
  }

  /** Publishes a finding with the next renewal. */
  noteDamage(problem: string): void {
    this.#damage = { problem, atMs: this.#options.clock.wallMs() };
  }

  /**
   * Acquires the lease if it is free and returns undefined. Otherwise returns the holder's status. The caller
   * must poll, because a dead holder is detected only across repeated calls.
   * @param isConditional If false, another archiver may acquire the same term. `renew` finds that out.
   */
  async tryAcquire(isConditional: boolean): Promise<ArchiveStatus | undefined> {
    const { target, clock, ttlMs } = this.#options;
    const newest = await readArchiveStatus(target);
    const hasEnded = this.#endedIdPrefix !== undefined && newest?.id.startsWith(this.#endedIdPrefix);
    if (newest !== undefined && !newest.released && !hasEnded) {
      const text = JSON.stringify(newest);
      const nowMs = clock.monotonicMs();
      if (this.#observedLease?.text !== text) this.#observedLease = { text, sinceMs: nowMs };
      if (nowMs - this.#observedLease.sinceMs < Math.max(ttlMs, newest.ttlMs)) return newest;
    }
    const term = (newest?.term ?? 0) + 1;
    this.#progress = undefined;
    this.#damage = newest?.damage ?? this.#damage;
    const bytes = this.#encode(term, false, newest?.progress);
    if (!isConditional) await target.put(leaseName(term), bytes);
    else if (!(await target.putIfAbsent(leaseName(term), bytes))) {
      // Another archiver won the race. The next call examines its lease.
      const other = newest ?? (await readArchiveStatus(target));
      if (other !== undefined) return other;
      throw new KvError('UNAVAILABLE', "another archiver is acquiring the archive's lease");
    }
    if (newest?.isDamaged === true) this.#options.onDamage(`${leaseName(newest.term)} is damaged`);
    this.#term = term;
    this.#endedIdPrefix = undefined;
    this.#observedLease = undefined;
    return undefined;
  }

  /**
   * Renews the lease and publishes the progress. Returns false if another archiver has taken over.
   * REQUIRES: the lease is held.
   */
  async renew(progress: ArchiveProgress | undefined): Promise<boolean> {
    const { target, id, onDamage } = this.#options;
    const held = this.#term;
    const terms = await leaseTerms(target);
    const own = await readChecked(target, leaseName(held), leaseSchema);
    // After the object was deleted, another archiver may have acquired the same term.
    if ((terms.at(-1) ?? 0) > held || (typeof own !== 'string' && own.id !== id)) this.#term = 0;
    if (this.#term !== held) return false;
    if (typeof own === 'string') onDamage(`${leaseName(held)} is ${own}`);
    await target.put(leaseName(held), this.#encode(held, false, progress));
    for (const term of terms)
      if (
        term + RETAINED_TERMS <= this.#term &&
        (await deleteIfAllowed(target, leaseName(term))) !== undefined
      )
        break;
    return true;
  }

  /** Releases the lease, so that the next archiver need not wait for it to expire. */
  async release(progress: ArchiveProgress | undefined): Promise<void> {
    const term = this.#term;
    if (term === 0) return;
    this.#term = 0;
    await this.#options.target.put(leaseName(term), this.#encode(term, true, progress));
  }

  #encode(term: number, released: boolean, progress: ArchiveProgress | undefined): Uint8Array {
    const { id, holder, ttlMs, clock } = this.#options;
    this.#progress = progress ?? this.#progress;
    const lease: ArchiveStatus = { term, id, holder, ttlMs, renewedMs: clock.wallMs(), released };
    return encodeChecked({ ...lease, progress: this.#progress, damage: this.#damage });
  }
}
