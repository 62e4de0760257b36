/**
 * Reconstructs each lease's grant, keep-alives, keys and revocation or expiry from client observations.
 *
 * Checks:
 * - Timing (lease_check.ts): every acknowledged keep-alive restarts the TTL. Nothing else may, in particular
 *   not a leader change.
 * - Keys: when a lease ends, all its attached keys are deleted in one revision.
 * - Finality: no put or keep-alive succeeds on a lease that has ended.
 *
 * Invariant: a lease's end is inferred only from the deletion of an attached key that no client delete can
 * explain, including deletes with an unknown outcome.
 */
import type { EventHistory, KeyVersion } from '../events/event_history.ts';
import {
  inRange,
  type OperationRecord,
  type Step,
  takenSteps,
  type Violation,
  Violations,
  type WatcherRecord,
} from '../events/observations.ts';
import { RevisionTimeBounds } from '../events/revision_time_bounds.ts';
import type { Disturbance, TtlPeriod } from './lease_check.ts';

/** The allowed error in a node's estimate of store time, because clock updates may be delayed in transit. */
const TTL_QUERY_TOLERANCE_MS = 500;

interface AttachedKey {
  readonly key: string;
  readonly version: KeyVersion;
  readonly next: KeyVersion | undefined;
}

interface Lease {
  readonly id: string;
  readonly ttlMs: number;
  readonly grant: OperationRecord;
  /** Keep-alives that took effect or may have. */
  readonly renewals: OperationRecord[];
  readonly revokes: OperationRecord[];
  readonly attached: AttachedKey[];
  /** Acknowledged puts of keys with this lease. */
  readonly puts: OperationRecord[];
  /** Successful queries for the remaining TTL. */
  readonly ttlQueries: OperationRecord[];
  /** Operations that reported that the lease does not exist. */
  readonly missed: OperationRecord[];
  /** The invocation times of linearizable reads that returned one of the lease's keys. */
  readonly seenMs: number[];
}

export class LeaseHistory {
  readonly #leases = new Map<string, Lease>();
  readonly #history: EventHistory;
  readonly #timeBounds: RevisionTimeBounds;
  /** Delete steps of operations with an unknown outcome. */
  readonly #deletes: Step[] = [];

  constructor(
    operations: readonly OperationRecord[],
    watchers: readonly WatcherRecord[],
    history: EventHistory,
  ) {
    this.#history = history;
    this.#timeBounds = new RevisionTimeBounds(operations, watchers);
    for (const operation of operations) this.#addGrant(operation);
    for (const operation of operations) {
      this.#addUse(operation);
      for (const step of [...operation.steps, ...operation.elseSteps]) {
        const deletes = step.type === 'delete' || step.type === 'deleteRange';
        if (deletes && operation.outcome === 'info') this.#deletes.push(step);
      }
    }
    for (const [key, versions] of history.byKey) {
      for (let at = 0; at < versions.length; at++) {
        const version = versions[at]!;
        this.#leaseOf(version.value)?.attached.push({ key, version, next: versions[at + 1] });
      }
    }
    for (const operation of operations) this.#addSeen(operation);
  }

  get count(): number {
    return this.#leases.size;
  }

  /**
   * Checks each lease against its keys and responses.
   * @param clocksCorrect True if all node clocks were always correct.
   * @param pauses The periods in which a node's process was paused.
   */
  violations(clocksCorrect: boolean, pauses: readonly Disturbance[] = []): readonly Violation[] {
    const found = new Violations('lease');
    for (const lease of this.#leases.values()) {
      this.#checkEnd(lease, found);
      if (clocksCorrect) for (const query of lease.ttlQueries) checkRemainingTtl(lease, query, pauses, found);
    }
    return found.list;
  }

  /** Returns the leases' TTL periods for lease_check.ts. */
  ttlPeriods(): readonly TtlPeriod[] {
    const ttlPeriods: TtlPeriod[] = [];
    for (const lease of this.#leases.values()) {
      const end = this.#expiredMs(lease);
      if (end !== undefined) ttlPeriods.push(finalTtlPeriod(lease, end));
      ttlPeriods.push(...observedTtlPeriods(lease));
    }
    return ttlPeriods;
  }

