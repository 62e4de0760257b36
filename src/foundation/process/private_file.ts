/** Files that hold secrets: private keys, passwords and tokens. */
import { readFileSync, statSync } from 'node:fs';
import { decodeTextFile, NOT_UTF8 } from '../encoding/text_file.ts';
import { KvError, unreadableFile } from '../errors.ts';
import { shellQuote } from '../wording/shell_quote.ts';

const OTHERS_ACCESS = 0o006;
const GROUP_WRITE = 0o020;
const GROUP_READ = 0o040;
const ROOT = 0;

interface FileAccess {
  readonly mode: number;
  readonly uid: number;
  readonly gid: number;
}

/** The effective user and groups of this process. */
interface ProcessOwner {
  readonly uid: number;
  readonly gids: readonly number[];
}

/**
 * Rejects a private key file that other users can read or modify. Every key reader calls this before opening
 * the file.
 *
 * A root-owned key may be group-readable if this process is in that group, as with Kubernetes secrets and
 * Debian's key files. Symlinks are followed, because Kubernetes mounts secrets as links. Nothing is checked
 * on Windows, which has no such modes. The default modes of secrets in Kubernetes (0644) and Docker Swarm
 * (0444) are rejected. Swarm needs `mode: 0400` and the node's `uid`.
 *
 * @throws KvError CONFIG_INVALID, which names the file, its mode and the command that corrects it
 */
export function checkPrivateFile(path: string): void {
  const owner = processOwner();
  if (owner === undefined) return;
  const problem = privateFileProblem(path, accessOf(path), owner);
  if (problem !== undefined) throw new KvError('CONFIG_INVALID', problem, { details: { file: path } });
}

/** Describes what is wrong with a private file's permissions, or returns undefined if they are safe. */
export function privateFileProblem(
  path: string,
  { mode, uid, gid }: FileAccess,
  owner: ProcessOwner,
): string | undefined {
  const sharedByRoot = uid === ROOT && owner.gids.includes(gid);
  const forbidden = OTHERS_ACCESS | GROUP_WRITE | (sharedByRoot ? 0 : GROUP_READ);
  if ((mode & forbidden) === 0) return undefined;
  const octalMode = (mode & 0o777).toString(8).padStart(4, '0');
  const file = shellQuote(path);
  const readable = owner.uid === uid || owner.uid === ROOT;
  let command = `chmod 600 ${file}`;
  if (!readable) command = sharedByRoot ? `chmod 640 ${file}` : `chown ${owner.uid} ${file} && ${command}`;
  return `${path} holds a secret, but other users can read or change it (mode ${octalMode}): run ${command}, or mount the secret with mode 0440`;
}

/** Returns undefined on Windows. */
function processOwner(): ProcessOwner | undefined {
  const { geteuid, getegid, getgroups } = process;
  if (geteuid === undefined || getegid === undefined || getgroups === undefined) return undefined;
  return { uid: geteuid(), gids: [getegid(), ...getgroups()] };
}

function accessOf(path: string): FileAccess {
  try {
    return statSync(path);
  } catch (cause) {
    throw unreadableFile(path, cause);
  }
}

/** A pipe can be read only once per process, but callers read their file again for each login. */
const readOnce = new Map<string, string>();

/**
 * Reads a password or token from a file, stripping any byte order mark and one trailing newline.
 * @throws KvError CONFIG_INVALID, which names the file but never quotes its content
 */
export function readSecretFile(path: string): string {
  let text: string;
  try {
    text = readOnce.get(path) ?? decodeTextFile(readFileSync(path));
    if (/^\/dev\/(stdin$|fd\/)/.test(path) || statSync(path).isFIFO()) readOnce.set(path, text);
  } catch (cause) {
    throw unreadableFile(path, cause);
  }
  if (text.includes('\0')) throw new KvError('CONFIG_INVALID', `${path} ${NOT_UTF8}`);
  const secret = text.replace(/\n$/, '');
  if (secret === '') throw new KvError('CONFIG_INVALID', `${path} is empty`, { details: { file: path } });
  return secret;
}
