/**
 * A directory's socket on Windows: a named pipe with a random name, and the empty file `shared.pipe-NAME`,
 * which its owner keeps open without sharing it.
 *
 * The pipe has Windows' default rights, with which only its creator and administrators can write to it. But
 * anybody may create a pipe whose name is free, such as that of a killed owner.
 *
 * Invariant: a guest sends nothing unless the file is still held after it has connected. The name has then
 * been the owner's all the time.
 */
import { randomBytes } from 'node:crypto';
import * as fs from 'node:fs';
import { connect, type Server, Socket } from 'node:net';
import { join } from 'node:path';
import { errnoOf, OPEN_UNSHARED } from '../../storage/disk/directory_lock.ts';
import { removeWhenFreeSync } from '../../storage/disk/node_retries.ts';
import { type BoundSocket, listenAt, type SocketKind } from './socket_kind.ts';

const FILE_PREFIX = 'shared.pipe-';

export const namedPipe: SocketKind = {
  bind,
  dial,
  isServed: async (path) => heldFile(path) !== undefined,
  lastHeartbeatMs(path) {
    const file = heldFile(path);
    return file === undefined ? undefined : fs.statSync(join(path, file), { throwIfNoEntry: false })?.mtimeMs;
  },
};

const pipeOf = (file: string): string => `\\\\.\\pipe\\kvorum-${file.slice(FILE_PREFIX.length)}`;

function filesIn(path: string): string[] {
  return fs.existsSync(path) ? fs.readdirSync(path).filter((name) => name.startsWith(FILE_PREFIX)) : [];
}

const heldFile = (path: string): string | undefined => filesIn(path).find((file) => isHeld(join(path, file)));

function isHeld(file: string): boolean {
  try {
    fs.closeSync(fs.openSync(file, 'r'));
    return false;
  } catch (error) {
    return errnoOf(error) === 'EBUSY';
  }
}

async function bind(server: Server, path: string, prepare: () => void): Promise<BoundSocket> {
  for (const stale of filesIn(path)) removeWhenFreeSync(join(path, stale));
  const file = `${FILE_PREFIX}${randomBytes(16).toString('hex')}`;
  await listenAt(server, pipeOf(file));
  prepare();
  const { O_WRONLY, O_CREAT, O_EXCL } = fs.constants;
  const fd = fs.openSync(join(path, file), O_WRONLY | O_CREAT | O_EXCL | OPEN_UNSHARED);
  return {
    touch: (now) => fs.futimes(fd, now, now, () => undefined),
    // Windows lets nobody replace a directory with an open file in it.
    remove() {
      fs.closeSync(fd);
      removeWhenFreeSync(join(path, file));
      return true;
    },
  };
}

function dial(path: string): Socket {
  const unserved = (): Error => Object.assign(new Error(`no process serves ${path}`), { code: 'ENOENT' });
  const file = heldFile(path);
  if (file === undefined) return new Socket().destroy(unserved());
  // This listener precedes those of the writes that wait for the connection.
  const socket = connect(pipeOf(file), () => {
    if (!isHeld(join(path, file))) socket.destroy(unserved());
  });
  return socket.unref();
}
