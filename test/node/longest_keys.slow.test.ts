/** Tests keys of the largest size with an expiry or a lease, whose index rows are longer than the keys. */
import { createWriteStream } from 'node:fs';
import { pipeline } from 'node:stream/promises';
import * as assert from 'uvu/assert';
import { open } from '../../src/index.ts';
import { MAX_KEY_BYTES } from '../../src/kv/model/limits.ts';
import { killAll, kvorum, reuseCommandProcess, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';

reuseCommandProcess();
test.after(killAll);

test('stores, flushes, restores and removes the longest keys with a TTL and with a lease', async () => {
  const directory = temporaryDirectory();
  const [path, file, restored] = ['first', 'snapshot', 'restored'].map((name) => `${directory}/${name}`);
  // So few keys per lease allow a leased key of any size.
  const config = { limits: { maxLeaseKeys: 10 } };
  const [expiring, counter, leased] = ['a', 'b', 'c'].map((letter) => letter.repeat(MAX_KEY_BYTES));
  const lease = 7n;
  {
    await using store = await open({ path: path!, config });
    await store.leases.grant({ id: lease, ttlMs: 3_600_000 });
    await store.put(expiring!, 'v', { ttlMs: 3_600_000 });
    await store.increment(counter!, { ttlMs: 3_600_000 });
    await store.put(leased!, 'v', { lease });
    await pipeline((await store.snapshot()).chunks, createWriteStream(file!));
  }
  assert.is((await kvorum(['restore', file!, '--data', restored!])).status, 0);
  for (const one of [path!, restored!]) {
    assert.is((await kvorum(['check', one])).status, 0);
    await using store = await open({ path: one, config });
    assert.is(await store.count({ prefix: '' }), 3);
    await store.leases.revoke(lease);
    await store.delete(counter!);
    await store.touch(expiring!, { ttlMs: 1 });
    await until(async () => (await store.count({ prefix: '' })) === 0, 'the last key expires');
  }
});

test.run();