  #addGrant(operation: OperationRecord): void {
    const [result] = operation.results;
    if (operation.kind !== 'leaseGrant' || operation.outcome !== 'ok' || result?.type !== 'lease') return;
    this.#leases.set(result.lease, {
      id: result.lease,
      ttlMs: result.ttlMs,
      grant: operation,
      renewals: [],
      revokes: [],
      attached: [],
      puts: [],
      ttlQueries: [],
      missed: [],
      seenMs: [],
    });
  }

  #addUse(operation: OperationRecord): void {
    const { kind, outcome, errorCode, results } = operation;
    const [step] = operation.steps;
    if (step?.type === 'keepAlive' || step?.type === 'revoke' || step?.type === 'look') {
      const lease = this.#leases.get(step.lease);
      if (lease === undefined) return;
      const [result] = results;
      const gone =
        (result?.type === 'lease' && result.ttlMs === 0) ||
        (result?.type === 'look' && result.remainingMs < 0);
      if (kind === 'leaseLook' && outcome === 'ok' && !gone) lease.ttlQueries.push(operation);
      if (kind === 'leaseLook' && !gone) return;
      if (gone || errorCode === 'LEASE_NOT_FOUND') lease.missed.push(operation);
      else if (kind === 'leaseRevoke') lease.revokes.push(operation);
      // UNAVAILABLE may still have renewed the lease. Keep-alives are idempotent, so a node that fails while
      // forwarding one does not report whether it arrived.
      else if (outcome !== 'fail' || errorCode === 'UNAVAILABLE') lease.renewals.push(operation);
      return;
    }
    if (outcome === 'ok') {
      for (const taken of takenSteps(operation))
        if (taken.type === 'put' && taken.lease !== undefined)
          this.#leases.get(taken.lease)?.puts.push(operation);
    } else if (errorCode === 'LEASE_NOT_FOUND') {
      const leaseIds = new Set(
        operation.steps.flatMap((one) => (one.type === 'put' ? [one.lease ?? ''] : [])),
      );
      // If the operation names several leases, it is unknown which one was missing.
      leaseIds.delete('');
      if (leaseIds.size === 1) this.#leases.get([...leaseIds][0]!)?.missed.push(operation);
    }
  }

  #leaseOf(value: string | undefined): Lease | undefined {
    return this.#leases.get(this.#history.leaseOf(value) ?? '');
  }

  #addSeen(operation: OperationRecord): void {
    const { outcome, level, atRevision, invokedMs, kind } = operation;
    if (outcome !== 'ok' || level !== 'linearizable' || atRevision !== 0) return;
    if (kind !== 'get' && kind !== 'scan') return;
    for (const result of operation.results) {
      const entries = result.type === 'get' ? [result.entry] : result.type === 'scan' ? result.entries : [];
      for (const entry of entries)
        if (entry !== undefined) this.#leaseOf(entry.value)?.seenMs.push(invokedMs);
    }
  }

  /** Infers the revision at which a lease ended from the deletion of its keys. */
  #endRevision(lease: Lease): number | undefined {
    for (const { key, version, next } of lease.attached) {
      if (next === undefined || next.type !== 'delete' || this.#history.writers.has(next.revision)) continue;
      if (!this.#history.covers(version.revision, next.revision)) continue;
      if (this.#deletes.some((step) => deletesKey(step, key))) continue;
      return next.revision;
    }
    return undefined;
  }

  /**
   * Returns when a lease was first known to have expired. Returns undefined if no expiry was observed or the
   * lease may have been revoked.
   */
  #expiredMs(lease: Lease): number | undefined {
    const revision = this.#endRevision(lease);
    const times = lease.missed.map(({ settledMs }) => settledMs);
    if (revision !== undefined) times.push(this.#timeBounds.notAfter(revision));
    const endMs = Math.min(...times);
    if (endMs === Number.POSITIVE_INFINITY) return undefined;
    return lease.revokes.some(({ invokedMs }) => invokedMs <= endMs) ? undefined : endMs;
  }

  #checkEnd(lease: Lease, found: Violations): void {
    const { id } = lease;
    const revision = this.#endRevision(lease);
    if (revision !== undefined) {
      for (const { key, version, next } of lease.attached) {
        if (version.revision >= revision)
          found.add(`${key} was attached to lease ${id} at revision ${version.revision}, after its end`, {
            lease: id,
            endedAt: revision,
          });
        else if (
          (next === undefined || next.revision > revision) &&
          this.#history.covers(version.revision, revision)
        )
          found.add(`lease ${id} ended at revision ${revision}, and its key ${key} stayed`, {
            lease: id,
            key,
            attachedAt: version.revision,
            goneAt: next?.revision ?? 0,
          });
      }
    }
    const endedMs = this.#endedMs(lease, revision);
    for (const operation of [...lease.puts, ...lease.renewals]) {
      if (operation.outcome !== 'ok' || operation.invokedMs <= endedMs) continue;
      found.add(`${operation.kind} ${operation.id} found lease ${id}, which had ended before`, {
        lease: id,
        endedMs,
        invokedMs: operation.invokedMs,
      });
    }
  }

  /** Returns the time by which a lease had certainly ended, or Infinity if no end is known. */
  #endedMs(lease: Lease, revision: number | undefined): number {
    const endReports = [...lease.missed, ...lease.revokes.filter(({ outcome }) => outcome === 'ok')];
    const times = endReports.map(({ settledMs }) => settledMs);
    return Math.min(
      ...times,
      revision === undefined ? Number.POSITIVE_INFINITY : this.#timeBounds.notAfter(revision),
    );
  }
}

