/**
 * Point-in-time restore: like restore.ts, but creates the data directory from the store at a given revision
 * or time (past_store.ts). The cluster gets a new id.
 */

import { foundRestored } from '../directory/founding.ts';
import { writeIdentity } from '../directory/identity.ts';
import { beginLog } from './begin_log.ts';
import { openPast, type Past } from './past_store.ts';
import { withRaisedRevision } from './raised_revision.ts';
import { makeDirectory, type NewDirectoryOptions, seedOf } from './restore.ts';

export interface RestoredPast {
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

/** @throws KvError as restoreDirectory and openPast */
export function restorePast(options: NewDirectoryOptions, past: Past): Promise<RestoredPast> {
  const { disk, ports, config, nodeId, members, bumpRevision } = options;
  return makeDirectory(options, async (building) => {
    const store = await openPast({ disk, path: `${building}/tree`, ports, config }, past);
    try {
      const { index, term, revision: pastRevision, timeMs: pastTimeMs } = store;
      const seed = seedOf(options, { index, term, revision: pastRevision });
      const identity = foundRestored(nodeId, members, config.storage.tree, seed);
      const begun = await store.finish(identity.configuration, term, (state) =>
        withRaisedRevision(state, bumpRevision),
      );
      await beginLog(
        { disk, path: `${building}/log`, ports, config: config.storage },
        begun.index,
        begun.term,
      );
      await writeIdentity(disk, building, identity);
      return { clusterId: identity.clusterId, revision: begun.revision, pastRevision, pastTimeMs };
    } finally {
      await store.close();
    }
  });
}
