/**
 * Fills an empty directory with a new store for `kvorum restore` (restore.ts), so that no node ever starts
 * from a half-built one. The directory itself is never replaced, so it may be a mount point or a link, and it
 * keeps its mode and owner.
 *
 * The store is built in `log/restoring/` and then moved into place, node.json last. Every release refuses to
 * start on a directory that has something in `log/` and no node.json.
 *
 * Invariants:
 * - After a crash the directory is untouched, or holds the whole store, or no node starts from it. In the
 *   last case the restore can be repeated.
 * - After an error, an empty directory is empty again, and one with an interrupted restore still blocks
 *   startup.
 */

import { KvError } from '../../foundation/errors.ts';
import type { Ports } from '../../foundation/ports.ts';
import type { StorageConfig } from '../../foundation/settings/config.ts';
import type { Entry } from '../../raft/types.ts';
import { addGitignore, SYSTEM_ENTRY } from '../../storage/disk/data_directory.ts';
import { type Disk, makeDurableDirectory } from '../../storage/disk/disk.ts';
import { refuseForeignDirectory } from '../../storage/disk/foreign_directory.ts';
import { SegmentedLog } from '../../storage/log/segmented_log.ts';
import { STORE_ENTRY } from '../directory/entry_names.ts';
import { RESTORE_DIRECTORY } from '../directory/node_storage.ts';
import { asStorageError } from '../stop_reason.ts';
import { withLockedDirectory } from './locked_directory.ts';

/**
 * A restore needs an empty directory, but a directory with only these files still counts as empty.
 * `rm -r data/*` skips dot files, and so leaves the previous store's `.gitignore` and `.npmignore`.
 */
const GIT_ENTRY = /^\.(gitignore|npmignore|gitkeep|keep)$/;

/** Runs `build` in a temporary directory, and moves its contents to `path` on success. */
export async function buildDirectoryAtomically<T>(
  { disk, path }: { readonly disk: Disk; readonly path: string },
  build: (tempPath: string) => Promise<T>,
): Promise<T> {
  try {
    await refuseForeignDirectory(disk, path);
    const isNew = !(await disk.exists(path));
    // Reject a directory that is not empty even before locking it, because the lock would write a file into
    // it.
    if (!isNew) await refuseUsedDirectory(disk, path);
    try {
      await makeDurableDirectory(disk, path);
      const built = await withLockedDirectory(disk, path, () => fill(disk, path, build));
      await addGitignore(disk, path, () => true);
      return built;
    } catch (error) {
      if (isNew && (await disk.exists(path)) && (await disk.list(path)).length === 0)
        await disk.removeTree(path);
      throw error;
    }
  } catch (error) {
    throw asStorageError(error);
  }
}

async function refuseUsedDirectory(disk: Disk, path: string): Promise<void> {
  const wasInterrupted = await disk.exists(`${path}/${RESTORE_DIRECTORY}`);
  for (const name of await disk.list(path)) {
    if (SYSTEM_ENTRY.test(name) || GIT_ENTRY.test(name)) continue;
    if (wasInterrupted && name !== 'node.json' && STORE_ENTRY.test(name)) continue;
    if (name === 'log' && (await disk.list(`${path}/log`)).length === 0) continue;
    throw new KvError(
      'INVALID_ARGUMENT',
      `${path} is not empty (it holds ${name}): restore into an empty or a new directory`,
    );
  }
}

async function fill<T>(disk: Disk, path: string, build: (tempPath: string) => Promise<T>): Promise<T> {
  await refuseUsedDirectory(disk, path);
  const tempPath = `${path}/${RESTORE_DIRECTORY}`;
  const wasInterrupted = await disk.exists(tempPath);
  const hadLog = await disk.exists(`${path}/log`);
  try {
    await makeDurableDirectory(disk, tempPath);
    await clear(disk, path);
    const built = await build(tempPath);
    await moveEntries(disk, `${tempPath}/log`, `${path}/log`, () => true);
    // Move the new store's other files into place, but not its `.gitignore`, which would replace the user's
    // own. node.json moves last.
    await moveEntries(
      disk,
      tempPath,
      path,
      (name) => !['log', 'node.json'].includes(name) && !GIT_ENTRY.test(name),
    );
    await moveEntries(disk, tempPath, path, (name) => name === 'node.json');
    await disk.removeTree(tempPath);
    await disk.syncDirectory(`${path}/log`);
    return built;
  } catch (error) {
    await clear(disk, path);
    if (!wasInterrupted) await disk.removeTree(hadLog ? tempPath : `${path}/log`);
    throw error;
  }
}

/**
 * Removes the files of an unfinished restore. Keeps `log/restoring/` itself, which blocks a node's startup.
 */
async function clear(disk: Disk, path: string): Promise<void> {
  const removeEntries = async (directory: string, isChosen: (name: string) => boolean): Promise<void> => {
    const names = (await disk.exists(directory)) ? (await disk.list(directory)).filter(isChosen) : [];
    for (const name of names) await disk.removeTree(`${directory}/${name}`);
    if (names.length > 0) await disk.syncDirectory(directory);
  };
  await removeEntries(path, (name) => name === 'node.json');
  await removeEntries(path, (name) => name !== 'log' && STORE_ENTRY.test(name));
  await removeEntries(`${path}/log`, (name) => `log/${name}` !== RESTORE_DIRECTORY);
  await removeEntries(`${path}/${RESTORE_DIRECTORY}`, () => true);
}

async function moveEntries(
  disk: Disk,
  from: string,
  to: string,
  isChosen: (name: string) => boolean,
): Promise<void> {
  for (const name of (await disk.list(from)).filter(isChosen))
    await disk.rename(`${from}/${name}`, `${to}/${name}`);
  await disk.syncDirectory(to);
  await disk.syncDirectory(from);
}

const EMPTY_LOG_BYTES = 16 * 1024;

interface LogOptions {
  readonly disk: Disk;
  /** The log's directory. */
  readonly path: string;
  readonly ports: Ports;
  readonly config: StorageConfig;
}

/** Opens a log whose every append is synced, whatever durability the store has. */
export function openSyncedLog({ disk, path, ports, config }: LogOptions): Promise<SegmentedLog> {
  const { relaxedFlushMs, segmentSizeBytes, preallocateBytes, logCacheBytes: cacheBytes } = config;
  const settings = { relaxedFlushMs, segmentSizeBytes, preallocateBytes, cacheBytes };
  return SegmentedLog.open({ ...settings, disk, path, ports, durability: 'fsync' });
}

/** Creates a log that continues after the entry at `index` and `term`, with `entries` uncommitted. */
export async function createLogAt(
  options: LogOptions,
  index: number,
  term: number,
  { currentTerm, entries }: { currentTerm: number; entries: Entry[] } = { currentTerm: term, entries: [] },
): Promise<void> {
  // Preallocate little: the disk may be nearly full, and the node preallocates more when it runs.
  const preallocateBytes = Math.min(options.config.preallocateBytes, EMPTY_LOG_BYTES);
  const log = await openSyncedLog({ ...options, config: { ...options.config, preallocateBytes } });
  try {
    await log.reset(index, term);
    // Save Raft's current term, so that the node never votes or leads in an earlier term.
    await log.append({ term: currentTerm, vote: 0, commit: index }, entries, true);
  } finally {
    await log.close();
  }
}
