/** Tests the warning of a put with `keepTtl` that detaches a key from its lease. */
import { cpSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { type EmbeddedStore, type Logger, open, silentLogger } from '../../src/index.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

const KEEP = { keepTtl: true };

function recording(): { codes: unknown[]; logger: Logger } {
  const codes: unknown[] = [];
  return { codes, logger: { ...silentLogger, warn: (_, fields) => void codes.push(fields?.['warning']) } };
}

async function leased(store: EmbeddedStore, key: string) {
  const lease = await store.leases.grant({ ttlMs: 60_000 });
  await store.put(key, '1', { lease });
  return lease;
}

const DROPS: Record<string, (store: EmbeddedStore, key: string) => Promise<unknown>> = {
  put: (store, key) => store.put(key, '2', KEEP),
  batch: (store, key) => store.batch([{ type: 'put', key, value: '2', ...KEEP }]),
  transaction: (store, key) => store.transaction(async (tx) => tx.put(key, '2', KEEP)),
};

for (const [name, drop] of Object.entries(DROPS))
  test(`warns once when a ${name} with keepTtl drops a lease`, async () => {
    const { codes, logger } = recording();
    await using store = await open({ memory: true, logger });
    for (const key of ['a', 'b']) {
      await leased(store, key);
      await drop(store, key);
    }
    assert.equal(codes, ['KVORUM_LEASE_DROPPED']);
  });

test('is silent when the lease stays, or when the put says nothing of keeping', async () => {
  const { codes, logger } = recording();
  await using store = await open({ memory: true, logger });
  const lease = await leased(store, 'a');
  await store.put('a', '2', { ...KEEP, lease });
  await store.increment('a', KEEP);
  await store.put('a', '3');
  await store.put('a', '4', KEEP);
  assert.equal(codes, []);
});

test('is silent when a restart replays such a put', async () => {
  const [path, copy] = [temporaryDirectory(), temporaryDirectory()];
  await using first = await open({ path, logger: silentLogger });
  await leased(first, 'a');
  await first.put('a', '2', KEEP);
  cpSync(path, copy, { recursive: true, filter: (name) => !/LOCK|shared\./.test(name) });
  const { codes, logger } = recording();
  await using second = await open({ path: copy, logger });
  assert.is(Buffer.from((await second.get('a'))!).toString(), '2');
  assert.not.ok(codes.includes('KVORUM_LEASE_DROPPED'));
});

test.run();
