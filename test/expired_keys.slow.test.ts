/** Checks that expired keys are never visible, even in a briefly opened store or right after they expire. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import * as assert from 'uvu/assert';
import { open } from '../src/index.ts';
import { test } from './suite.ts';

async function inDirectory(run: (path: string) => Promise<void>): Promise<void> {
  const path = mkdtempSync(join(tmpdir(), 'kvorum-expired-'));
  try {
    await run(path);
  } finally {
    rmSync(path, { recursive: true, force: true });
  }
}

test('a store that is opened for a moment only shows no key whose time has come, and writes as if it were gone', () =>
  inDirectory(async (path) => {
    let ttlMs = 0;
    {
      await using store = await open({ path });
      await store.put('stays', '1');
      await store.put('kept/1', 'x', { ttlMs: 40 });
      await store.put('kept/2', 'x', { ttlMs: 600_000 });
      const lease = await store.leases.grant({ ttlMs: 40 });
      await store.put('leased', 'x', { lease: lease.id });
      ttlMs = lease.ttlMs;
    }
    await sleep(ttlMs + 20);
    await using store = await open({ path });
    assert.is(await store.get('kept/1'), undefined);
    assert.is(await store.get('leased'), undefined);
    assert.is(await store.count({ prefix: '' }), 2);
    const { succeeded } = await store.txn({
      compare: [{ key: 'kept/1', version: 0 }],
      then: [{ type: 'put', key: 'kept/1', value: 'y' }],
    });
    assert.ok(succeeded);
  }));

test('reads show no key whose time has just come', () =>
  inDirectory(async (path) => {
    await using store = await open({ path });
    for (let round = 0; round < 12; round++) {
      const key = `key ${round}`;
      const { revision } = await store.put(key, 'x', { ttlMs: 10 });
      await sleep(12);
      if (round % 3 === 0) assert.is(await store.get(key), undefined);
      if (round % 3 === 1) assert.is(await store.count({ prefix: 'key' }), 0);
      if (round % 3 === 2) for await (const entry of store.scan()) assert.unreachable(entry.key.toString());
      assert.ok(await store.get(key, { revision }), 'the past shows it');
    }
  }));

test.run();
