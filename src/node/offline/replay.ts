/**
 * From a state and the log entries after it to the state at a moment.
 *
 * Invariants: the result is what the store was at that moment, not a little before or after: a revision may lie in the middle of an entry, and then the rest of the entry is left out. A moment that the entries do not
 * reach is refused with what they do reach.
 */
import { KvError } from '../../errors.ts';
import { ENTRY_COMMAND, type Entry } from '../../raft/types.ts';
import { EntryReader } from '../../wire/commands/entry_codec.ts';
import type { OfflineStore } from './offline_store.ts';

/** One of them; none: after the last entry. */
export interface Moment {
  readonly revision?: number | undefined;
  /** After everything that was written up to then, by the store's clock. */
  readonly timeMs?: number | undefined;
}

/** Where a replay is. */
export interface ReplayProgress {
  readonly entries: number;
  readonly revision: number;
  readonly timeMs: number;
}

const ENTRIES_A_REPORT = 1_000;

/**
 * Applies entries until the store is at the moment; those that it has are passed over. For a time, the caller knows how far the entries reach: when they end before it, nothing was written in between.
 * @throws KvError FUTURE_REVISION, COMPACTED: the moment lies after the last entry, or before the state that the replay begins with; CORRUPT: entries are missing
 */
export async function replayUntil(
  store: OfflineStore,
  entries: AsyncIterable<readonly Entry[]>,
  { revision = Number.POSITIVE_INFINITY, timeMs = Number.POSITIVE_INFINITY }: Moment,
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
      if (++count % ENTRIES_A_REPORT === 0) report(count);
    }
  }
  report(count);
  if (revision !== Number.POSITIVE_INFINITY && store.revision < revision)
    throw new KvError(
      'FUTURE_REVISION',
      `revision ${revision} lies after the newest that is here, ${store.revision}`,
    );
}
