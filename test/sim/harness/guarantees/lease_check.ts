/**
 * Checks that keys with a TTL and leases never expire early, and expire within their TTL plus two election
 * timeouts.
 *
 * Both are modelled as TTL periods. A period starts at a grant or renewal, and ends at the next renewal or at
 * expiry. Store time passes between leaders on monotonic clocks and slews towards the wall clock by at most
 * `SLEW`, so a wrong wall clock must not expire anything early. Only a sole voter follows a forward jump.
 * The bounds are exact while all clocks are correct.
 *
 * Violations:
 * - Early: the period ended before even the fastest clock could have counted its TTL, starting from when a
 *   new leader last heard from a slow one. With wrong clocks, this is skipped if a node started meanwhile,
 *   because that node may have initialized store time from its wall clock.
 * - Late: a linearizable read saw it alive after it was overdue for `graceMs` without faults. With wrong
 *   clocks, the whole period must be free of faults.
 *
 * `keyTtlPeriods` extracts the keys' periods from a history. `checkStoreTime` needs no clocks: it derives
 * store time from expiry times and checks that it is monotonic.
 */
import { SLEW, WINDOW_MS } from '../../../../src/node/replication/store_clock.ts';
import type { ClockBounds } from '../events/clock_bounds.ts';
import type { EventHistory, KeyVersion } from '../events/event_history.ts';
import {
  type OperationRecord,
  takenSteps,
  type Violation,
  Violations,
  type WatcherRecord,
} from '../events/observations.ts';
import { RevisionTimeBounds } from '../events/revision_time_bounds.ts';

export interface TtlPeriod {
  /** Identifies the key version or lease in messages. */
  readonly name: string;
  readonly ttlMs: number;
  /**
   * The earliest and latest true time at which the period can have started. The earliest is the grant's
   * invocation.
   */
  readonly beganFromMs: number;
  readonly beganToMs: number;
  /** The expiry in store time, if a read reported it. */
  readonly expiresAtMs: number | undefined;
  /**
   * The true time by which a client had observed the expiry, or undefined if none did. Renewals, revocations
   * and deletes do not count.
   */
  readonly seenExpiredMs: number | undefined;
  /** The invocation time of the last linearizable read that saw it alive, or undefined if there was none. */
  readonly seenAliveMs: number | undefined;
}

/** A node that is able to lead has learned the store time within this delay after starting. */
const CLOCK_SYNC_DELAY_MS = 1_000;

export interface Disturbance {
  readonly fromMs: number;
  readonly toMs: number;
}

interface LeaseCheckOptions {
  readonly clocks: ClockBounds;
  /** Two election timeouts plus the interval between the leader's expiry checks. */
  readonly graceMs: number;
  /** The intervals in which faults may have prevented the cluster from making progress. */
  readonly disturbances: readonly Disturbance[];
  /** True times at which nodes were started. */
  readonly starts?: readonly number[];
  /** Whether the cluster may have had only one voter. */
  readonly hadSoleVoter?: boolean | undefined;
  /** The allowance for rounding between two readings of one clock. */
  readonly toleranceMs?: number;
}

/** Returns the early and late expiries, up to `MAX_VIOLATIONS`. */
export function checkTtlPeriods(
  periods: readonly TtlPeriod[],
  options: LeaseCheckOptions,
): readonly Violation[] {
  const violations = new Violations('lease');
  const early = options.clocks.alwaysAccurate ? earlyByClocks : earlyByRates;
  const late = options.clocks.alwaysAccurate ? lateByClocks : lateByRates;
  for (const period of periods) {
    const { name, ttlMs, beganFromMs, beganToMs, seenExpiredMs, seenAliveMs } = period;
    const earlyMs = seenExpiredMs === undefined ? 0 : early(period, seenExpiredMs, options);
    if (earlyMs > 0) {
      const details = { ttlMs, beganFromMs, seenExpiredMs: seenExpiredMs ?? 0 };
      violations.add(`${name} expired ${Math.ceil(earlyMs)} ms early`, details);
    }
    if (seenAliveMs !== undefined && late(period, seenAliveMs, options)) {
      const details = { ttlMs, beganToMs, seenAliveMs };
      violations.add(`${name} outlived its TTL by more than ${options.graceMs} ms`, details);
    }
  }
  return violations.list;
}

