/**
 * A directory's socket on Unix: the file `shared.sock`.
 *
 * Invariant: no other user can connect at any moment. The socket is bound in a private directory, and is
 * moved into place with its final mode.
 */
import { chmodSync, existsSync, mkdirSync, renameSync, rmSync, statSync, utimes } from 'node:fs';
import { connect, type Server, type Socket } from 'node:net';
import { join } from 'node:path';
import { shortPathTo } from '../../storage/disk/directory_lock.ts';
import { type BoundSocket, listenAt, SOCKET_FILE, type SocketKind } from './socket_kind.ts';

const PRIVATE_DIRECTORY = 'shared.new';

export const unixSocket: SocketKind = {
  bind,
  dial,
  isServed,
  lastHeartbeatMs: (path) => statSync(join(path, SOCKET_FILE), { throwIfNoEntry: false })?.mtimeMs,
};

async function bind(server: Server, path: string, prepare: () => void): Promise<BoundSocket> {
  const directory = join(path, PRIVATE_DIRECTORY);
  const file = join(path, SOCKET_FILE);
  const short = shortPathTo(path);
  try {
    rmSync(directory, { recursive: true, force: true });
    mkdirSync(directory, { mode: 0o700 });
    // Node removes the bound name on close, when the short path may lead into another directory.
    const name = Math.random().toString(36).slice(2, 12);
    await listenAt(server, join(short.path, PRIVATE_DIRECTORY, name));
    chmodSync(join(directory, name), 0o600);
    const { ino } = statSync(join(directory, name));
    prepare();
    renameSync(join(directory, name), file);
    return {
      touch: (now) => utimes(file, now, now, () => undefined),
      remove() {
        if (ino !== statSync(file, { throwIfNoEntry: false })?.ino) return false;
        rmSync(file, { force: true });
        return true;
      },
    };
  } finally {
    short.close();
    rmSync(directory, { recursive: true, force: true });
  }
}

function dial(path: string): Socket {
  const short = shortPathTo(path);
  try {
    return connect(join(short.path, SOCKET_FILE)).unref();
  } finally {
    short.close();
  }
}

/** The backlog of a paused process may be full (EAGAIN). */
function isServed(path: string): Promise<boolean> {
  if (!existsSync(join(path, SOCKET_FILE))) return Promise.resolve(false);
  return new Promise((resolve) => {
    const socket = dial(path).ref();
    socket.once('connect', () => {
      socket.destroy();
      resolve(true);
    });
    socket.once('error', ({ code }: NodeJS.ErrnoException) => resolve(code === 'EAGAIN'));
  });
}
