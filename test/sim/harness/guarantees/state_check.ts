/**
 * Checks reads, compares and counts against the state that the history implies at a revision. Shared by
 * revision_check.ts and read_level_check.ts.
 *
 * Where the history has gaps (event_history.ts), a missing key is accepted only if an unobserved delete or
 * expiry may have removed it.
 */
import type { EventHistory, KeyVersion } from '../events/event_history.ts';
import {
  type CompareStep,
  type EntrySeen,
  inRange,
  type Step,
  type Violation,
  type Violations,
} from '../events/observations.ts';

/** Checks reads against a history. Build one per history; lookups take logarithmic time. */
export class StateChecker {
  readonly history: EventHistory;
  private readonly sortedKeys: string[];

  constructor(history: EventHistory) {
    this.history = history;
    this.sortedKeys = [...history.byKey.keys()].sort();
  }

  /** Checks the result of reading one key at `revision`. */
  checkEntry(
    key: string,
    entry: EntrySeen | undefined,
    revision: number,
    found: Violations,
    details: Violation['details'],
  ): void {
    const version = this.history.versionAt(key, revision);
    if (entry === undefined) {
      if (version === undefined || version.type === 'delete' || this.mayBeGone(version, revision)) return;
      found.add(`${key} is missing at revision ${revision}: ${describeVersion(version)} was missed`, details);
      return;
    }
    if (entry.key !== key) {
      found.add(`a read of ${key} gave ${entry.key}`, details);
      return;
    }
    if (entry.modRevision > revision) {
      found.add(
        `${key} at revision ${revision} shows revision ${entry.modRevision}, from the future`,
        details,
      );
      return;
    }
    // The history includes this entry, so `version` is at least as new as the entry.
    if (version === undefined) return;
    if (version.revision > entry.modRevision) {
      found.add(
        `${key} at revision ${revision} shows revision ${entry.modRevision} ("${entry.value}"): ${describeVersion(version)} was missed`,
        details,
      );
    } else if (version.type === 'delete') {
      found.add(`${key} at revision ${revision} shows "${entry.value}", which was deleted`, details);
    } else if (version.value !== undefined && version.value !== entry.value) {
      found.add(
        `${key} at revision ${revision} shows "${entry.value}", expected "${version.value}"`,
        details,
      );
    }
  }

  /** Checks a whole scan: order, limit, entries, and that no key is left out. */
  checkScan(
    step: Extract<Step, { type: 'scan' }>,
    entries: readonly EntrySeen[],
    revision: number,
    found: Violations,
    details: Violation['details'],
  ): void {
    const shown = new Map<string, EntrySeen>();
    let before: string | undefined;
    for (const entry of entries) {
      const { key } = entry;
      if (!inRange(key, step.start, step.end)) found.add(`a scan shows ${key}, out of its range`, details);
      if (before !== undefined && (step.reverse ? key >= before : key <= before)) {
        found.add(`a scan shows ${key} after ${before}`, details);
      }
      before = key;
      shown.set(key, entry);
      this.checkEntry(key, entry, revision, found, details);
    }
    if (step.limit > 0 && entries.length > step.limit) {
      found.add(`a scan with limit ${step.limit} shows ${entries.length} keys`, details);
    }
    const cutoffKey = step.limit > 0 && entries.length === step.limit ? before : undefined;
    for (const key of this.keysIn(step.start, step.end)) {
      if (shown.has(key)) continue;
      if (cutoffKey !== undefined && (step.reverse ? key < cutoffKey : key > cutoffKey)) continue;
      this.checkEntry(key, undefined, revision, found, details);
    }
  }

  /** Returns whether a key exists at a revision, or undefined if the history cannot determine that. */
  isLive(key: string, revision: number): boolean | undefined {
    const version = this.history.versionAt(key, revision);
    const since = version === undefined ? 1 : version.revision + 1;
    if (version?.type === 'put' && !this.mayBeGone(version, revision)) return true;
    return this.history.covers(Math.max(2, since), revision) ? false : undefined;
  }

  /** Counts the keys in a range at a revision. Returns undefined if the history has gaps. */
  countLiveKeys(start: string, end: string, revision: number): number | undefined {
    if (!this.history.covers(2, revision)) return undefined;
    let count = 0;
    for (const key of this.keysIn(start, end)) if (this.isLive(key, revision) === true) count++;
    return count;
  }

  /** Evaluates a compare at a revision. Returns undefined if the history cannot determine the result. */
  evaluateCompare(compare: CompareStep, revision: number): boolean | undefined {
    const live = this.isLive(compare.key, revision);
    if (live === undefined) return undefined;
    if ('exists' in compare) return live === compare.exists;
    const version = live ? this.history.versionAt(compare.key, revision) : undefined;
    if (version !== undefined && !this.history.covers(version.revision + 1, revision)) return undefined;
    if ('modRevision' in compare) return (version?.revision ?? 0) === compare.modRevision;
    if ('version' in compare) {
      if (version === undefined) return compare.version === 0;
      return version.version === 0 ? undefined : version.version === compare.version;
    }
    if (version === undefined) return false;
    return version.value === undefined ? undefined : version.value === compare.value;
  }

  /** Whether an unobserved delete or expiry may have removed `version` by `revision`. */
  private mayBeGone(version: KeyVersion, revision: number): boolean {
    if (this.history.covers(version.revision + 1, revision)) return false;
    if (version.expiresAtMs !== 0) return true;
    const { history } = this;
    const { key } = version;
    return history.maybeDeleted(key) || history.maybeExpiring(key) || history.maybeLeased(key);
  }

  /** Yields the keys of a range that have ever existed. */
  *keysIn(start: string, end: string): Iterable<string> {
    const keys = this.sortedKeys;
    let low = 0;
    let high = keys.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (keys[middle]! < start) low = middle + 1;
      else high = middle;
    }
    for (; low < keys.length && keys[low]! < end; low++) yield keys[low]!;
  }
}

/** Checks that each key version's `version` and `createRevision` follow from the previous version. */
export function checkVersionNumbers(history: EventHistory, found: Violations): void {
  for (const [key, versions] of history.byKey) {
    for (let at = 0; at < versions.length; at++) {
      const version = versions[at]!;
      if (version.type === 'delete' || version.version === 0) continue;
      const previous = versions[at - 1];
      if (!history.covers(previous === undefined ? 2 : previous.revision, version.revision)) continue;
      const isCreate = previous === undefined || previous.type === 'delete';
      if (!isCreate && previous.version === 0) continue;
      const number = isCreate ? 1 : previous.version + 1;
      const created = isCreate ? version.revision : previous.createRevision;
      if (version.version !== number || version.createRevision !== created) {
        found.add(`${key} at revision ${version.revision} has a wrong version or create revision`, {
          key,
          revision: version.revision,
          version: version.version,
          expectedVersion: number,
          createRevision: version.createRevision,
          expectedCreateRevision: created,
        });
      }
    }
  }
}

function describeVersion(version: KeyVersion): string {
  return `the ${version.type} of revision ${version.revision} (reported by ${version.source})`;
}