/** Returns how many milliseconds early the expiry was, or 0 if it was not early. */
function earlyByClocks(period: TtlPeriod, seenExpiredMs: number, options: LeaseCheckOptions): number {
  const { clocks, toleranceMs = 1 } = options;
  const { ttlMs, beganFromMs, beganToMs } = period;
  // Store time lags after leaders were stopped, and may catch up during the TTL period.
  const caughtUpMs = (seenExpiredMs - beganFromMs) * SLEW;
  const dueMs =
    period.expiresAtMs ?? clocks.lowest(beganFromMs, Math.min(beganToMs, seenExpiredMs)) + ttlMs - caughtUpMs;
  const storeMs = clocks.highest(seenExpiredMs);
  return storeMs + toleranceMs < dueMs ? dueMs - storeMs : 0;
}

function earlyByRates(period: TtlPeriod, seenExpiredMs: number, options: LeaseCheckOptions): number {
  const { clocks, graceMs, starts = [], toleranceMs = 1 } = options;
  const { ttlMs, beganFromMs } = period;
  if (starts.some((atMs) => atMs >= beganFromMs - CLOCK_SYNC_DELAY_MS && atMs <= seenExpiredMs)) return 0;
  const { fastest, slowest } = clocks.rates;
  // A new leader extrapolates from the last store time it heard, so it can be ahead of the slow leader that
  // granted the TTL.
  const aheadMs = (1 - slowest / fastest) * (2 * WINDOW_MS + graceMs);
  const jumpedMs = options.hadSoleVoter
    ? clocks.jumpedMs(beganFromMs - CLOCK_SYNC_DELAY_MS, seenExpiredMs)
    : 0;
  const maxElapsedMs = (seenExpiredMs - beganFromMs) * fastest * (1 + SLEW) + aheadMs + jumpedMs;
  return maxElapsedMs + toleranceMs < ttlMs ? ttlMs - maxElapsedMs : 0;
}

/** Returns whether the key or lease was seen alive after it should have expired. */
function lateByClocks(period: TtlPeriod, seenAliveMs: number, options: LeaseCheckOptions): boolean {
  const { clocks, graceMs, toleranceMs = 1 } = options;
  const dueMs = period.expiresAtMs ?? clocks.highest(period.beganToMs) + period.ttlMs;
  const quietFromMs = seenAliveMs - graceMs;
  if (quietFromMs < period.beganToMs || clocks.lowest(quietFromMs, seenAliveMs) <= dueMs + toleranceMs)
    return false;
  return isUndisturbed(quietFromMs, seenAliveMs, options);
}

function lateByRates(period: TtlPeriod, seenAliveMs: number, options: LeaseCheckOptions): boolean {
  const { clocks, graceMs, toleranceMs = 1 } = options;
  const longestMs = period.ttlMs / (clocks.rates.slowest * (1 - SLEW)) + graceMs + toleranceMs;
  return seenAliveMs - period.beganToMs > longestMs && isUndisturbed(period.beganToMs, seenAliveMs, options);
}

function isUndisturbed(fromMs: number, toMs: number, { disturbances }: LeaseCheckOptions): boolean {
  return !disturbances.some((one) => one.fromMs <= toMs && one.toMs >= fromMs);
}

/** Extracts the observed TTL periods of keys from a history. */
export function keyTtlPeriods(
  operations: readonly OperationRecord[],
  watchers: readonly WatcherRecord[],
  history: EventHistory,
): readonly TtlPeriod[] {
  const timeBounds = new RevisionTimeBounds(operations, watchers);
  const alive = lastSeenAlive(operations);
  const periods: TtlPeriod[] = [];
  for (const [key, versions] of history.byKey) {
    for (let at = 0; at < versions.length; at++) {
      const version = versions[at]!;
      const grant = version.type === 'put' ? grantOf(version, history) : undefined;
      if (grant === undefined) continue;
      const next = versions[at + 1];
      const expired = next?.type === 'delete' && mustBeExpiry(next, version, history);
      periods.push({
        name: `${key} at revision ${version.revision}`,
        ttlMs: grant.ttlMs,
        beganFromMs: grant.invokedMs,
        beganToMs: Math.min(grant.settledMs, timeBounds.notAfter(version.revision)),
        expiresAtMs: version.expiresAtMs,
        seenExpiredMs: expired ? timeBounds.notAfter(next.revision) : undefined,
        seenAliveMs: alive.get(`${version.revision} ${key}`),
      });
    }
  }
  return periods;
}

/**
 * Uses the expiry times that reads reported to check that store time is monotonic and that no key expired
 * early. This check is exact and needs no grace period.
 */
