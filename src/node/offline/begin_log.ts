/** The log of a cluster that begins with a state from elsewhere. */
import type { StorageConfig } from '../../config.ts';
import type { Ports } from '../../ports.ts';
import type { Disk } from '../../storage/disk/disk.ts';
import { SegmentedLog } from '../../storage/log/segmented_log.ts';

export interface NewLogOptions {
  readonly disk: Disk;
  /** The log's directory. */
  readonly path: string;
  readonly ports: Ports;
  readonly config: StorageConfig;
}

/** Makes an empty log that goes on after entry `index` of `term`. */
export async function beginLog(options: NewLogOptions, index: number, term: number): Promise<void> {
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
    // Nobody may take part in a term from before.
    await log.append({ term, vote: 0, commit: index }, [], true);
  } finally {
    await log.close();
  }
}
