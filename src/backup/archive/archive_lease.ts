/**
 * The lease of an archive: who writes to it, and how far that one has come.
 *
 * Each holder creates an object for the next term, `leases/TERM.json`, on the condition that nobody else has, and renews it by writing it again. It is taken from a holder whose object has not changed
 * for `ttlMs`, as measured by the clock of whoever takes it: the clocks of two machines are never compared.
 *
 * Invariant: at most one holder has the highest term. A holder that was cut off finds a higher term when it renews; what it wrote meanwhile carries its own term in its name and replaces nothing.
 */
import * as z from 'zod';
import { KvError } from '../../errors.ts';
import type { Clock } from '../../ports.ts';
import { LEASES, leaseName, parseLeaseTerm } from './archive_format.ts';
import type { ArchiveTarget } from './archive_target.ts';

/** Objects of former holders that are kept. */
const KEPT_TERMS = 3;

const whole = z.number().int().min(0).max(Number.MAX_SAFE_INTEGER);
const progressSchema = z.object({
  /** The generation that is being written. */
  generation: z.string(),
  /** What is archived: the last entry, and the store's revision after it as far as known. */
  index: whole,
  revision: whole,
  /** The last entry that the cluster is known to have. */
  clusterIndex: whole,
  /** By the store's clock: the archive had everything that was written until then. */
  confirmedMs: whole,
  /** Bytes of the log that wait to be archived. */
  waitingBytes: whole,
  /** Why it does not get on; empty: it does. */
  problem: z.string(),
});
const leaseSchema = z.object({
  term: whole,
  /** Differs for each run of the program. */
  id: z.string(),
  /** HOST:PID, for people. */
  holder: z.string(),
  ttlMs: whole,
  /** By the holder's clock, for people. */
  renewedMs: whole,
  /** The holder has ended in good order. */
  released: z.boolean(),
  progress: progressSchema.optional(),
});

export type ArchiveProgress = Readonly<z.infer<typeof progressSchema>>;
export type ArchiveStatus = Readonly<z.infer<typeof leaseSchema>>;

/** What the newest holder of the lease has said last; undefined: nobody has ever archived here. @throws KvError CORRUPT */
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
  /** What was seen of another holder, and since when it has not changed. */
  #seen: { readonly text: string; readonly sinceMs: number } | undefined;
  /** 0: not held. */
  #term = 0;

  constructor(options: ArchiveLeaseOptions) {
    this.#options = options;
  }

  /** Of this holder; 0 while it does not hold the lease. */
  get term(): number {
    return this.#term;
  }

  /** Takes the lease if it is free; else gives who has it. To be called again and again: only so a dead holder is noticed. */
  async take(): Promise<ArchiveStatus | undefined> {
    const { target, clock, ttlMs } = this.#options;
    const newest = await readArchiveStatus(target);
    if (newest !== undefined && !newest.released) {
      const text = JSON.stringify(newest);
      const nowMs = clock.monotonicMs();
      if (this.#seen?.text !== text) this.#seen = { text, sinceMs: nowMs };
      if (nowMs - this.#seen.sinceMs < Math.max(ttlMs, newest.ttlMs)) return newest;
    }
    const term = (newest?.term ?? 0) + 1;
    const isTaken = await target.putIfAbsent(leaseName(term), this.#encode(term, false, newest?.progress));
    // Somebody was faster: that one is looked at next time.
    if (!isTaken) {
      const other = newest ?? (await readArchiveStatus(target));
      if (other !== undefined) return other;
      throw new KvError('UNAVAILABLE', 'the lease of the archive is changing hands');
    }
    this.#term = term;
    this.#seen = undefined;
    return undefined;
  }

  /** Says that the holder is alive, and how far it has come. False: somebody else has the lease now. REQUIRES: held. */
  async renew(progress: ArchiveProgress | undefined): Promise<boolean> {
    const { target } = this.#options;
    const terms = await leaseTerms(target);
    if ((terms.at(-1) ?? 0) > this.#term) {
      this.#term = 0;
      return false;
    }
    await target.put(leaseName(this.#term), this.#encode(this.#term, false, progress));
    for (const term of terms) if (term + KEPT_TERMS <= this.#term) await target.delete(leaseName(term));
    return true;
  }

  /** Lets the next one take it at once. */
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
