/**
 * Rebuilds the store at a point in time from a snapshot and the log entries after it.
 *
 * Invariants:
 * - Memory use is bounded by the memtables and a few entries.
 * - The whole snapshot file is verified before any of it is installed. The temporary copy is deleted once
 *   read.
 */
import type { Entry } from '../../raft/types.ts';
import { openPortable, saveSnapshot } from '../../storage/snapshot/portable_file.ts';
import type { ParentHistory } from '../directory/lineage_record.ts';
import { OfflineStore, type OfflineStoreOptions } from './offline_store.ts';
import { type ReplayProgress, type ReplayTarget, replayUntil } from './replay.ts';

const EMPTY_CONFIGURATION = { voters: [], votersOutgoing: [], learners: [], members: [], lastId: 0 };

export interface PointInTimeSource {
  /** A snapshot file, with or without a trailer (storage/snapshot/portable_file.ts). */
  readonly snapshot: { readonly sizeBytes: number; readonly chunks: AsyncIterable<Uint8Array> };
  /** The log entries after the snapshot, in order, at least up to `moment`. */
  readonly entries: AsyncIterable<readonly Entry[]>;
  readonly moment: ReplayTarget;
  /** The highest revision that the source knows of, in any history. */
  readonly knownRevision?: number;
  /** The history that the source holds. */
  readonly parent?: ParentHistory;
  readonly onProgress?: ((progress: ReplayProgress) => void) | undefined;
}

/**
 * Builds the store in the directory `path`, which must not exist yet. A temporary copy of the snapshot is
 * saved next to it. The caller must close the store.
 * @throws KvError as `replayUntil`; CORRUPT, NO_SPACE
 */
export async function openAtPointInTime(
  options: Omit<OfflineStoreOptions, 'configuration'>,
  { snapshot, entries, moment, onProgress }: PointInTimeSource,
): Promise<OfflineStore> {
  const { disk, path } = options;
  const store = await OfflineStore.open({ ...options, configuration: EMPTY_CONFIGURATION });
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
