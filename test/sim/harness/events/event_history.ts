/**
 * Reconstructs a store's history by revision from all observations: acknowledged writes, watch events, reads,
 * and optionally the dump of a settled node.
 *
 * Values are unique, so all sources must agree on each (revision, key). A disagreement is a violation. The
 * history may be incomplete: it lacks writes with an unknown outcome whose value was never observed. `covers`
 * reports which revisions are fully known from the dump or from a watcher of all keys.
 *
 * Invariants:
 * - A key's versions are sorted by revision, with at most one per revision.
 * - Construction takes linear time apart from sorting.
 */
import {
  type EntrySeen,
  type EventSeen,
  inRange,
  isWrite,
  type OperationRecord,
  takenSteps,
  type Violation,
  Violations,
  type WatcherRecord,
} from './observations.ts';

export interface KeyVersion {
  readonly revision: number;
  readonly key: string;
  type: 'put' | 'delete';
  /** Undefined while this version is known only from a touch. */
  value: string | undefined;
  /** 0 if no source reported it. */
  createRevision: number;
  version: number;
  /** Undefined if no source reported it, and 0 if the key never expires. */
  expiresAtMs: number | undefined;
  /** The first source that reported this version. */
  readonly source: string;
}

interface HistorySources {
  readonly operations: readonly OperationRecord[];
  readonly watchers: readonly WatcherRecord[];
  /** All events of a settled node from revision `fromRevision` up to and including `toRevision`. */
  readonly settled?:
    | { readonly fromRevision: number; readonly toRevision: number; readonly events: readonly EventSeen[] }
    | undefined;
}

export class EventHistory {
  readonly byKey = new Map<string, KeyVersion[]>();
  readonly byRevision = new Map<number, KeyVersion[]>();
  /** Maps each revision to the acknowledged write that created it. */
  readonly writers = new Map<number, OperationRecord>();
  /** Maps each value to the operation that tried to put it, whatever the outcome. */
  readonly operationByValue = new Map<string, OperationRecord>();
  /** The fully known revision ranges, disjoint and in ascending order. */
  readonly coverage: { from: number; to: number }[] = [];
  readonly violations: readonly Violation[];
  /** The largest revision that any source mentions. */
  lastRevision = 0;
  private readonly byRevisionAndKey = new Map<string, KeyVersion>();
  private readonly maybeDeletedKeys = new Set<string>();
  private readonly maybeExpiringKeys = new Set<string>();
  private readonly leases = new Map<string, string>();
  private readonly leasedKeys = new Set<string>();
  private readonly maybeTouchedKeys = new Set<string>();
  private readonly maybeDeletedRanges: { start: string; end: string }[] = [];
  private readonly collector = new Violations('history');

  constructor(sources: HistorySources) {
    for (const operation of sources.operations) this.addOperation(operation);
    for (const watcher of sources.watchers) this.addWatcher(watcher);
    const { settled } = sources;
    if (settled !== undefined) {
      for (const event of settled.events) this.addEvent(event, 'settled node');
      this.cover(settled.fromRevision, settled.toRevision);
    }
    this.mergeCoverage();
    for (const versions of this.byKey.values()) {
      versions.sort((a, b) => a.revision - b.revision);
    }
    this.violations = this.collector.list;
  }

  /** Returns the key's latest known version at or before `revision`, or undefined if there is none. */
  versionAt(key: string, revision: number): KeyVersion | undefined {
    const versions = this.byKey.get(key);
    if (versions === undefined) return undefined;
    const next = firstAbove(versions, revision);
    return next === 0 ? undefined : versions[next - 1];
  }

  /** Returns whether all writes in the revisions [from, to] are known. */
  covers(from: number, to: number): boolean {
    if (from > to) return true;
    return this.coverage.some((part) => part.from <= from && to <= part.to);
  }

  /** Returns whether a touch with an unknown outcome may have rewritten the key. */
  maybeTouched(key: string): boolean {
    return this.maybeTouchedKeys.has(key);
  }

  /** Returns the lease attached by the put that wrote `value`. */
  leaseOf(value: string | undefined): string | undefined {
    return value === undefined ? undefined : this.leases.get(value);
  }

