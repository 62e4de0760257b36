/**
 * Replays log entries on top of a state, up to a target revision or time.
 *
 * Invariants:
 * - The result is exactly the store at the target. If the target revision falls inside an entry, the rest of
 *   that entry is skipped.
 * - A target outside the available entries is rejected with an error that names the nearest reachable point.
 */
import { KvError } from '../../foundation/errors.ts';
import { ENTRY_COMMAND, type Entry } from '../../raft/types.ts';
import { EntryReader } from '../../wire/commands/entry_codec.ts';
import type { OfflineStore } from './offline_store.ts';

/** The replay target. Set at most one field. With neither, the replay runs through the last entry. */
export interface ReplayTarget {
  readonly revision?: number | undefined;
  /** Include all writes up to this time, measured by the store clock. */
  readonly timeMs?: number | undefined;
}

export interface ReplayProgress {
  readonly entries: number;
  readonly revision: number;
  readonly timeMs: number;
}

const ENTRIES_PER_REPORT = 1_000;

/**
 * Applies entries until the store reaches the target, skipping those already applied. For a time target, the
 * caller must ensure that the entries cover it: if they end earlier, the replay assumes no writes in between.
 * @throws KvError FUTURE_REVISION (target after the last entry), COMPACTED (target before the initial state),
 * CORRUPT (missing entries)
 */
export async function replayUntil(
  store: OfflineStore,
  entries: AsyncIterable<readonly Entry[]>,
  { revision = Number.POSITIVE_INFINITY, timeMs = Number.POSITIVE_INFINITY }: ReplayTarget,
  onProgress: (progress: ReplayProgress) => void = () => undefined,
): Promise<void> {
  if (store.revision > revision)
    throw new KvError(
      'COMPACTED',
      `revision ${revision} lies before the oldest that is here, ${store.revision}`,
    );
  if (store.timeMs > timeMs)
    throw new KvError(
      'COMPACTED',
      `${new Date(timeMs).toISOString()} lies before the oldest moment that is here, ${new Date(store.timeMs).toISOString()}`,
    );
  const report = (count: number): void =>
    onProgress({ entries: count, revision: store.revision, timeMs: store.timeMs });
  let count = 0;
  pages: for await (const page of entries) {
    for (const entry of page) {
      if (store.revision >= revision) break pages;
      if (entry.index <= store.index) continue;
      if (entry.kind === ENTRY_COMMAND && new EntryReader(entry.data).timeMs > timeMs) break pages;
      await store.apply(entry, revision);
      if (++count % ENTRIES_PER_REPORT === 0) report(count);
    }
  }
  report(count);
  if (revision !== Number.POSITIVE_INFINITY && store.revision < revision)
    throw new KvError(
      'FUTURE_REVISION',
      `revision ${revision} lies after the newest that is here, ${store.revision}`,
    );
}
