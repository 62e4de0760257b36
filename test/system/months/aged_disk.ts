/**
 * A disk in memory that counts its files, and a data directory on it whose counters are about to outgrow 32
 * bits, as they are after years.
 */
import { open } from '../../../src/embedded/open.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import type { Config } from '../../../src/foundation/settings/config.ts';
import { restoreDirectory } from '../../../src/node/offline/restore.ts';
import type { Member } from '../../../src/raft/types.ts';
import type { DiskFile } from '../../../src/storage/disk/disk.ts';
import { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { openPortable } from '../../../src/storage/snapshot/portable_file.ts';
import { encodeSnapshot } from '../../../src/storage/snapshot/snapshot_writer.ts';

export const DATA_PATH = '/data';
export const TWO_32 = 2 ** 32;
/** The writes of a few weeks take the revision and the log index past 2^32. */
const WRITES_LEFT = 1_000;
const SNAPSHOT_PATH = '/snapshot';
const DIRECTORIES = ['log', 'tree', 'tables', 'snapshots'];

export class AgedDisk extends MemoryDisk {
  openFiles = 0;

  override async open(path: string, mode: 'read' | 'create' | 'open'): Promise<DiskFile> {
    const file = await super.open(path, mode);
    const close = file.close.bind(file);
    let isOpen = true;
    this.openFiles++;
    file.close = () => {
      if (isOpen) this.openFiles--;
      isOpen = false;
      return close();
    };
    return file;
  }

  async fileCount(path = DATA_PATH): Promise<number> {
    let count = 0;
    for (const name of await this.list(path))
      count += DIRECTORIES.includes(name) ? await this.fileCount(`${path}/${name}`) : 1;
    return count;
  }

  /** Restores an empty store with a high revision, index and term. */
  async createDirectory(config: Config, nodeId: number, members: readonly Member[], state: Uint8Array) {
    await writeFile(
      this,
      encodeSnapshot({ index: TWO_32 - WRITES_LEFT, term: TWO_32 - 1, state }, () => []),
    );
    const bumpRevision = TWO_32 - WRITES_LEFT;
    const place = { disk: this, ports: realPorts(), path: DATA_PATH, file: SNAPSHOT_PATH };
    await restoreDirectory({ ...place, config, nodeId, members, bumpRevision });
    await this.remove(SNAPSHOT_PATH);
  }
}

/** Returns the applied state of a new store. */
export async function emptyState(): Promise<Uint8Array> {
  const disk = new MemoryDisk();
  const store = await open({ memory: true });
  await writeFile(disk, (await store.snapshot()).chunks);
  await store.close();
  const reader = await openPortable(disk, SNAPSHOT_PATH);
  await reader.close();
  return reader.applied.state;
}

async function writeFile(disk: MemoryDisk, chunks: AsyncIterable<Uint8Array>): Promise<void> {
  const file = await disk.open(SNAPSHOT_PATH, 'create');
  for await (const chunk of chunks) await file.write([chunk], file.sizeBytes());
  await file.close();
}
