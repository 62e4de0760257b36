/**
 * Locks a directory with a Unix socket inside it, for systems without file locks. While the holder is alive,
 * even if paused, any process on the host that can access the directory can connect, regardless of
 * namespaces. Once the holder is dead, the kernel refuses connections.
 *
 *     LOCK.socket/ID   the holder's socket
 *     LOCK.ID/ID       a contender's socket, until it wins or gives up
 *
 * A contender listens in a private directory and renames that to LOCK.socket. The rename succeeds only if
 * LOCK.socket is missing or empty, so one contender wins and is already listening. A stale socket is removed
 * by its unique name, so a live one is never removed by mistake. The holder may remove all other LOCK.ID
 * directories, because their contenders have lost.
 */
import { randomBytes } from 'node:crypto';
import * as fs from 'node:fs';
import { connect, createServer, type Server } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { errnoOf } from './lock_holder.ts';

const HOLDER_DIRECTORY = 'LOCK.socket';
/** The socket path limit on macOS (107 on Linux). Node silently truncates longer paths. */
const MAX_SOCKET_PATH_BYTES = 103;

const LOST_RACE_CODES = ['ENOTEMPTY', 'EEXIST', 'ENOENT'];

const newId = (): string => randomBytes(6).toString('hex');

export type Release = () => Promise<void>;

/** Listens on a local socket. Returns undefined if the address is in use. */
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

/**
 * Acquires the socket lock. Returns undefined if another opener holds it. Throws if the file system is full
 * or does not support sockets.
 */
export async function claimSocket(directory: string): Promise<Release | undefined> {
  if (await hasLiveSocket(directory)) return undefined;
  const id = newId();
  const privateDirectory = join(directory, `LOCK.${id}`);
  fs.mkdirSync(privateDirectory, { mode: 0o700 });
  let server: Server | undefined;
  const cleanUp = async (): Promise<void> => {
    if (server !== undefined) await stopListening(server);
    fs.rmSync(privateDirectory, { recursive: true, force: true });
  };
  try {
    server = await withShortPath(directory, (short) => listen(join(short, `LOCK.${id}`, id)));
    fs.renameSync(privateDirectory, join(directory, HOLDER_DIRECTORY));
    // Check that the socket still exists. An earlier winner may have deleted it while cleaning up our
    // directory.
    fs.accessSync(join(directory, HOLDER_DIRECTORY, id));
  } catch (error) {
    const isLost = LOST_RACE_CODES.includes(errnoOf(error)) || !fs.existsSync(privateDirectory);
    await cleanUp();
    if (isLost) return undefined;
    throw error;
  }
  return async () => {
    fs.rmSync(join(directory, HOLDER_DIRECTORY, id), { force: true });
    removeIfEmpty(join(directory, HOLDER_DIRECTORY));
    await cleanUp();
  };
}

/** Returns true if a live process holds the socket lock. Removes stale sockets. */
export async function hasLiveSocket(directory: string): Promise<boolean> {
  const holders = join(directory, HOLDER_DIRECTORY);
  for (const name of namesIn(holders)) {
    if (await withShortPath(directory, (short) => isListening(join(short, HOLDER_DIRECTORY, name))))
      return true;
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
    if (!LOST_RACE_CODES.includes(errnoOf(error))) throw error;
  }
}

/**
 * Returns false only if the connection is refused or the socket does not exist. Other errors prove nothing: a
 * paused holder's backlog may be full (EAGAIN).
 */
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

/**
 * Calls `use` with a path to the directory that is short enough for socket addresses. If the real path is too
 * long, uses /proc/self/fd on Linux and a temporary symlink elsewhere.
 */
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
