/**
 * An exclusive lock on a directory by a unix socket that lies in it, for systems that cannot lock files. Every process of the host that reaches the directory can
 * connect to the socket, whatever its namespaces, for as long as its holder lives, paused or not; the kernel refuses the connection once the holder is dead.
 *
 *     LOCK.socket/ID   the holder's socket
 *     LOCK.ID/ID       the socket of an opener, until it wins or gives up
 *
 * An opener listens in a directory of its own and renames that to LOCK.socket, which the file system allows only while there is no LOCK.socket or an empty one. So one
 * opener wins, and it is seen as alive from the first moment. What a dead holder left is removed by its own name, which no other socket ever has: nobody can remove the
 * socket of a living one by mistake. Whoever has the lock may remove all other LOCK.ID: their openers have lost.
 */
import { randomBytes } from 'node:crypto';
import * as fs from 'node:fs';
import { connect, createServer, type Server } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { errnoOf } from './lock_holder.ts';

const HOLDERS = 'LOCK.socket';
/** Bytes of a socket's path on macOS; Linux takes 107. Node cuts a longer one off without a word. */
const MAX_SOCKET_PATH_BYTES = 103;

const LOST_RACE = ['ENOTEMPTY', 'EEXIST', 'ENOENT'];

const newId = (): string => randomBytes(6).toString('hex');

export type Release = () => Promise<void>;

/** Listens; undefined when somebody else has the name. */
export function listen(path: string): Promise<Server | undefined> {
  return new Promise((resolve, reject) => {
    const server = createServer((socket) => socket.destroy());
    server.once('error', (error) => {
      if (errnoOf(error) === 'EADDRINUSE') resolve(undefined);
      else reject(error);
    });
    // `exclusive`: a cluster worker must not share its parent's socket.
    server.listen({ path, exclusive: true }, () => {
      server.unref();
      resolve(server);
    });
  });
}

export function stopListening(server: Server): Promise<void> {
  return new Promise((resolve) => {
    server.close(() => resolve());
  });
}

/** undefined: somebody else has the directory. Fails where the file system has no sockets, or no room for one. */
export async function claimSocket(directory: string): Promise<Release | undefined> {
  if (await hasLivingSocket(directory)) return undefined;
  const id = newId();
  const own = join(directory, `LOCK.${id}`);
  fs.mkdirSync(own, { mode: 0o700 });
  let server: Server | undefined;
  const giveUp = async (): Promise<void> => {
    if (server !== undefined) await stopListening(server);
    fs.rmSync(own, { recursive: true, force: true });
  };
  try {
    server = await withShortPath(directory, (short) => listen(join(short, `LOCK.${id}`, id)));
    fs.renameSync(own, join(directory, HOLDERS));
    // A winner that was removing our directory may have come as far as the socket.
    fs.accessSync(join(directory, HOLDERS, id));
  } catch (error) {
    const isLost = LOST_RACE.includes(errnoOf(error)) || !fs.existsSync(own);
    await giveUp();
    if (isLost) return undefined;
    throw error;
  }
  return async () => {
    fs.rmSync(join(directory, HOLDERS, id), { force: true });
    removeIfEmpty(join(directory, HOLDERS));
    await giveUp();
  };
}

/** Whether a socket in the directory has a living holder. Removes those of dead ones. */
export async function hasLivingSocket(directory: string): Promise<boolean> {
  const holders = join(directory, HOLDERS);
  for (const name of namesIn(holders)) {
    if (await withShortPath(directory, (short) => isListening(join(short, HOLDERS, name)))) return true;
    fs.rmSync(join(holders, name), { force: true });
  }
  removeIfEmpty(holders);
  return false;
}

function namesIn(directory: string): readonly string[] {
  try {
    return fs.readdirSync(directory);
  } catch (error) {
    if (errnoOf(error) === 'ENOENT') return [];
    throw error;
  }
}

function removeIfEmpty(directory: string): void {
  try {
    fs.rmdirSync(directory);
  } catch (error) {
    if (!LOST_RACE.includes(errnoOf(error))) throw error;
  }
}

/** A connection that is refused, or has nowhere to go, proves that nobody listens. Any other failure does not: the queue of a paused holder may be full (EAGAIN). */
function isListening(path: string): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect(path, () => {
      socket.destroy();
      resolve(true);
    });
    socket.once('error', (error) =>
      resolve(!['ECONNREFUSED', 'ENOENT', 'ENOTSOCK'].includes(errnoOf(error))),
    );
  });
}

/** Calls `use` with a path of the directory that leaves room for the names of sockets below it: its own, or one through an open descriptor (Linux) or a link. */
async function withShortPath<T>(directory: string, use: (path: string) => Promise<T>): Promise<T> {
  if (Buffer.byteLength(join(directory, `LOCK.${newId()}`, newId())) <= MAX_SOCKET_PATH_BYTES)
    return use(directory);
  if (process.platform === 'linux') {
    const fd = fs.openSync(directory, fs.constants.O_RDONLY | fs.constants.O_DIRECTORY);
    try {
      return await use(`/proc/self/fd/${fd}`);
    } finally {
      fs.closeSync(fd);
    }
  }
  const link = join(tmpdir(), `kv-${newId()}`);
  fs.symlinkSync(fs.realpathSync(directory), link);
  try {
    return await use(link);
  } finally {
    fs.rmSync(link);
  }
}
