/** Tests that the space of replaced tables comes back while their readers do nothing. */
import { existsSync, mkdtempSync, readdirSync, readlinkSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { open } from '../../src/index.ts';
import { skipUnlessLinux } from '../support/skip.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';

const KEYS = 2_000;
const [READ, RESUMED] = [0, 1];
const READER = new URL(
  `data:text/javascript,${encodeURIComponent(`export default (reader, flags) => {
    for (let i = 0; i < ${KEYS}; i++) reader.get('k' + i);
    if (flags !== undefined) {
      Atomics.store(flags, ${READ}, 1);
      Atomics.wait(flags, ${RESUMED}, 0);
    }
    return reader.get('k0')[0];
  }`)}`,
);

function openFiles(): string[] {
  return readdirSync('/proc/self/fd').flatMap((fd) => {
    try {
      return [readlinkSync(`/proc/self/fd/${fd}`)];
    } catch {
      // The descriptor was closed after the listing.
      return [];
    }
  });
}

test('frees replaced tables when threads are idle or blocked, and a scan and a watch are paused', async () => {
  if (skipUnlessLinux('/proc')) return;
  const path = mkdtempSync(join(tmpdir(), 'kvorum-idle-'));
  const tables = join(path, 'tree', 'tables');
  const storage = { memtableSizeBytes: 1 << 20, blockCacheBytes: 0, durability: 'os' } as const;
  const store = await open({ path, readers: 2, config: { storage } });
  const flags = new Int32Array(new SharedArrayBuffer(8));
  const resume = (): void => {
    Atomics.store(flags, RESUMED, 1);
    Atomics.notify(flags, RESUMED);
  };
  let round = 0;
  const overwrite = async (): Promise<number> => {
    const value = Buffer.alloc(1_500, ++round);
    const puts = await Promise.all(Array.from({ length: KEYS }, (_, i) => store.put(`k${i}`, value)));
    return puts.at(-1)!.revision;
  };
  try {
    await overwrite();
    await store.maintenance.compact(1, { physical: true });
    // The record of the feature level may get a table of its own, which no overwrite replaces.
    const first = readdirSync(tables)
      .map((name) => join(tables, name))
      .filter((file) => (statSync(file, { throwIfNoEntry: false })?.size ?? 0) > 1_024);
    assert.ok(first.length > 0);
    await store.readers[0]!.run(READER);
    const blocked = store.readers[1]!.run(READER, flags);
    await until(() => Atomics.load(flags, READ) === 1, 'the thread has read');
    await store.scan({ prefix: 'k' })[Symbol.asyncIterator]().next();
    await store.watch({ prefix: 'k', fromRevision: 2 })[Symbol.asyncIterator]().next();
    while (first.some(existsSync)) {
      assert.ok(round < 100, 'the first tables are still pinned');
      await store.maintenance.compact(await overwrite(), { physical: true });
    }
    await until(
      () => !openFiles().some((file) => file.startsWith(path) && file.endsWith('(deleted)')),
      'no deleted file is open',
    );
    resume();
    assert.equal([await blocked, await store.readers[0]!.run(READER)], [round, round]);
  } finally {
    resume();
    await store.close();
    rmSync(path, { recursive: true, force: true });
  }
});

test.run();
