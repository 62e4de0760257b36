/** Makes a disk's log look like one of release 0.2.0, which reused the files of obsolete segments. */
import type { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { HEADER_BYTES } from '../../../src/storage/log/segments/format.ts';

export interface Recycling {
  /** The contents of removed segments, with blank headers. Each new segment starts as the first of them. */
  readonly kept: Uint8Array[];
  reused: number;
}

export function recycleSegments(disk: MemoryDisk): Recycling {
  const recycling: Recycling = { kept: [], reused: 0 };
  const [open, remove] = [disk.open.bind(disk), disk.remove.bind(disk)];
  disk.remove = async (path) => {
    if (path.endsWith('.log'))
      recycling.kept.push(Uint8Array.from(await disk.readFile(path)).fill(0, 0, HEADER_BYTES));
    await remove(path);
  };
  disk.open = async (path, mode) => {
    const file = await open(path, mode);
    const stale = mode === 'create' && path.endsWith('.log') ? recycling.kept.shift() : undefined;
    if (stale === undefined) return file;
    file.writeSync([stale], 0);
    await file.sync();
    recycling.reused++;
    return file;
  };
  return recycling;
}