/**
 * Checks a reported remaining TTL, given that the TTL restarted between the last acknowledged keep-alive's
 * invocation and its response. This catches a reset or shortened TTL immediately, rather than at expiry.
 */
function checkRemainingTtl(
  { id, ttlMs, grant, renewals }: Lease,
  query: OperationRecord,
  pauses: readonly Disturbance[],
  found: Violations,
): void {
  const [result] = query.results;
  if (result?.type !== 'look') return;
  const { remainingMs } = result;
  const { invokedMs, settledMs } = query;
  let beganFromMs = grant.invokedMs;
  let beganToMs = grant.settledMs;
  for (const renewal of renewals) {
    if (renewal.invokedMs > settledMs) continue;
    beganToMs = Math.max(beganToMs, renewal.outcome === 'ok' ? renewal.settledMs : Number.POSITIVE_INFINITY);
    if (renewal.outcome === 'ok' && renewal.settledMs <= invokedMs)
      beganFromMs = Math.max(beganFromMs, renewal.invokedMs);
  }
  const minMs = ttlMs - (settledMs - beganFromMs) - TTL_QUERY_TOLERANCE_MS;
  // A node reads the leader's time late by as long as it was paused. If it is elected before it gets a fresh
  // one, store time loses that much (store_clock.ts).
  const lostMs = pauses
    .filter(({ toMs }) => toMs >= beganFromMs && toMs <= settledMs)
    .reduce((sum, { fromMs, toMs }) => sum + toMs - fromMs, 0);
  // An overdue lease reports 0 until it is removed.
  const maxMs = Math.max(0, ttlMs - Math.max(0, invokedMs - beganToMs - lostMs) + TTL_QUERY_TOLERANCE_MS);
  if (remainingMs >= minMs && remainingMs <= maxMs) return;
  found.add(
    `lease ${id} reports ${Math.round(remainingMs)} ms left of ${ttlMs} ms, expected ${Math.round(minMs)} to ${Math.round(maxMs)}`,
    { lease: id, operation: query.id, invokedMs, settledMs },
  );
}

/**
 * Returns an expired lease's final TTL period, which starts no earlier than the invocation of any
 * acknowledged keep-alive.
 */
function finalTtlPeriod({ id, ttlMs, grant, renewals }: Lease, seenExpiredMs: number): TtlPeriod {
  let beganFromMs = grant.invokedMs;
  let beganToMs = grant.settledMs;
  for (const { outcome, invokedMs, settledMs } of renewals) {
    if (outcome !== 'ok') beganToMs = Number.POSITIVE_INFINITY;
    else {
      beganFromMs = Math.max(beganFromMs, invokedMs);
      beganToMs = Math.max(beganToMs, settledMs);
    }
  }
  return {
    name: `lease ${id}`,
    ttlMs,
    beganFromMs,
    beganToMs,
    expiresAtMs: undefined,
    seenExpiredMs,
    seenAliveMs: undefined,
  };
}

/**
 * Returns a TTL period for each time the lease was seen alive. Each starts no later than the response to the
 * preceding keep-alive.
 */
function observedTtlPeriods({ id, ttlMs, grant, renewals, puts, seenMs }: Lease): TtlPeriod[] {
  const alive = [...seenMs];
  for (const operation of [...puts, ...renewals])
    if (operation.outcome === 'ok') alive.push(operation.invokedMs);
  return alive.map((seenAliveMs) => {
    let beganToMs = grant.settledMs;
    for (const { outcome, invokedMs, settledMs } of renewals) {
      if (invokedMs > seenAliveMs) continue;
      // This keep-alive is itself the observation. It proves that the lease was alive before it was renewed.
      if (invokedMs === seenAliveMs && outcome === 'ok') continue;
      beganToMs = Math.max(beganToMs, outcome === 'ok' ? settledMs : Number.POSITIVE_INFINITY);
    }
    return {
      name: `lease ${id}`,
      ttlMs,
      beganFromMs: grant.invokedMs,
      beganToMs,
      expiresAtMs: undefined,
      seenExpiredMs: undefined,
      seenAliveMs,
    };
  });
}

function deletesKey(step: Step, key: string): boolean {
  if (step.type === 'delete') return step.key === key;
  return step.type === 'deleteRange' && inRange(key, step.start, step.end);
}
