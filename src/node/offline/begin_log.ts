/** Creates the Raft log for a new cluster that starts from existing state. */

import type { Ports } from '../../foundation/ports.ts';
import type { StorageConfig } from '../../foundation/settings/config.ts';
import type { Disk } from '../../storage/disk/disk.ts';
import { SegmentedLog } from '../../storage/log/segmented_log.ts';

export interface NewLogOptions {
  readonly disk: Disk;
  /** The log's directory. */
  readonly path: string;
  readonly ports: Ports;
  readonly config: StorageConfig;
}

/** Creates an empty log that continues after the entry at `index` and `term`. */
export async function createLogAt(options: NewLogOptions, index: number, term: number): Promise<void> {
  const { disk, path, ports, config } = options;
  const { relaxedFlushMs, segmentSizeBytes, preallocateBytes, logCacheBytes: cacheBytes } = config;
  const durability = 'fsync';
  const log = await SegmentedLog.open({
    disk,
    path,
    durability,
    relaxedFlushMs,
    segmentSizeBytes,
    preallocateBytes,
    cacheBytes,
    ports,
  });
  try {
    await log.reset(index, term);
    // Persist the term, so that the node never participates in an earlier one.
    await log.append({ term, vote: 0, commit: index }, [], true);
  } finally {
    await log.close();
  }
}
