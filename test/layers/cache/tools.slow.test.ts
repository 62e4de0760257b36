/** Tests a cache with other processes: a guest, the command, an export, an import and a restore. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { connect, open, type Tuple } from '../../../src/index.ts';
import { KvorumKeyv } from '../../../src/layers/adapters/keyv.ts';
import { cache } from '../../../src/layers/cache.ts';
import { participant } from '../../embedded/processes/participants.ts';
import { freePorts } from '../../support/free_ports.ts';
import { killAll, kvorum, serve, temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { entriesOf, fill, untilCounted, untilKeys } from './cache_lab.ts';

test.after(killAll);

/** Keys that look like those of a cache, which none governs. */
const FOREIGN: readonly Tuple[] = [
  ['cache', 'pages', 'evictable\0', 'k'],
  ['cache', 'pages', 'marks', 'mine'],
  ['cache', 'plain', 'bound'],
  ['cache', 'plain', 'evictable', 'own', 'k'],
  ['orders', 1],
];

async function served() {
  const [clientPort = 0, peerPort = 0] = await freePorts(2);
  const { endpoint: clientAddress } = await serve({ data: temporaryDirectory(), clientPort, peerPort });
  const run = async (...words: string[]): Promise<string> => {
    const { status, stdout, stderr } = await kvorum([...words, '--endpoints', clientAddress]);
    assert.is(status, 0, stderr);
    return stdout;
  };
  return { store: await connect({ endpoints: [clientAddress] }), run, clientAddress };
}

test("evicts a guest's entries, also when the owner of the directory is killed", async () => {
  const path = temporaryDirectory();
  const owner = await participant('stay', { path });
  await using store = await open({ path, shared: true });
  const pages = cache(store, 'pages', { maxKeys: 10 });
  await fill(pages, 0, 50);
  await untilKeys(store, 'pages', 10);
  await fill(pages, 50, 100);
  owner.child.kill('SIGKILL');
  await fill(pages, 100, 150);
  await untilKeys(store, 'pages', 10);
  assert.is(await pages.get('k149'), 1);
});

test('lists each cache with its bound and size, and counts its evictions', async () => {
  const { store: opened, run, clientAddress } = await served();
  await using store = opened;
  await store.maintenance.setQuota(entriesOf('plain'), { maxKeys: 5 });
  await fill(cache(store, 'pages', { maxKeys: 3 }), 0, 10);
  await fill(cache(store.withPrefix(['shop']), 'größe', { maxBytes: 1_000 }), 0, 1);
  await untilCounted(store, 3);
  await untilKeys(store, 'pages', 3);
  assert.equal(JSON.parse(await run('cache', 'list', '--json')), [
    { name: 'pages', view: '', counted: true, bytes: 105, keys: 3, maxBytes: 0, maxKeys: 3 },
    { name: 'größe', view: '["shop"]', counted: true, bytes: 43, keys: 1, maxBytes: 1_000, maxKeys: 0 },
  ]);
  assert.match(await run('cache', 'list'), /^pages +- +105 +- +3 +3$/m);
  assert.match(
    await (await fetch(`http://${clientAddress}/metrics`)).text(),
    /^kvorum_cache_evictions_total 7$/m,
  );
});

test('exports caches only when asked, and evicts only their entries after an import and a restore', async () => {
  const [from, to] = await Promise.all([served(), served()]);
  await using source = from.store;
  await using target = to.store;
  for (const key of FOREIGN) await source.put(key, '"mine"');
  await fill(cache(source, 'pages', { maxKeys: 100 }), 0, 20);
  await new KvorumKeyv(cache(source, 'pages', { maxKeys: 100 })).set('prices::tea', '4');
  await untilCounted(source);
  const file = join(temporaryDirectory(), 'all.jsonl');
  assert.match(await from.run('export', file), /exported 5 records.*\nleft out 23 keys of caches/);
  assert.not.match(readFileSync(file, 'utf8'), /k19|maxKeys/);
  assert.match(await from.run('export', file, '--caches'), 'exported 28 records');
  await to.run('import', file);
  const { revision } = await target.put('imported', '');
  const assertEvicted = async (): Promise<void> => {
    await cache(target, 'pages', { maxKeys: 4 }).set('new', 1);
    // The quota also counts the first foreign key.
    await untilKeys(target, 'pages', 3);
    assert.equal(
      (await target.getMany(FOREIGN)).map(String),
      FOREIGN.map(() => '"mine"'),
    );
  };
  await assertEvicted();
  await target.deleteRange({ prefix: ['cache'] });
  await to.run(
    'restore',
    '--into-cluster',
    '--prefix',
    '["cache"]',
    '--tuple',
    '--revision',
    `${revision}`,
    '--yes',
  );
  assert.is(await target.count(entriesOf('pages')), 21);
  await assertEvicted();
});

test.run();
