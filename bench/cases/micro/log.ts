/** Appends to the log: single entries of 1 KiB without fsync, and batches of 256 KiB with it. */
import { join } from 'node:path';
import { setImmediate } from 'node:timers/promises';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import { ENTRY_COMMAND } from '../../../src/raft/types.ts';
import { NodeDisk } from '../../../src/storage/disk/node_disk.ts';
import { SegmentedLog } from '../../../src/storage/log/segmented_log.ts';
import type { BenchOptions, Emit } from '../../harness/result.ts';
import { timingOf } from './timing.ts';

const MIB = 1024 * 1024;
const CASES = [
  { name: 'log append os', durability: 'os', entryBytes: 1024, count: 256 },
  { name: 'log append fsync 256', durability: 'fsync', entryBytes: 256 * 1024, count: 1 },
] as const;

export async function measureLog(emit: Emit, { directory, seconds }: BenchOptions): Promise<void> {
  for (const { name, durability, entryBytes, count } of CASES) {
    const log = await SegmentedLog.open({
      disk: new NodeDisk(),
      path: join(directory, `log-${durability}`),
      durability,
      relaxedFlushMs: 50,
      segmentSizeBytes: 64 * MIB,
      preallocateBytes: 8 * MIB,
      cacheBytes: 32 * MIB,
      ports: realPorts(),
    });
    const data = new Uint8Array(entryBytes).fill(7);
    let index = 0;
    const run = async (): Promise<void> => {
      for (let i = 0; i < count; i++) {
        const done = log.append(undefined, [{ index: ++index, term: 1, kind: ENTRY_COMMAND, data }], true);
        if (done !== undefined) await done;
      }
      // The log's background work needs turns of the event loop.
      await setImmediate();
      if (log.sizeBytes() > 256 * MIB) await log.cut(index);
    };
    const timing = await timingOf({ count, run }, seconds).finally(() => log.close());
    emit({ peer: 'kvorum', case: name, ...timing, note: `${entryBytes / 1024} KiB an append` });
  }
}