export function checkStoreTime(history: EventHistory): readonly Violation[] {
  const violations = new Violations('lease');
  const marks: { revision: number; storeMs: number; key: string }[] = [];
  const ends: { revision: number; dueMs: number; key: string }[] = [];
  for (const [key, versions] of history.byKey) {
    for (let at = 0; at < versions.length; at++) {
      const version = versions[at]!;
      const { revision, expiresAtMs } = version;
      if (version.type !== 'put' || expiresAtMs === undefined || expiresAtMs === 0) continue;
      const grant = grantOf(version, history);
      if (grant !== undefined) marks.push({ revision, storeMs: expiresAtMs - grant.ttlMs, key });
      const next = versions[at + 1];
      const expired = next?.type === 'delete' && mustBeExpiry(next, version, history);
      if (expired) ends.push({ revision: next.revision, dueMs: expiresAtMs, key });
    }
  }
  marks.sort((a, b) => a.revision - b.revision);
  ends.sort((a, b) => a.revision - b.revision);
  for (let at = 1; at < marks.length; at++) {
    const before = marks[at - 1]!;
    const mark = marks[at]!;
    if (mark.revision > before.revision && mark.storeMs < before.storeMs) {
      violations.add(`the store's time went back from ${before.storeMs} to ${mark.storeMs}`, {
        fromRevision: before.revision,
        toRevision: mark.revision,
      });
    }
  }
  let next = 0;
  for (const { revision, dueMs, key } of ends) {
    while (next < marks.length && marks[next]!.revision <= revision) next++;
    const mark = marks[next];
    if (mark !== undefined && mark.storeMs < dueMs) {
      violations.add(`${key} expired at revision ${revision}, before the store's time reached its end`, {
        key,
        revision,
        dueMs,
        laterRevision: mark.revision,
        laterStoreMs: mark.storeMs,
      });
    }
  }
  return violations.list;
}

function mustBeExpiry(end: KeyVersion, version: KeyVersion, history: EventHistory): boolean {
  // It is certainly an expiry only if no delete with an unknown outcome targeted the key.
  return (
    !history.writers.has(end.revision) &&
    history.covers(version.revision, end.revision) &&
    !history.maybeDeleted(end.key)
  );
}

/** Returns a version's TTL and the times of the operation that set it. */
function grantOf(
  version: KeyVersion,
  history: EventHistory,
): { ttlMs: number; invokedMs: number; settledMs: number } | undefined {
  const writer = history.writers.get(version.revision);
  if (writer !== undefined) return grantIn(writer, version);
  // The writer's outcome is unknown. A touch rewrites the same value, so only the first version with this
  // value can be attributed to the put.
  if (version.value === undefined || history.maybeTouched(version.key)) return undefined;
  const putOperation = history.operationByValue.get(version.value);
  if (putOperation === undefined || putOperation.outcome === 'ok') return undefined;
  const first = history.byKey.get(version.key)?.find(({ value }) => value === version.value);
  return first === version ? grantIn(putOperation, version) : undefined;
}

function grantIn(
  operation: OperationRecord,
  version: KeyVersion,
): { ttlMs: number; invokedMs: number; settledMs: number } | undefined {
  const { invokedMs, outcome } = operation;
  const settledMs = outcome === 'ok' ? operation.settledMs : Number.POSITIVE_INFINITY;
  const branches = outcome === 'ok' ? [takenSteps(operation)] : [operation.steps, operation.elseSteps];
  for (const steps of branches) {
    for (const step of steps) {
      if (step.type !== 'put' && step.type !== 'touch') continue;
      if (step.key !== version.key || step.ttlMs === 0) continue;
      if (step.type === 'put' && step.value !== version.value) continue;
      return { ttlMs: step.ttlMs, invokedMs, settledMs };
    }
  }
  return undefined;
}

/** Maps "revision key" to the invocation time of the last linearizable read that returned that version. */
function lastSeenAlive(operations: readonly OperationRecord[]): Map<string, number> {
  const alive = new Map<string, number>();
  for (const operation of operations) {
    const { outcome, level, atRevision, invokedMs } = operation;
    if (outcome !== 'ok' || level !== 'linearizable' || atRevision !== 0) continue;
    for (const result of operation.results) {
      const entries = result.type === 'get' ? [result.entry] : result.type === 'scan' ? result.entries : [];
      for (const entry of entries) {
        if (entry === undefined) continue;
        const versionId = `${entry.modRevision} ${entry.key}`;
        alive.set(versionId, Math.max(alive.get(versionId) ?? 0, invokedMs));
      }
    }
  }
  return alive;
}
