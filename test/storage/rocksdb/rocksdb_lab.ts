/**
 * RocksDB test fixtures: checks that the binding loads on this machine, and creates trees in temporary
 * directories.
 */
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import { NodeDisk } from '../../../src/storage/disk/node_disk.ts';
import type { LevelOpen } from '../../../src/storage/rocksdb/level_binding.ts';
import { isUnusablePackage } from '../../../src/storage/rocksdb/rocksdb_probe.ts';
import { loadRocksDb, RocksDbTree } from '../../../src/storage/rocksdb/rocksdb_tree.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { skip } from '../../support/skip.ts';

export const ports = realPorts();
export const disk = new NodeDisk();

/** Loads the binding. Skips and returns undefined if it is unavailable. */
export async function loadOrSkip(): Promise<LevelOpen | undefined> {
  try {
    return await loadRocksDb(ports.timers);
  } catch (error) {
    if (!isUnusablePackage(error)) throw error;
    if (requireBinaries(['level-rocksdb']) !== undefined)
      skip(`the RocksDB backend is not available: ${error.details['problem']}`);
    return undefined;
  }
}

export class TempRocksDbTree {
  readonly path: string;
  readonly binding: LevelOpen;
  tree: RocksDbTree;

  private constructor(path: string, binding: LevelOpen, tree: RocksDbTree) {
    this.path = path;
    this.binding = binding;
    this.tree = tree;
  }

  static async create(binding: LevelOpen): Promise<TempRocksDbTree> {
    const path = join(await mkdtemp(join(tmpdir(), 'kvorum-rocksdb-')), 'tree');
    return new TempRocksDbTree(path, binding, await RocksDbTree.open({ disk, path, ports, binding }));
  }

  open(): Promise<RocksDbTree> {
    return RocksDbTree.open({ disk, path: this.path, ports, binding: this.binding });
  }

  async reopen(): Promise<RocksDbTree> {
    await this.tree.close();
    this.tree = await this.open();
    return this.tree;
  }

  async dispose(): Promise<void> {
    await this.tree.close();
    await rm(join(this.path, '..'), { recursive: true, force: true });
  }
}
