/**
 * The disk of `open({ readOnly: true })`. A node needs to write even to replay its log, so this disk shows it
 * a real directory and keeps all its changes in memory. A file is copied there when it is first written.
 *
 * Invariant: the real directory is only listed, locked and read.
 */
import type { Stats } from 'node:fs';
import { readdir, stat } from 'node:fs/promises';
import { SYSTEM_ENTRY } from './data_directory.ts';
import { errnoOf, lockForReading } from './directory_lock.ts';
import type { DiskFile } from './disk.ts';
import { MemoryDisk } from './memory_disk.ts';
import { NodeDisk, toDiskError } from './node_disk.ts';

/** Returns undefined for a dangling link, but throws for the log or the tree: the store might seem empty. */
async function targetOf(link: string, name: string): Promise<Stats | undefined> {
  try {
    return await stat(link);
  } catch (error) {
    if (['log', 'tree'].includes(name) || !['ENOENT', 'ENOTDIR', 'ELOOP'].includes(errnoOf(error)))
      throw error;
    return undefined;
  }
}

export class ReadOnlyDisk extends MemoryDisk {
  readonly isReadOnly = true;
  readonly #real = new NodeDisk();
  /** The real file that each of these stands for. Links and open files share the object. */
  readonly #originals = new Map<string, { readonly path: string; isCopied: boolean }>();

  /** Keeps writers out, and then takes in the names of the directory's files. */
  override async lock(path: string): Promise<{ release(): Promise<void> }> {
    let lock: { release(): Promise<void> } | undefined;
    try {
      lock = await lockForReading(path);
      await this.#takeIn(path);
      return lock;
    } catch (error) {
      await lock?.release();
      throw toDiskError(error, path);
    }
  }

  async #takeIn(directory: string): Promise<void> {
    await this.makeDirectory(directory);
    for (const entry of await readdir(directory, { withFileTypes: true })) {
      const path = `${directory}/${entry.name}`;
      if (SYSTEM_ENTRY.test(entry.name)) continue;
      // Packagers link files and directories.
      const target = entry.isSymbolicLink() ? await targetOf(path, entry.name) : entry;
      if (target === undefined) continue;
      if (target.isDirectory()) await this.#takeIn(path);
      if (!target.isFile()) continue;
      await (await super.open(path, 'create')).close();
      this.#originals.set(path, { path, isCopied: false });
    }
  }

  override async open(path: string, mode: 'read' | 'create' | 'open'): Promise<DiskFile> {
    const inMemory = await super.open(path, mode);
    const original = this.#originals.get(path);
    if (original?.isCopied !== false) return inMemory;
    const real = await this.#real.open(original.path, 'read');
    if (mode === 'read') return real;
    const current = (): DiskFile => (original.isCopied ? inMemory : real);
    const copied = (maxBytes = real.sizeBytes()): DiskFile => {
      if (original.isCopied) return inMemory;
      const bytes = new Uint8Array(Math.min(maxBytes, real.sizeBytes()));
      inMemory.writeSync([bytes.subarray(0, real.readSync(bytes, 0))], 0);
      original.isCopied = true;
      return inMemory;
    };
    return {
      path,
      readSync: (target, offset) => current().readSync(target, offset),
      read: (target, offset) => current().read(target, offset),
      sizeBytes: () => current().sizeBytes(),
      writeSync: (parts, offset) => copied().writeSync(parts, offset),
      write: async (parts, offset) => copied().write(parts, offset),
      truncate: async (sizeBytes) => copied(sizeBytes).truncate(sizeBytes),
      sync: () => inMemory.sync(),
      syncSync: () => inMemory.syncSync(),
      close: () => real.close(),
    };
  }

  override readFile(path: string): Promise<Uint8Array> {
    const original = this.#originals.get(path);
    return original?.isCopied === false ? this.#real.readFile(original.path) : super.readFile(path);
  }

  override async link(from: string, to: string): Promise<void> {
    await super.link(from, to);
    const original = this.#originals.get(from);
    if (original !== undefined) this.#originals.set(to, original);
  }

  override async rename(from: string, to: string): Promise<void> {
    await super.rename(from, to);
    const moved = this.#forget(from);
    this.#forget(to);
    for (const [path, original] of moved) this.#originals.set(to + path.slice(from.length), original);
  }

  override async remove(path: string): Promise<void> {
    await super.remove(path);
    this.#originals.delete(path);
  }

  override async removeTree(path: string): Promise<void> {
    await super.removeTree(path);
    this.#forget(path);
  }

  /** Removes and returns the originals at or below `root`. */
  #forget(root: string) {
    const found = [...this.#originals].filter(([path]) => `${path}/`.startsWith(`${root}/`));
    for (const [path] of found) this.#originals.delete(path);
    return found;
  }
}
