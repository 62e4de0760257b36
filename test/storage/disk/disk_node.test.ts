/** Tests the real disk: the conformance suite, error codes and the directory lock across processes. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import * as fs from 'node:fs';
import { createServer } from 'node:net';
import { constants, tmpdir } from 'node:os';
import { join } from 'node:path';
import { getSystemErrorName } from 'node:util';
import * as assert from 'uvu/assert';
import { lockDirectory } from '../../../src/storage/disk/directory_lock.ts';
import { DiskError, writeFully, writeFullySync } from '../../../src/storage/disk/disk.ts';
import { freeBytes, NodeDisk, toDiskError } from '../../../src/storage/disk/node_disk.ts';
import { skipOnWindows, skipUnlessLinux } from '../../support/skip.ts';
import { test } from '../../support/suite.ts';
import { diskConformance } from './disk_conformance.ts';

const roots: string[] = [];
function newRoot(): string {
  const root = fs.mkdtempSync(join(tmpdir(), 'kvorum-disk-'));
  roots.push(root);
  return root;
}
test.after(() => {
  for (const root of roots) fs.rmSync(root, { recursive: true, force: true });
});

diskConformance(test, 'NodeDisk', async () => ({ disk: new NodeDisk(), root: newRoot() }));

test('reads a file that another user owns', async () => {
  if (skipUnlessLinux('O_NOATIME')) return;
  const isRoot = process.geteuid!() === 0;
  if (isRoot) process.seteuid!(65_534);
  const file = await new NodeDisk().open('/etc/passwd', 'read').finally(() => isRoot && process.seteuid!(0));
  assert.is(file.readSync(new Uint8Array(4), 0), 4);
  await file.close();
});

test('maps system errno values to disk error codes', () => {
  const code = (errno: string): string =>
    toDiskError(Object.assign(new Error('x'), { code: errno }), 'p').code;
  assert.is(code('ENOSPC'), 'NO_SPACE');
  assert.is(code('EDQUOT'), 'NO_SPACE');
  assert.is(code('EACCES'), 'PERMISSION');
  assert.is(code('EROFS'), 'PERMISSION');
  assert.is(code('EIO'), 'IO');
  assert.is(toDiskError('text', 'p').code, 'IO');
  const already = new DiskError('LOCKED', 'p', 'x');
  assert.is(toDiskError(already, 'q'), already);
  if (skipOnWindows('EDQUOT')) return;
  // This is how Node.js reports an exceeded disk quota.
  const quota = { errno: -constants.errno.EDQUOT, code: getSystemErrorName(-constants.errno.EDQUOT) };
  const overQuota = toDiskError(Object.assign(new Error('Unknown system error'), quota), 'p');
  assert.is(overQuota.code, 'NO_SPACE');
  assert.match(overQuota.message, 'quota');
});

test('never counts free disk space in blocks larger than those of the file system', () => {
  const MIB = 1024 * 1024;
  const fuse = 0x65735546;
  const zfs = 0x2fc12fc1;
  // 1 GiB free in 4 KiB blocks, on a file system with a preferred I/O size of 1 MiB.
  assert.is(freeBytes({ type: fuse, bsize: MIB, bavail: 262_144 }, 'linux'), 1024 * MIB);
  assert.is(freeBytes({ type: fuse, bsize: MIB, frsize: 65_536, bavail: 16_384 }, 'linux'), 1024 * MIB);
  assert.is(freeBytes({ type: fuse, bsize: 512, bavail: 2048 }, 'linux'), MIB);
  assert.is(freeBytes({ type: zfs, bsize: 131_072, bavail: 8192 }, 'linux'), 1024 * MIB);
  assert.is(freeBytes({ type: 0, bsize: 65_536, bavail: 16 }, 'win32'), MIB);
});

test('fails every operation with an IO error when the file is closed', async () => {
  const disk = new NodeDisk();
  const file = await disk.open(`${newRoot()}/a`, 'create');
  await file.close();
  const isIo = (error: unknown): boolean => error instanceof DiskError && error.code === 'IO';
  assert.throws(() => file.readSync(new Uint8Array(1), 0), isIo);
  assert.throws(() => file.syncSync(), isIo);
  for (const work of [
    () => file.write([new Uint8Array(1)], 0),
    () => file.read(new Uint8Array(1), 0),
    () => file.sync(),
    () => file.truncate(0),
  ]) {
    let caught: unknown;
    await work().catch((error: unknown) => {
      caught = error;
    });
    assert.ok(isIo(caught));
  }
});

test('exists() returns false for a missing file and throws when the path cannot be checked', async () => {
  const disk = new NodeDisk();
  const root = newRoot();
  assert.is(await disk.exists(`${root}/none`), false);
  if (skipOnWindows('ENAMETOOLONG')) return;
  let caught: unknown;
  await disk.exists(`${root}/${'x'.repeat(300)}`).catch((error: unknown) => {
    caught = error;
  });
  assert.ok(caught instanceof DiskError && caught.code === 'IO');
});

test('resumes a short write at the right offset and fails when a write makes no progress', async () => {
  const target = new Uint8Array(12);
  const short = (parts: readonly Uint8Array[], offset: number): number => {
    const part = parts[0]!;
    const count = Math.min(2, part.length);
    target.set(part.subarray(0, count), offset);
    return count;
  };
  const parts = [Uint8Array.of(1, 2, 3), Uint8Array.of(), Uint8Array.of(4), Uint8Array.of(5, 6, 7, 8)];
  writeFullySync(short, parts, 1);
  assert.equal([...target], [0, 1, 2, 3, 4, 5, 6, 7, 8, 0, 0, 0]);
  target.fill(0);
  await writeFully(async (rest, at) => short(rest, at), parts, 2);
  assert.equal([...target], [0, 0, 1, 2, 3, 4, 5, 6, 7, 8, 0, 0]);
  assert.throws(() => writeFullySync(() => 0, parts, 0), /0 bytes written/);
  let message = '';
  await writeFully(async () => 0, parts, 0).catch((error: unknown) => {
    message = String(error);
  });
  assert.match(message, /0 bytes written/);
});

const READABLE_LOCK = 'read access to a locked file';
const LOCK_HOLDER_SCRIPT = `
  const { NodeDisk } = await import(process.argv[1]);
  await new NodeDisk().lock(process.argv[2]);
  process.stdout.write('locked');
  setInterval(() => {}, 1000);
`;

async function startHolder(root: string): Promise<ChildProcess> {
  const module = new URL('../../../src/storage/disk/node_disk.js', import.meta.url).href;
  const child = spawn(process.execPath, ['--input-type=module', '-e', LOCK_HOLDER_SCRIPT, module, root], {
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  await once(child.stdout!, 'data');
  return child;
}

test('takes over the directory lock at once when its owner was killed with SIGKILL', async () => {
  const root = newRoot();
  const disk = new NodeDisk();
  const child = await startHolder(root);
  try {
    let caught: unknown;
    await disk.lock(root).catch((error: unknown) => {
      caught = error;
    });
    assert.ok(caught instanceof DiskError && caught.code === 'LOCKED');
    if (!skipOnWindows(READABLE_LOCK)) assert.match(String(caught), `process ${child.pid}`);
  } finally {
    child.kill('SIGKILL');
    await once(child, 'exit');
  }
  assert.ok(fs.existsSync(`${root}/LOCK`), 'the dead holder could not clean up');
  const held = await disk.lock(root);
  if (!skipOnWindows(READABLE_LOCK))
    assert.is(JSON.parse(fs.readFileSync(`${root}/LOCK`, 'utf8')).pid, process.pid);
  await held.release();
  assert.is(fs.existsSync(`${root}/LOCK`), false);
});

test('respects a LOCK file when its process is alive but its socket is not visible', async () => {
  if (skipUnlessLinux('/proc')) return;
  const root = newRoot();
  const child = await startHolder(root);
  const seen = newRoot();
  try {
    fs.copyFileSync(`${root}/LOCK`, `${seen}/LOCK`);
    let caught: unknown;
    await lockDirectory(seen, `${seen}/LOCK`).catch((error: unknown) => {
      caught = error;
    });
    assert.ok(caught instanceof DiskError && caught.code === 'LOCKED');
  } finally {
    child.kill('SIGKILL');
    await once(child, 'exit');
  }
  await (await lockDirectory(seen, `${seen}/LOCK`)).release();
});

test('treats a LOCK file as stale when its process is a zombie', async () => {
  if (skipUnlessLinux('/proc')) return;
  const root = newRoot();
  const module = new URL('../../../src/storage/disk/node_disk.js', import.meta.url).href;
  // The shell execs `sleep`, which never reaps the child, so the killed holder stays a zombie.
  const words = ['-c', '"$@" & exec sleep 1000', 'sh', process.execPath, '--input-type=module', '-e'];
  const parent = spawn('sh', [...words, LOCK_HOLDER_SCRIPT, module, root], {
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  try {
    await once(parent.stdout, 'data');
    const { pid } = JSON.parse(fs.readFileSync(`${root}/LOCK`, 'utf8'));
    process.kill(pid, 'SIGKILL');
    while (!/\) Z /.test(fs.readFileSync(`/proc/${pid}/stat`, 'utf8')))
      await new Promise((resolve) => setImmediate(resolve));
    await (await new NodeDisk().lock(root)).release();
  } finally {
    parent.kill('SIGKILL');
    await once(parent, 'exit');
  }
});

test('refuses a directory whose lock socket is held even when no LOCK file is readable', async () => {
  if (skipUnlessLinux('abstract sockets')) return;
  const root = newRoot();
  const stats = fs.statSync(root, { bigint: true });
  const server = createServer();
  server.listen({ path: `\0kvorum-${stats.dev}-${stats.ino}` });
  await once(server, 'listening');
  let message = '';
  await lockDirectory(root, `${root}/LOCK`).catch((error: unknown) => {
    message = String(error);
  });
  assert.match(message, /another process/);
  server.close();
  await once(server, 'close');
});

test('treats a LOCK file as stale when it is malformed or names a reused pid', async () => {
  for (const text of [
    '',
    '{',
    'null',
    '{"pid":-1}',
    '{"pid":1}',
    `{"pid":1,"startTime":"1","bootId":"other"}`,
  ]) {
    const root = newRoot();
    fs.writeFileSync(`${root}/LOCK`, text);
    await (await lockDirectory(root, `${root}/LOCK`)).release();
  }
});

test('locks the directory with the LOCK file alone when abstract sockets are unavailable', async () => {
  const root = newRoot();
  const lockFile = `${root}/LOCK`;
  fs.writeFileSync(lockFile, 'left behind by a crash');
  const held = await lockDirectory(root, lockFile, { sockets: false });
  let message = '';
  await lockDirectory(root, lockFile, { sockets: false }).catch((error: unknown) => {
    message = String(error);
  });
  assert.match(message, skipOnWindows(READABLE_LOCK) ? 'is in use' : `process ${process.pid} (this one)`);
  await held.release();
  await (await lockDirectory(root, lockFile, { sockets: false })).release();
  assert.equal(fs.readdirSync(root), []);
});

test.run();
