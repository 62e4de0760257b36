/**
 * Refuses a private key that other users of the machine can read or change. Every reader of a key calls this before it opens the file.
 *
 * A group may read a key of root's when this process is in that group: Kubernetes mounts secrets so, and Debian keeps keys so. Links are followed, as Kubernetes mounts secrets as links.
 * Windows has no such modes: nothing is checked there.
 */
import { statSync } from 'node:fs';
import { KvError } from '../errors.ts';

const OTHERS_ACCESS = 0o006;
const GROUP_WRITE = 0o020;
const GROUP_READ = 0o040;
const ROOT = 0;

export interface FileAccess {
  readonly mode: number;
  readonly uid: number;
  readonly gid: number;
}

/** Whose rights this process has. */
export interface ProcessOwner {
  readonly uid: number;
  readonly gids: readonly number[];
}

/** @throws KvError CONFIG_INVALID, which names the file, its mode and the command that corrects it */
export function checkPrivateFile(path: string): void {
  const owner = processOwner();
  if (owner === undefined) return;
  const problem = privateFileProblem(path, accessOf(path), owner);
  if (problem !== undefined) throw new KvError('CONFIG_INVALID', problem, { details: { file: path } });
}

/** What is wrong with the access to a private file, or undefined. */
export function privateFileProblem(
  path: string,
  { mode, uid, gid }: FileAccess,
  owner: ProcessOwner,
): string | undefined {
  const sharedByRoot = uid === ROOT && owner.gids.includes(gid);
  const forbidden = OTHERS_ACCESS | GROUP_WRITE | (sharedByRoot ? 0 : GROUP_READ);
  if ((mode & forbidden) === 0) return undefined;
  const shown = (mode & 0o777).toString(8).padStart(4, '0');
  const file = shellWord(path);
  const readable = owner.uid === uid || owner.uid === ROOT;
  let command = `chmod 600 ${file}`;
  if (!readable) command = sharedByRoot ? `chmod 640 ${file}` : `chown ${owner.uid} ${file} && ${command}`;
  return `${path} is private, but other users can read or change it (mode ${shown}): run ${command}, or mount the secret with mode 0440`;
}

/** A path as a shell takes it. */
export function shellWord(path: string): string {
  return /^[\w./:@%+=,][\w./:@%+=,-]*$/.test(path) ? path : `'${path.replaceAll("'", `'\\''`)}'`;
}

/** undefined on Windows. */
function processOwner(): ProcessOwner | undefined {
  const { geteuid, getegid, getgroups } = process;
  if (geteuid === undefined || getegid === undefined || getgroups === undefined) return undefined;
  return { uid: geteuid(), gids: [getegid(), ...getgroups()] };
}

function accessOf(path: string): FileAccess {
  try {
    return statSync(path);
  } catch (cause) {
    throw new KvError('CONFIG_INVALID', `${path} can't be read`, { cause, details: { file: path } });
  }
}
