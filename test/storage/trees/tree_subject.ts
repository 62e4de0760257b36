/**
 * Adapters for the trees that the randomized, crash and corruption tests cover. A new tree needs one
 * `TreeSubject`, which defines how to open it, vary its options and verify it.
 */
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Ports } from '../../../src/foundation/ports.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import { type Disk, DiskError } from '../../../src/storage/disk/disk.ts';
import { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { NodeDisk } from '../../../src/storage/disk/node_disk.ts';
import type { LevelOpen } from '../../../src/storage/rocksdb/level_binding.ts';
import { RocksDbTree } from '../../../src/storage/rocksdb/rocksdb_tree.ts';
import type { Tree } from '../../../src/storage/tree.ts';
import { HarnessPorts } from './harness_ports.ts';

export const TREE_PATH = '/data/tree';

/** Options specific to a tree implementation. */
export type TreeOptions = Readonly<Record<string, string | number | boolean>>;

/** A problem reported by an offline checker. */
export interface Finding {
  readonly file: string;
  readonly offset: number | undefined;
  readonly problem: string;
}

export interface OpenTree {
  readonly tree: Tree;
  /** Waits until no background work is running or due. */
  settled(): Promise<void>;
}

export interface TreeSubject {
  readonly name: string;
  /** True if data is durable once `flush` resolves. Otherwise durability requires a checkpoint. */
  readonly flushIsDurable: boolean;
  /**
   * 'port': all I/O goes through the Disk port, so tests can inject crashes and corruption. 'system': the
   * tree needs the real disk.
   */
  readonly disk: 'port' | 'system';
  randomOptions(random: () => number): TreeOptions;
  /** Options that make a small workload produce many files and merges. */
  readonly smallOptions: TreeOptions;
  open(disk: Disk, path: string, ports: Ports, options: TreeOptions): Promise<OpenTree>;
  /** Verifies the files of a closed tree. Returns an empty list if they are intact. */
  check(disk: Disk, path: string): Promise<Finding[]>;
  /** Returns the file's kind. Files of the same kind share a format. */
  kindOf(file: string): string;
  /** Returns the file's sections, if known. The tests spread corruption over all of them. */
  sections(file: string, bytes: Uint8Array): Section[];
  /** Returns whether a cleanly closed tree must detect the loss of this file. */
  isMissed(file: string): boolean;
  /**
   * Returns the files under `path` that the tree should have removed after opening and finishing its
   * background work.
   */
  strays(disk: Disk, path: string): Promise<string[]>;
}

export const pick = <T>(random: () => number, list: readonly T[]): T =>
  list[Math.floor(random() * list.length)]!;

/** `binding` is the result of `loadRocksDb`. */
export function rocksDbSubject(binding: LevelOpen): TreeSubject {
  return {
    name: 'RocksDB tree',
    flushIsDurable: true,
    disk: 'system',
    smallOptions: {},
    randomOptions: () => ({}),
    async open(disk, path, ports) {
      const tree = await RocksDbTree.open({ disk, path, ports, binding });
      return { tree, settled: () => tree.settled() };
    },
    check: async () => [],
    kindOf: (file) => file,
    sections: () => [],
    isMissed: () => false,
    strays: async () => [],
  };
}

export async function namesIn(disk: Disk, path: string): Promise<string[]> {
  try {
    return await disk.list(path);
  } catch (error) {
    if (error instanceof DiskError && error.code === 'NOT_FOUND') return [];
    throw error;
  }
}

/** A directory in which one tree can be opened and reopened. */
export interface TreeDirectory {
  open(options: TreeOptions): Promise<OpenTree>;
  dispose(): Promise<void>;
}

export async function createTreeDirectory(subject: TreeSubject): Promise<TreeDirectory> {
  if (subject.disk === 'port') return memoryTreeDirectory(subject, new MemoryDisk());
  const directory = await mkdtemp(join(tmpdir(), 'kvorum-trees-'));
  const disk = new NodeDisk();
  return {
    open: (options) => subject.open(disk, join(directory, 'tree'), realPorts(), options),
    dispose: () => rm(directory, { recursive: true, force: true }),
  };
}

export function memoryTreeDirectory(subject: TreeSubject, disk: MemoryDisk): TreeDirectory {
  let ports = new HarnessPorts();
  return {
    open: (options) => {
      ports.stop();
      ports = new HarnessPorts();
      return subject.open(disk, TREE_PATH, ports, options);
    },
    dispose: async () => ports.stop(),
  };
}

/** A byte range of a file, such as a header, a block or an index. */
export interface Section {
  readonly name: string;
  readonly start: number;
  readonly end: number;
}
