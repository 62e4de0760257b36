/**
 * Prepares the atomic replacement of a file that a user names. A plain rename would replace a link instead of
 * its target, put a regular file in the place of a device, and lose the file's owner and mode.
 */
import {
  chmodSync,
  chownSync,
  lstatSync,
  readdirSync,
  readlinkSync,
  realpathSync,
  rmSync,
  statSync,
} from 'node:fs';
import { basename, dirname, join, resolve } from 'node:path';
import { KvError } from '../../foundation/errors.ts';
import type { Ports } from '../../foundation/ports.ts';

/** A draft that has not grown for this long was left by a killed process. */
const ABANDONED_MS = 600_000;

/**
 * Returns the path that a new file must be renamed to. Follows links, also to a file that does not exist yet.
 * @throws KvError INVALID_ARGUMENT for a missing folder or another kind of file; errors of node:fs
 */
export function fileToReplace(path: string): string {
  const stats = statSync(path, { throwIfNoEntry: false });
  if (stats !== undefined && !stats.isFile()) {
    const kind = stats.isDirectory() ? 'a folder' : 'not a regular file';
    throw new KvError('INVALID_ARGUMENT', `cannot write ${path}: it is ${kind}`);
  }
  if (statSync(dirname(path), { throwIfNoEntry: false }) === undefined)
    throw new KvError('INVALID_ARGUMENT', `cannot write ${path}: its folder does not exist (ENOENT)`);
  if (lstatSync(path, { throwIfNoEntry: false })?.isSymbolicLink() !== true) return path;
  return fileToReplace(resolve(realpathSync(dirname(path)), readlinkSync(path)));
}

/**
 * Returns a path for a draft of `path` that no other process uses, and removes abandoned drafts. With a fixed
 * name, one process could rename the half-written draft of another into place.
 */
export function newDraftOf(path: string, { clock, random }: Ports): string {
  const [directory, name] = [dirname(path), basename(path)];
  for (const entry of visibleEntries(directory)) {
    if (entry.replace(/(\.[0-9a-f]{12})?\.part$/, '') !== name || entry === name) continue;
    const stats = statSync(join(directory, entry), { throwIfNoEntry: false });
    if (stats?.isFile() && stats.mtimeMs < clock.wallMs() - ABANDONED_MS)
      rmSync(join(directory, entry), { force: true });
  }
  return `${path}.${Buffer.from(random.bytes(6)).toString('hex')}.part`;
}

/** A directory may be writable and not readable. */
function visibleEntries(directory: string): string[] {
  try {
    return readdirSync(directory);
  } catch (error) {
    if (['EACCES', 'ENOENT'].includes(String((error as NodeJS.ErrnoException).code))) return [];
    throw error;
  }
}

/**
 * Gives `draft` the owner, the group and the `allowedMode` bits of the file at `path`, if there is one. Where
 * this user may not pass the ownership on, the draft keeps its own mode too, which was chosen for its group.
 */
export function inheritAccess(draft: string, path: string, allowedMode: number): void {
  const stats = statSync(path, { throwIfNoEntry: false });
  if (stats === undefined || process.platform === 'win32') return;
  try {
    chownSync(draft, stats.uid, stats.gid);
    chmodSync(draft, stats.mode & allowedMode);
  } catch (error) {
    if (!['EPERM', 'EINVAL', 'ENOTSUP'].includes(String((error as NodeJS.ErrnoException).code))) throw error;
  }
}
