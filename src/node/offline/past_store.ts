/**
 * The store as it was at a moment, built from a snapshot and the log entries after it.
 *
 * Invariants: memory is bounded by the memtables and by a few entries; the snapshot's file is checked as a whole before anything is taken from it, and lies beside the tree only until it was read.
 */
import type { Entry } from '../../raft/types.ts';
import { saveSnapshot } from '../../storage/snapshot/save_snapshot.ts';
import { openPortable } from '../../storage/snapshot/trailer.ts';
import { OfflineStore, type OfflineStoreOptions } from './offline_store.ts';
import { type Moment, type ReplayProgress, replayUntil } from './replay.ts';

const NOBODY = { voters: [], votersOutgoing: [], learners: [], members: [], lastId: 0 };

export interface Past {
  /** A snapshot file, with or without a trailer (storage/snapshot/trailer.ts). */
  readonly snapshot: { readonly sizeBytes: number; readonly chunks: AsyncIterable<Uint8Array> };
  /** Those after the snapshot, in order, as far as the moment at least. */
  readonly entries: AsyncIterable<readonly Entry[]>;
  readonly moment: Moment;
  readonly onProgress?: ((progress: ReplayProgress) => void) | undefined;
}

/** `path`: a directory for the tree, which is missing; the snapshot lies beside it for a while. To be closed. @throws KvError as replayUntil; CORRUPT, NO_SPACE */
export async function openPast(
  options: Omit<OfflineStoreOptions, 'configuration'>,
  { snapshot, entries, moment, onProgress }: Past,
): Promise<OfflineStore> {
  const { disk, path } = options;
  const store = await OfflineStore.open({ ...options, configuration: NOBODY });
  try {
    const file = `${path}.snapshot`;
    const directory = path.slice(0, path.lastIndexOf('/'));
    await saveSnapshot(disk, { path: file, directory, ...snapshot });
    const reader = await openPortable(disk, file);
    try {
      await store.install(reader.applied, reader.records());
    } finally {
      await reader.close();
    }
    await disk.remove(file);
    await replayUntil(store, entries, moment, onProgress);
    return store;
  } catch (error) {
    await store.close();
    throw error;
  }
}
