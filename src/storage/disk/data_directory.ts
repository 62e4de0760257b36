/**
 * Creates data directories with a .gitignore. It keeps the data out of commits, and out of tools that read
 * every file of a project: Tailwind's scan fails on the socket of a shared store.
 *
 * npm obeys a .gitignore too, and would leave a store that a build has filled out of its package. An
 * .npmignore without patterns takes precedence there.
 *
 * Invariants:
 * - Only a directory that holds nothing of the user's gets the file, and an existing file is never changed.
 * - The .npmignore is written only with a new .gitignore, because an existing one may keep a private store
 *   out of a package.
 * - No store needs the files, so they are not synced.
 * - Disks in memory see no additional operation.
 */
import { type Logger, weighty } from '../../foundation/observability/logger.ts';
import { type Disk, DiskError, makeDurableDirectory } from './disk.ts';
import { NodeDisk } from './node_disk.ts';

/** What file systems, desktops and a killed holder of the lock leave in a directory that counts as empty. */
export const SYSTEM_ENTRY =
  /^(lost\+found|\.(DS_Store|Trashes|Spotlight-V100|fseventsd|snapshots?|zfs)|System Volume Information|\$RECYCLE\.BIN|Thumbs\.db|desktop\.ini|LOCK(\.socket|\.[0-9a-f]{12})?)$/;

const GITIGNORE = '# Kvorum created this file with its data directory.\n*\n';
const NPMIGNORE =
  '# Kvorum created this file so that npm packs this directory. Add the line * to leave it out.\n';

const MISTAKEN_PATHS = [
  [/[/\\]:memory:$/, 'is a directory on disk: for a store in memory, use open({ memory: true })'],
  [
    /[/\\]\.next[/\\]/,
    'lies in .next, which next build deletes: move the store, and give it an absolute path',
  ],
] as const;

/** Creates the directory if it is missing. @throws DiskError */
export async function makeDataDirectory(disk: Disk, path: string, logger?: Logger): Promise<void> {
  for (const [pattern, problem] of MISTAKEN_PATHS)
    if (pattern.test(path)) logger?.warn(`${path} ${problem}`, weighty('KVORUM_MISTAKEN_PATH'));
  await makeDurableDirectory(disk, path);
  await addGitignore(disk, path);
}

/** @param isOwn Selects the entries that the caller has just created. */
export async function addGitignore(
  disk: Disk,
  path: string,
  isOwn?: (name: string) => boolean,
): Promise<void> {
  if (!(disk instanceof NodeDisk)) return;
  try {
    const names = await disk.list(path);
    if (!names.every((name) => SYSTEM_ENTRY.test(name) || isOwn?.(name))) return;
    await createFile(disk, path, '.gitignore', GITIGNORE);
    await createFile(disk, path, '.npmignore', NPMIGNORE);
  } catch (error) {
    // Another opener was first, or the disk is full or read-only, which the store's own writes report.
    if (!(error instanceof DiskError)) throw error;
  }
}

async function createFile(disk: NodeDisk, path: string, name: string, text: string): Promise<void> {
  const file = await disk.open(`${path}/${name}`, 'create');
  try {
    await file.write([new TextEncoder().encode(text)], 0).finally(() => file.close());
  } catch (error) {
    // An empty file would pass for the user's at the next attempt.
    await disk.remove(file.path);
    throw error;
  }
  await disk.giveToOwner(path, new RegExp(`^\\${name}$`));
}
