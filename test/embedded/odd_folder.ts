/** Preloaded into a program: its folders hold no socket and cannot be synced, as on some shared drives. */
import { promises } from 'node:fs';
import { Server } from 'node:net';

const refusal = (code: string) => Object.assign(new Error(`${code}: not supported`), { code });

const { listen } = Server.prototype;
Server.prototype.listen = function (this: Server, ...given: unknown[]) {
  const path = (given[0] as { path?: string }).path ?? given[0];
  if (typeof path !== 'string' || !path.startsWith('/')) return listen.apply(this, given as never);
  process.nextTick(() => this.emit('error', refusal(process.env['LISTEN_ERROR'] ?? 'ENOTSUP')));
  return this;
};

const handle = await promises.open('/', 'r');
const handles = Object.getPrototypeOf(handle);
await handle.close();
const { sync } = handles;
handles.sync = async function (this: promises.FileHandle) {
  if ((await this.stat()).isDirectory()) throw refusal(process.env['SYNC_ERROR'] ?? 'EINVAL');
  return sync.call(this);
};
