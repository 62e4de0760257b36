/**
 * Point-in-time restore: like restore.ts, but creates the data directory from the store at a given revision
 * or time (past_store.ts). The cluster gets a new id.
 */

import { restoredIdentity } from '../directory/founding.ts';
import { writeIdentity } from '../directory/identity.ts';
import { beginLineage, parentAt } from '../directory/lineage_record.ts';
import { createLogAt } from './begin_log.ts';
import { buildDirectoryAtomically } from './new_directory.ts';
import { openAtPointInTime, type PointInTimeSource } from './past_store.ts';
import { bumpBeyond, withRaisedRevision } from './raised_revision.ts';
import { clusterIdSeed, type NewDirectoryOptions } from './restore.ts';

export interface PointInTimeRestoreResult {
  readonly clusterId: string;
  /** The revision of the restored store. Equals its compaction revision. */
  readonly revision: number;
  /**
   * The old store's revision at the restore point. All founding members of one cluster must restore to it.
   */
  readonly pastRevision: number;
  /** The timestamp of the last restored entry, by the old store's clock. */
  readonly pastTimeMs: number;
}

/** @throws KvError as restoreDirectory and openAtPointInTime */
export function restoreToPointInTime(
  options: NewDirectoryOptions,
  past: PointInTimeSource,
): Promise<PointInTimeRestoreResult> {
  const { disk, ports, config, nodeId, members } = options;
  return buildDirectoryAtomically(options, async (tempPath) => {
    const store = await openAtPointInTime({ disk, path: `${tempPath}/tree`, ports, config }, past);
    try {
      const { index, term, revision: pastRevision, timeMs: pastTimeMs } = store;
      const parent = parentAt(past.parent, { index, term, revision: pastRevision });
      const bumpRevision = bumpBeyond(past.knownRevision ?? 0, pastRevision, options.bumpRevision);
      const seed = clusterIdSeed({ ...options, bumpRevision }, parent);
      const identity = restoredIdentity(nodeId, members, config.storage.tree, seed);
      const start = await store.finish(identity.configuration, term, (state) =>
        withRaisedRevision(state, bumpRevision),
      );
      await createLogAt(
        { disk, path: `${tempPath}/log`, ports, config: config.storage },
        start.index,
        start.term,
      );
      await beginLineage(disk, tempPath, identity.clusterId, parent);
      await writeIdentity(disk, tempPath, identity);
      return { clusterId: identity.clusterId, revision: start.revision, pastRevision, pastTimeMs };
    } finally {
      await store.close();
    }
  });
}
