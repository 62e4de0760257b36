/**
 * Keeps automatic compaction away from the revisions of a store's open scans.
 *
 * A node pins a scan's revision for 30 seconds after each page (pinned_revisions.ts). A consumer that takes a
 * second for each entry needs far longer for a page. So the store renews the pin, by reading one key at the
 * oldest revision that a scan holds. That protects all later revisions too, and works with every release.
 *
 * Invariants:
 * - A store sends at most one renewal at a time, however many scans are open.
 * - A hold ends after `MAX_IDLE_MS` without use, so an abandoned iterator cannot retain history forever.
 * - The timer does not keep the process alive.
 */
import { KvError } from '../foundation/errors.ts';
import type { TimerHandle, Timers } from '../foundation/ports.ts';
import type { KeyRange } from '../foundation/record.ts';
import type { ScanPageRequest } from '../wire/messages/messages.ts';
import type { Channel } from './types/channel.ts';

export const RENEW_MS = 10_000;
const MAX_IDLE_MS = 10 * 60_000;

interface HeldScan extends KeyRange {
  readonly revision: number;
  readonly reverse: boolean;
}

/** Returns the smallest read that pins a scan's revision. */
export function renewalOf(scan: HeldScan): ScanPageRequest {
  return { ...scan, level: 'sequential', minRevision: scan.revision, keysOnly: true, limit: 1, maxBytes: 1 };
}

/** One scan's claim on its revision. It refers to no record, so that an abandoned scan frees them. */
export class ScanHold {
  scan: HeldScan | undefined;
  idleMs = 0;
  readonly #holds: () => ScanHolds;

  constructor(holds: () => ScanHolds) {
    this.#holds = holds;
  }

  /** Call whenever the consumer takes an entry. */
  use(): void {
    this.idleMs = 0;
  }

  /**
   * Call for each page that is not the last.
   * REQUIRES: the range has at least two keys at `revision`. A node pins only a page that others follow.
   */
  keep({ start, end, reverse }: Omit<HeldScan, 'revision'>, revision: number): void {
    this.scan = { start, end, reverse, revision };
    this.idleMs = 0;
    this.#holds().add(this);
  }

  end(): void {
    if (this.scan !== undefined) this.#holds().delete(this);
  }
}

export class ScanHolds {
  readonly #channel: Pick<Channel, 'scan'>;
  readonly #timers: Timers;
  readonly #holds = new Set<ScanHold>();
  #timer: TimerHandle | undefined;
  #isRenewing = false;

  constructor(channel: Pick<Channel, 'scan'>, timers: Timers) {
    this.#channel = channel;
    this.#timers = timers;
  }

  add(hold: ScanHold): void {
    this.#holds.add(hold);
    if (this.#timer !== undefined) return;
    this.#timer = this.#timers.every(RENEW_MS, () => this.#renew());
    this.#timer.unref?.();
  }

  delete(hold: ScanHold): void {
    this.#holds.delete(hold);
    if (this.#holds.size === 0) this.clear();
  }

  clear(): void {
    this.#holds.clear();
    this.#timer?.cancel();
    this.#timer = undefined;
  }

  async #renew(): Promise<void> {
    for (const hold of this.#holds) {
      hold.idleMs += RENEW_MS;
      if (hold.idleMs > MAX_IDLE_MS) this.delete(hold);
    }
    if (this.#isRenewing) return;
    this.#isRenewing = true;
    try {
      for (let hold = this.#oldest(); hold !== undefined; hold = this.#oldest()) {
        const error = await this.#pin(hold.scan!);
        // The next round tries again after a passing error. The scan meets a lasting one at its next page.
        if (error === undefined || error.retryable) return;
        const { compactRevision = 0 } = error.details;
        for (const one of this.#holds)
          if (one === hold || one.scan!.revision < Number(compactRevision)) this.delete(one);
      }
    } finally {
      this.#isRenewing = false;
    }
  }

  #oldest(): ScanHold | undefined {
    let oldest: ScanHold | undefined;
    for (const hold of this.#holds)
      if (oldest === undefined || hold.scan!.revision < oldest.scan!.revision) oldest = hold;
    return oldest;
  }

  /** Returns the error, if the renewal fails. */
  async #pin(scan: HeldScan): Promise<KvError | undefined> {
    try {
      await this.#channel.scan(renewalOf(scan), { timeoutMs: RENEW_MS / 2 });
      return undefined;
    } catch (cause) {
      return cause instanceof KvError ? cause : new KvError('INTERNAL', 'failed to renew a scan', { cause });
    }
  }
}