  /** Returns whether the key may have been attached to a lease, whose end would delete it. */
  maybeLeased(key: string): boolean {
    return this.leasedKeys.has(key);
  }

  /** Whether an operation of unknown outcome may have given the key a time to live. */
  maybeExpiring(key: string): boolean {
    return this.maybeExpiringKeys.has(key);
  }

  /** Whether an operation of unknown outcome may have removed the key. */
  maybeDeleted(key: string): boolean {
    return (
      this.maybeDeletedKeys.has(key) ||
      this.maybeDeletedRanges.some(({ start, end }) => inRange(key, start, end))
    );
  }

  private addOperation(operation: OperationRecord): void {
    if (operation.revision > this.lastRevision) this.lastRevision = operation.revision;
    if (isWrite(operation)) this.addRequestedSteps(operation);
    if (operation.outcome !== 'ok') return;
    const { revision } = operation;
    const source = `operation ${operation.id} of ${operation.client}`;
    const steps = takenSteps(operation);
    let writes = false;
    for (let at = 0; at < steps.length; at++) {
      const step = steps[at]!;
      const result = operation.results[at];
      if (step.type === 'put') {
        writes = true;
        const expiresAtMs = step.ttlMs === 0 ? 0 : undefined;
        this.note({ revision, key: step.key, type: 'put', value: step.value, expiresAtMs, source });
      } else if (step.type === 'delete' && result?.type === 'delete' && result.deleted > 0) {
        writes = true;
        this.note({ revision, key: step.key, type: 'delete', value: '', expiresAtMs: 0, source });
      } else if (step.type === 'deleteRange' && result?.type === 'delete' && result.deleted > 0) {
        writes = true;
      } else if (step.type === 'touch' && result?.type === 'touch' && result.found) {
        writes = true;
        const expiresAtMs = step.ttlMs === 0 ? 0 : undefined;
        this.note({ revision, key: step.key, type: 'put', value: undefined, expiresAtMs, source });
      }
      if (result?.type === 'get' && result.entry !== undefined) this.addEntry(result.entry, source);
      if (result?.type === 'scan') for (const entry of result.entries) this.addEntry(entry, source);
    }
    if (!writes) return;
    const other = this.writers.get(revision);
    if (other === undefined) this.writers.set(revision, operation);
    else {
      this.collector.add(`two writes were acknowledged with revision ${revision}`, {
        revision,
        first: other.id,
        second: operation.id,
      });
    }
  }

  private addRequestedSteps(operation: OperationRecord): void {
    const unknown = operation.outcome === 'info';
    for (const steps of [operation.steps, operation.elseSteps]) {
      for (const step of steps) {
        if (step.type === 'put') {
          this.operationByValue.set(step.value, operation);
          if (step.lease !== undefined) {
            this.leases.set(step.value, step.lease);
            this.leasedKeys.add(step.key);
          }
        }
        if (step.type === 'touch' && unknown) this.maybeTouchedKeys.add(step.key);
        if (step.type === 'delete' && unknown) this.maybeDeletedKeys.add(step.key);
        const expires = (step.type === 'put' || step.type === 'touch') && step.ttlMs > 0;
        if (expires && unknown) this.maybeExpiringKeys.add(step.key);
        // Include acknowledged range deletes too, because they report only a count and not the keys.
        if (step.type === 'deleteRange' && operation.outcome !== 'fail') this.maybeDeletedRanges.push(step);
      }
    }
  }

  private addEntry(entry: EntrySeen, source: string): void {
    const { key, value, createRevision, modRevision: revision, version, expiresAtMs } = entry;
    this.note({ revision, key, type: 'put', value, createRevision, version, expiresAtMs, source });
  }

  private addEvent(event: EventSeen, source: string): void {
    const { revision, key, type, value, createRevision, version } = event;
    const expiresAtMs = type === 'delete' ? 0 : undefined;
    this.note({ revision, key, type, value, createRevision, version, expiresAtMs, source });
  }

  private addWatcher(watcher: WatcherRecord): void {
    for (const batch of watcher.batches) {
      if (batch.revision > this.lastRevision) this.lastRevision = batch.revision;
      for (const event of batch.events) this.addEvent(event, `watcher ${watcher.name}`);
    }
    if (watcher.start !== '' || watcher.end !== undefined || watcher.filters !== undefined) return;
    const first = firstCovered(watcher);
    const last = lastCovered(watcher);
    if (last >= first) this.cover(first, last);
  }

