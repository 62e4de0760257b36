/** The conformance suite for `Disk` implementations. It runs against both the real and the in-memory disk. */
import type { Test } from 'uvu';
import * as assert from 'uvu/assert';
import { type Disk, DiskError, type DiskErrorCode } from '../../../src/storage/disk/disk.ts';
import { NodeDisk } from '../../../src/storage/disk/node_disk.ts';
import { skipOnWindows } from '../../support/skip.ts';

const bytes = (...values: number[]): Uint8Array => Uint8Array.from(values);

async function rejectsWith(code: DiskErrorCode, work: () => Promise<unknown>): Promise<DiskError> {
  try {
    await work();
  } catch (error) {
    assert.instance(error, DiskError);
    if (error instanceof DiskError) {
      assert.is(error.code, code);
      return error;
    }
  }
  throw new Error(`expected DiskError ${code}`);
}

/** Registers the suite. `make` returns a disk and an existing, empty directory on it. */
export function diskConformance(
  test: Test,
  name: string,
  make: () => Promise<{ disk: Disk; root: string }>,
): void {
  test(`${name}: requires a file in read mode, none in create mode, and either in open mode`, async () => {
    const { disk, root } = await make();
    const path = `${root}/a`;
    const error = await rejectsWith('NOT_FOUND', () => disk.open(path, 'read'));
    assert.is(error.path, path);
    const created = await disk.open(path, 'create');
    assert.is(created.path, path);
    await created.close();
    await created.close();
    await rejectsWith('EXISTS', () => disk.open(path, 'create'));
    await (await disk.open(path, 'open')).close();
    await (await disk.open(`${root}/b`, 'open')).close();
    assert.equal(await disk.list(root), ['a', 'b']);
    await rejectsWith('NOT_FOUND', () => disk.open(`${root}/none/a`, 'create'));
    await rejectsWith('IO', () => disk.open(root, 'read'));
  });

  test(`${name}: writes several buffers at the given offset and reads a hole as zeros`, async () => {
    const { disk, root } = await make();
    const file = await disk.open(`${root}/a`, 'create');
    file.writeSync([bytes(1, 2), bytes(), bytes(3)], 4);
    await file.write([bytes(9), bytes(8, 7)], 0);
    file.writeSync([bytes(5)], 9);
    file.writeSync([], 100);
    assert.is(file.sizeBytes(), 10);
    const all = new Uint8Array(16).fill(255);
    assert.is(file.readSync(all, 0), 10);
    assert.equal([...all.subarray(0, 10)], [9, 8, 7, 0, 1, 2, 3, 0, 0, 5]);
    const part = new Uint8Array(3);
    assert.is(await file.read(part, 4), 3);
    assert.equal([...part], [1, 2, 3]);
    assert.is(await file.read(part, 9), 1);
    assert.is(file.readSync(part, 10), 0);
    await file.close();
    assert.equal([...(await disk.readFile(`${root}/a`))], [9, 8, 7, 0, 1, 2, 3, 0, 0, 5]);
  });

  test(`${name}: writes all buffers when they exceed the limit of one system call`, async () => {
    const { disk, root } = await make();
    const parts = Array.from({ length: 2500 }, (_, i) => bytes(i & 255, (i >> 8) & 255));
    const file = await disk.open(`${root}/a`, 'create');
    file.writeSync(parts, 0);
    await file.write(parts, 5000);
    await file.close();
    const read = await disk.readFile(`${root}/a`);
    assert.is(read.length, 10_000);
    for (let i = 0; i < 5000; i++) {
      const value = (i % 2500) & 0xffff;
      assert.is(read[2 * i]! + 256 * read[2 * i + 1]!, value);
    }
  });

  test(`${name}: truncate shortens a file or extends it with zeros`, async () => {
    const { disk, root } = await make();
    const file = await disk.open(`${root}/a`, 'create');
    file.writeSync([bytes(1, 2, 3, 4)], 0);
    await file.truncate(2);
    assert.is(file.sizeBytes(), 2);
    await file.truncate(4);
    assert.is(file.sizeBytes(), 4);
    await file.sync();
    file.syncSync();
    await file.close();
    assert.equal([...(await disk.readFile(`${root}/a`))], [1, 2, 0, 0]);
  });

  test(`${name}: keeps the bytes of a reopened file and rejects writes to a read-only one`, async () => {
    const { disk, root } = await make();
    const file = await disk.open(`${root}/a`, 'create');
    file.writeSync([bytes(1, 2)], 0);
    await file.close();
    const reader = await disk.open(`${root}/a`, 'read');
    assert.is(reader.sizeBytes(), 2);
    assert.throws(
      () => reader.writeSync([bytes(1)], 0),
      (error: unknown) => error instanceof DiskError,
    );
    await reader.close();
  });

  test(`${name}: creates, lists, renames and removes directories, also recursively`, async () => {
    const { disk, root } = await make();
    await disk.makeDirectory(`${root}/x/y`);
    await disk.makeDirectory(`${root}/x/y`);
    for (const each of ['c', 'a', 'b']) await (await disk.open(`${root}/x/y/${each}`, 'create')).close();
    assert.equal(await disk.list(`${root}/x/y`), ['a', 'b', 'c']);
    await rejectsWith('NOT_FOUND', () => disk.list(`${root}/none`));
    const file = await disk.open(`${root}/x/y/a`, 'open');
    file.writeSync([bytes(7)], 0);
    await file.close();
    await disk.rename(`${root}/x/y/a`, `${root}/x/y/b`);
    assert.equal([...(await disk.readFile(`${root}/x/y/b`))], [7]);
    await disk.rename(`${root}/x/y/b`, `${root}/x/moved`);
    assert.is(await disk.exists(`${root}/x/y/b`), false);
    assert.is(await disk.exists(`${root}/x/moved`), true);
    await rejectsWith('NOT_FOUND', () => disk.rename(`${root}/none`, `${root}/some`));
    await disk.remove(`${root}/x/y/c`);
    await rejectsWith('NOT_FOUND', () => disk.remove(`${root}/x/y/c`));
    await disk.syncDirectory(`${root}/x/y`);
    if (!(disk instanceof NodeDisk && skipOnWindows('a sync of directories')))
      await rejectsWith('NOT_FOUND', () => disk.syncDirectory(`${root}/none`));
    await rejectsWith('NOT_FOUND', () => disk.readFile(`${root}/none`));
    await disk.removeTree(`${root}/x`);
    await disk.removeTree(`${root}/x`);
    assert.equal(await disk.list(root), []);
  });

  test(`${name}: shares writes between hard links and keeps the file when one is removed`, async () => {
    const { disk, root } = await make();
    const file = await disk.open(`${root}/a`, 'create');
    file.writeSync([bytes(1, 2)], 0);
    await disk.makeDirectory(`${root}/d`);
    await disk.link(`${root}/a`, `${root}/d/b`);
    file.writeSync([bytes(3)], 2);
    assert.equal([...(await disk.readFile(`${root}/d/b`))], [1, 2, 3]);
    const exists = await rejectsWith('EXISTS', () => disk.link(`${root}/a`, `${root}/d/b`));
    assert.is(exists.path, `${root}/d/b`);
    const missing = await rejectsWith('NOT_FOUND', () => disk.link(`${root}/none`, `${root}/c`));
    assert.is(missing.path, `${root}/none`);
    await rejectsWith('NOT_FOUND', () => disk.link(`${root}/a`, `${root}/none/c`));
    await rejectsWith('PERMISSION', () => disk.link(`${root}/d`, `${root}/c`));
    if (!(disk instanceof NodeDisk && skipOnWindows('a rename onto an open file')))
      await disk.rename(`${root}/a`, `${root}/d/b`);
    assert.equal(await disk.list(root), ['a', 'd'], 'renaming one name of a file to another does nothing');
    await disk.remove(`${root}/a`);
    await disk.syncDirectory(root);
    await disk.syncDirectory(`${root}/d`);
    await file.close();
    assert.equal([...(await disk.readFile(`${root}/d/b`))], [1, 2, 3]);
  });

  test(`${name}: allows reuse of a buffer as soon as its write has completed`, async () => {
    const { disk, root } = await make();
    const file = await disk.open(`${root}/a`, 'create');
    const buffer = Buffer.from([1, 2, 3]);
    file.writeSync([buffer], 0);
    buffer.fill(9);
    await file.write([buffer], 3);
    buffer.fill(8);
    await file.sync();
    await file.close();
    assert.equal([...(await disk.readFile(`${root}/a`))], [1, 2, 3, 9, 9, 9]);
  });

  test(`${name}: reports a positive amount of free disk space`, async () => {
    const { disk, root } = await make();
    assert.ok((await disk.spaceLeftBytes(root)) > 0);
  });

  test(`${name}: rejects a second directory lock and names the owner until it is released`, async () => {
    const { disk, root } = await make();
    const held = await disk.lock(root);
    const error = await rejectsWith('LOCKED', () => disk.lock(root));
    if (!(disk instanceof NodeDisk && skipOnWindows('read access to a locked file')))
      assert.match(error.message, String(process.pid));
    await held.release();
    await held.release();
    const again = await disk.lock(root);
    await again.release();
    await rejectsWith('NOT_FOUND', () => disk.lock(`${root}/none`));
  });
}
