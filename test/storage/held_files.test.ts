/** Tests that a rename or a removal is tried again while another program holds the file. */
// alone: replaces functions of node:fs
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { DirectoryTarget } from '../../src/backup/targets/directory_target.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { DirectoryLostError } from '../../src/storage/disk/disk.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { NodeDisk } from '../../src/storage/disk/node_disk.ts';
import { skipOnWindows } from '../support/skip.ts';
import { test } from '../support/suite.ts';

const root = fs.mkdtempSync(join(tmpdir(), 'kvorum-held-'));
const newDirectory = (): string => fs.mkdtempSync(join(root, 'case-'));
const caught = (work: Promise<unknown>): Promise<unknown> => work.catch((error: unknown) => error);

/** Runs `work` while each rename and removal first fails with each of `codes`. Returns how many failed. */
async function refusing(codes: string[], work: () => Promise<void>, onRefusal?: () => void): Promise<number> {
  const attempts = new Map<string, number>();
  let refusals = 0;
  const refuse = (path: unknown): void => {
    const attempt = attempts.get(String(path)) ?? 0;
    const code = codes[attempt];
    attempts.set(String(path), code === undefined ? 0 : attempt + 1);
    if (code === undefined) return;
    refusals++;
    onRefusal?.();
    throw Object.assign(new Error(code), { code });
  };
  const held = <F extends object>(call: F): F =>
    new Proxy(call, {
      apply(target, self, args) {
        refuse(args[0]);
        return Reflect.apply(target as () => unknown, self, args);
      },
    });
  const { rename, unlink, rm } = fs.promises;
  const { rmSync } = fs;
  Object.assign(fs.promises, { rename: held(rename), unlink: held(unlink), rm: held(rm) });
  Object.assign(fs, { rmSync: held(rmSync) });
  syncBuiltinESMExports();
  try {
    await work();
  } finally {
    Object.assign(fs.promises, { rename, unlink, rm });
    Object.assign(fs, { rmSync });
    syncBuiltinESMExports();
  }
  return refusals;
}

test('renames and removes when the system refuses for a moment', async () => {
  const [disk, path] = [new NodeDisk(), newDirectory()];
  fs.writeFileSync(`${path}/a`, 'a');
  fs.mkdirSync(`${path}/folder`);
  const refusals = await refusing(['EPERM', 'EBUSY', 'EACCES'], async () => {
    await disk.rename(`${path}/a`, `${path}/b`);
    await disk.remove(`${path}/b`);
    await disk.removeTree(`${path}/folder`);
  });
  assert.equal([refusals, fs.readdirSync(path)], [9, []]);
});

test('fails at once when a rename fails for another reason', async () => {
  const path = newDirectory();
  fs.writeFileSync(`${path}/a`, 'a');
  await refusing(['EIO'], async () =>
    assert.match(String(await caught(new NodeDisk().rename(`${path}/a`, `${path}/b`))), 'EIO'),
  );
});

test('does not rename when its directory was replaced while it waited', async () => {
  if (skipOnWindows('moving an open directory')) return;
  const [disk, path] = [new NodeDisk(), newDirectory()];
  const lock = await disk.lock(path, true);
  const replace = (): void => {
    fs.renameSync(path, `${path}.moved`);
    fs.mkdirSync(path);
    fs.writeFileSync(`${path}/a`, 'of another store');
  };
  const rename = async (): Promise<void> =>
    assert.instance(await caught(disk.rename(`${path}/a`, `${path}/b`)), DirectoryLostError);
  await refusing(['EBUSY'], rename, replace).finally(() => lock.release());
  assert.equal(fs.readdirSync(path), ['a']);
});

test('releases a lock when its file is held for a moment', async () => {
  const path = newDirectory();
  const lock = await new NodeDisk().lock(path);
  assert.ok((await refusing(['EBUSY'], () => lock.release())) > 0);
  assert.equal(fs.readdirSync(path), []);
});

test('writes and deletes an object of a backup when its file is held for a moment', async () => {
  const path = newDirectory();
  const target = new DirectoryTarget(path, realPorts());
  await target.prepare();
  await refusing(['EPERM'], async () => {
    await target.put('one', Uint8Array.of(1));
    assert.ok(fs.existsSync(`${path}/one`));
    await target.delete('one');
  });
  assert.not(fs.existsSync(`${path}/one`));
});

test('gives up after ten seconds when a file stays held', async () => {
  const disk = new MemoryDisk();
  await (await disk.open('/a', 'create')).close();
  let waitedMs = 0;
  disk.holdFiles(Number.POSITIVE_INFINITY, async (ms) => {
    waitedMs += ms;
  });
  assert.match(String(await caught(disk.rename('/a', '/b'))), 'held by another program');
  assert.ok(waitedMs >= 10_000 && waitedMs < 11_000, `${waitedMs} ms`);
  assert.equal(await disk.list('/'), ['a']);
});

test.after(() => fs.rmSync(root, { recursive: true, force: true }));

test.run();