  private cover(from: number, to: number): void {
    this.coverage.push({ from, to });
    if (to > this.lastRevision) this.lastRevision = to;
  }

  private mergeCoverage(): void {
    const parts = this.coverage.sort((a, b) => a.from - b.from);
    let lastMerged = 0;
    for (let at = 1; at < parts.length; at++) {
      const part = parts[at]!;
      const before = parts[lastMerged]!;
      if (part.from <= before.to + 1) before.to = Math.max(before.to, part.to);
      else parts[++lastMerged] = part;
    }
    if (parts.length > 0) parts.length = lastMerged + 1;
  }

  private note(observed: {
    revision: number;
    key: string;
    type: 'put' | 'delete';
    value: string | undefined;
    createRevision?: number;
    version?: number;
    expiresAtMs: number | undefined;
    source: string;
  }): void {
    const { revision, key } = observed;
    let atRevision = this.byRevision.get(revision);
    if (atRevision === undefined) {
      atRevision = [];
      this.byRevision.set(revision, atRevision);
      if (revision > this.lastRevision) this.lastRevision = revision;
    }
    const id = `${revision} ${key}`;
    const known = this.byRevisionAndKey.get(id);
    if (known !== undefined) {
      this.mergeObservation(known, observed);
      return;
    }
    const version: KeyVersion = { createRevision: 0, version: 0, ...observed };
    atRevision.push(version);
    this.byRevisionAndKey.set(id, version);
    const versions = this.byKey.get(key);
    if (versions === undefined) this.byKey.set(key, [version]);
    else versions.push(version);
  }

  private mergeObservation(known: KeyVersion, observed: Parameters<EventHistory['note']>[0]): void {
    const { createRevision = 0, version = 0 } = observed;
    const differs =
      known.type !== observed.type ||
      (known.value !== undefined && observed.value !== undefined && known.value !== observed.value) ||
      (known.createRevision !== 0 && createRevision !== 0 && known.createRevision !== createRevision) ||
      (known.version !== 0 && version !== 0 && known.version !== version);
    if (differs) {
      this.collector.add(`conflicting observations of key ${known.key} at revision ${known.revision}`, {
        revision: known.revision,
        key: known.key,
        [known.source]: describeVersion(known),
        [observed.source]: describeVersion(observed),
      });
    }
    known.value ??= observed.value;
    if (known.createRevision === 0) known.createRevision = createRevision;
    if (known.version === 0) known.version = version;
    known.expiresAtMs ??= observed.expiresAtMs;
  }
}

/**
 * Returns the first revision from which a watcher must have received every event, or Infinity if that is not
 * yet known.
 */
export function firstCovered(watcher: WatcherRecord): number {
  if (watcher.fromRevision > 0) return watcher.fromRevision;
  const first = watcher.batches[0];
  if (first === undefined) return Number.POSITIVE_INFINITY;
  // Earlier revisions may predate the watch. Coverage starts at the first batch's first event, or after that
  // batch if it is empty.
  return Math.max(watcher.seenRevision + 1, first.events[0]?.revision ?? first.revision + 1);
}

/**
 * Returns the last revision for which a watcher received every event. A partly consumed batch does not count.
 */
export function lastCovered(watcher: WatcherRecord): number {
  const { batches, ended } = watcher;
  const last = batches.length - 1;
  if (last < 0) return 0;
  const { size, events } = batches[last]!;
  const isPartial = ended?.how === 'cancelled' && (size === undefined || events.length < size);
  if (!isPartial) return batches[last]!.revision;
  return last === 0 ? 0 : batches[last - 1]!.revision;
}

/** Returns the index of the first version after `revision`. */
function firstAbove(versions: readonly KeyVersion[], revision: number): number {
  let low = 0;
  let high = versions.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (versions[middle]!.revision <= revision) low = middle + 1;
    else high = middle;
  }
  return low;
}

function describeVersion(version: {
  type: string;
  value: string | undefined;
  version?: number;
  createRevision?: number;
}): string {
  return `${version.type} ${version.value ?? '?'} version ${version.version ?? 0} created at ${version.createRevision ?? 0}`;
}
