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
import { KvError } from '../../errors.ts';
import type { Clock } from '../../ports.ts';
import { LEASES, leaseName, parseLeaseTerm } from './archive_format.ts';
import type { ArchiveTarget } from './archive_target.ts';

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
  /** Bytes of log that are fetched but not yet archived. */
  waitingBytes: nonNegativeInt,
  /** Why archiving is stalled, or empty if it is not. */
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
});

export type ArchiveProgress = Readonly<z.infer<typeof progressSchema>>;
export type ArchiveStatus = Readonly<z.infer<typeof leaseSchema>>;

/**
 * Returns the status that the latest lease holder last wrote, or undefined if no archiver has ever run here.
 * @throws KvError CORRUPT
 */
export async function readArchiveStatus(target: ArchiveTarget): Promise<ArchiveStatus | undefined> {
  const terms = await leaseTerms(target);
  for (const term of terms.reverse()) {
    const bytes = await target.get(leaseName(term));
    if (bytes !== undefined) return parseLease(term, bytes);
  }
  return undefined;
}

async function leaseTerms(target: ArchiveTarget): Promise<number[]> {
  const terms: number[] = [];
  for await (const { name } of target.list(LEASES)) {
    const term = parseLeaseTerm(name);
    if (term !== undefined) terms.push(term);
  }
  return terms.sort((one, other) => one - other);
}

function parseLease(term: number, bytes: Uint8Array): ArchiveStatus {
  try {
    return leaseSchema.parse(JSON.parse(Buffer.from(bytes).toString()));
  } catch (cause) {
    throw new KvError('CORRUPT', `${leaseName(term)} is damaged; delete it`, { cause });
  }
}

export interface ArchiveLeaseOptions {
  readonly target: ArchiveTarget;
  readonly clock: Clock;
  readonly id: string;
  readonly holder: string;
  readonly ttlMs: number;
}

export class ArchiveLease {
  readonly #options: ArchiveLeaseOptions;
  /** The other holder's lease as last read, and when this content was first seen. */
  #observedLease: { readonly text: string; readonly sinceMs: number } | undefined;
  #term = 0;

  constructor(options: ArchiveLeaseOptions) {
    this.#options = options;
  }

  /** This archiver's lease term, or 0 while it does not hold the lease. */
  get term(): number {
    return this.#term;
  }

  /**
   * Acquires the lease if it is free and returns undefined. Otherwise returns the holder's status. The caller
   * must poll, because a dead holder is detected only across repeated calls.
   */
  async tryAcquire(): Promise<ArchiveStatus | undefined> {
    const { target, clock, ttlMs } = this.#options;
    const newest = await readArchiveStatus(target);
    if (newest !== undefined && !newest.released) {
      const text = JSON.stringify(newest);
      const nowMs = clock.monotonicMs();
      if (this.#observedLease?.text !== text) this.#observedLease = { text, sinceMs: nowMs };
      if (nowMs - this.#observedLease.sinceMs < Math.max(ttlMs, newest.ttlMs)) return newest;
    }
    const term = (newest?.term ?? 0) + 1;
    const acquired = await target.putIfAbsent(leaseName(term), this.#encode(term, false, newest?.progress));
    // Another archiver won the race. The next call examines its lease.
    if (!acquired) {
      const other = newest ?? (await readArchiveStatus(target));
      if (other !== undefined) return other;
      throw new KvError('UNAVAILABLE', 'the lease of the archive is changing hands');
    }
    this.#term = term;
    this.#observedLease = undefined;
    return undefined;
  }

  /**
   * Renews the lease and publishes the progress. Returns false if another archiver has taken over.
   * REQUIRES: the lease is held.
   */
  async renew(progress: ArchiveProgress | undefined): Promise<boolean> {
    const { target } = this.#options;
    const terms = await leaseTerms(target);
    if ((terms.at(-1) ?? 0) > this.#term) {
      this.#term = 0;
      return false;
    }
    await target.put(leaseName(this.#term), this.#encode(this.#term, false, progress));
    for (const term of terms) if (term + RETAINED_TERMS <= this.#term) await target.delete(leaseName(term));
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
    const lease: ArchiveStatus = { term, id, holder, ttlMs, renewedMs: clock.wallMs(), released, progress };
    return Buffer.from(`${JSON.stringify(lease)}\n`);
  }
}
