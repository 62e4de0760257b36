/**
 * Tests a downgrade. An earlier release opens this release's data at every feature level that it supports.
 */
// waits: for nodes that start and stop

import { renameSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import * as assert from 'uvu/assert';
import { startEmbeddedNode } from '../../src/embedded/embedded_node.ts';
import { keepProcessAlive } from '../../src/foundation/close_on_exit.ts';
import { silentLogger } from '../../src/foundation/observability/logger.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { connect, open, richCodec, type Store, startServer } from '../../src/index.ts';
import { collection } from '../../src/layers/collections.ts';
import { queue } from '../../src/layers/queue.ts';
import { readIdentity } from '../../src/node/directory/identity.ts';
import { readLineageFile } from '../../src/node/directory/lineage_record.ts';
import { NodeDisk } from '../../src/storage/disk/node_disk.ts';
import { readManifest } from '../../src/storage/tables/format/manifest.ts';
import { freePorts } from '../support/free_ports.ts';
import { codeOf } from '../support/outcomes.ts';
import { killAll, kvorum, serve, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';
import { contentOf, fill, stateOf } from './content.ts';
import { KEPT_RELEASES, levelOf, unpackProgram } from './kept_program.ts';
import { type Library, serveAtCustomAddress } from './level_5.ts';

const importLibrary = (index: string): Promise<Library & { connect: typeof connect }> =>
  import(pathToFileURL(index).href);

async function storedLevel(path: string): Promise<number> {
  const options = { path, disk: new NodeDisk(), config: parseConfig({}), logger: silentLogger };
  const node = await keepProcessAlive(() => startEmbeddedNode(options));
  const { level } = await node.features.status();
  await keepProcessAlive(() => node.stop());
  return level;
}

async function marksIn(path: string): Promise<string[]> {
  const disk = new NodeDisk();
  const { lineage } = await readLineageFile(disk, path, (await readIdentity(disk, path))!.clusterId);
  return lineage.terms.map(({ mark }) => mark).filter((mark) => mark !== '');
}

/** Needs level 1 or 2. The release that created the store goes to its highest level up to 3 instead. */
async function grantAction({ auth }: Store, level: number): Promise<void> {
  await auth.addRole('keepers');
  await auth.grantAction('keepers', level === 1 ? 'backup' : 'replica');
}

/** Needs level 3. */
async function claimAtQuota(store: Store): Promise<void> {
  const jobs = queue(store, 'jobs');
  await jobs.enqueue('x');
  await store.maintenance.setQuota(['queue', 'jobs'], { maxBytes: 1 });
  await until(async () => (await store.maintenance.quotas()).every(({ counted }) => counted));
  await (await jobs.claim({ waitMs: 30_000 }))!.ack();
}

/** Needs level 4. */
async function rotateSecret({ auth }: Store): Promise<void> {
  await auth.addUser('root', undefined);
  await auth.grantRole('root', 'root');
  await auth.enable();
  await auth.rotate();
}

/** The calls that raise a store to each level, from 1 to 4. Level 5 takes a server. */
const RAISES = [grantAction, grantAction, claimAtQuota, rotateSecret];

test('the marks of all terms survive an upgrade, a downgrade as the manual says, and an upgrade', async () => {
  const path = temporaryDirectory();
  const earlier = await importLibrary(unpackProgram('0.7.0').index);
  for (const library of [earlier, { open }, earlier, { open }]) {
    const store = await library.open({ path });
    await store.put('a', 'b');
    // The next start must not find the mark in the log.
    await store.maintenance.compact((await store.put('a', 'c')).revision, { physical: true });
    await store.close();
    if (library !== earlier && (await marksIn(path)).length === 2)
      renameSync(join(path, 'lineage.latest'), join(path, 'lineage.json'));
  }
  assert.is((await marksIn(path)).length, 4);
});

test('a store that uses no new feature opens in each earlier release, and again in this one', async () => {
  const path = temporaryDirectory();
  let store = await open({ path });
  await fill(store);
  for (const release of KEPT_RELEASES) {
    const content = await contentOf(store);
    await store.close();
    const before = await (await importLibrary(unpackProgram(release).index)).open({ path });
    assert.equal(await contentOf(before), content, release);
    const { revision } = await before.put(`of ${release}`, 'x');
    await before.close();
    store = await open({ path });
    assert.is((await store.getEntry(`of ${release}`))?.modRevision, revision, release);
  }
  await store.close();
  assert.is(await storedLevel(path), 0);
});

const LARGE = 'x'.repeat(2_000);

/** Writes and flushes large values. Returns whether the tree has separated any. */
async function separates(store: Store, path: string): Promise<boolean> {
  const { revision } = await store.put('large', LARGE);
  await store.maintenance.compact(revision, { physical: true });
  await store.close();
  return (await readManifest(new NodeDisk(), `${path}/tree`))!.levels.values.size > 0;
}

test('an upgraded store separates large values only when its upgrade is finished', async () => {
  const earlier = await importLibrary(unpackProgram('0.4.0').index);
  const path = temporaryDirectory();
  const first = await earlier.open({ path });
  await first.put('small', 'x');
  await first.close();
  assert.is(await separates(await open({ path }), path), false);
  const again = await earlier.open({ path });
  assert.is((await again.get('large'))?.length, LARGE.length);
  await again.close();
  assert.match(
    (await kvorum(['upgrade', 'status', '--data', path])).stdout,
    'not enabled yet: storing large',
  );
  assert.is((await kvorum(['upgrade', 'finish', '--data', path])).status, 0);
  assert.is(await separates(await open({ path }), path), true);
  assert.is(await codeOf(earlier.open({ path })), 'UNSUPPORTED_VERSION');
});

test('a new store separates large values at once, unless its upgrades are finished by hand', async () => {
  const [path, manual] = [temporaryDirectory(), temporaryDirectory()];
  assert.is(await separates(await open({ path }), path), true);
  assert.is(await storedLevel(path), 0);
  for (const release of KEPT_RELEASES.filter((one) => levelOf(one) > 0)) {
    const earlier = await importLibrary(unpackProgram(release).index);
    if (levelOf(release) < 4) assert.is(await codeOf(earlier.open({ path })), 'UNSUPPORTED_VERSION', release);
    else {
      await using reader = await earlier.open({ path });
      assert.is(new TextDecoder().decode(await reader.get('large')), LARGE, release);
    }
  }
  await using store = await open({ path });
  assert.is((await store.get('large'))?.length, LARGE.length);
  const config = { upgrade: { finish: 'manual' } } as const;
  assert.is(await separates(await open({ path: manual, config }), manual), false);
});

for (const release of KEPT_RELEASES.filter((one) => levelOf(one) > 0)) {
  const level = levelOf(release);
  for (const [raiser, isOwnRaise] of [
    [release, true],
    ['this release', false],
  ] as const)
    test(`release ${release} reopens its store when ${raiser} has raised it to level ${level}`, async () => {
      const earlier = await importLibrary(unpackProgram(release).index);
      const path = temporaryDirectory();
      let store = await earlier.open({ path });
      await store.put('a', '1');
      if (isOwnRaise && level < 5) await (level < 4 ? grantAction(store, level) : rotateSecret(store));
      await store.close();
      if (level === 5)
        await (await serveAtCustomAddress(isOwnRaise ? earlier : { open, startServer }, path)).stop();
      store = await open({ path });
      if (!isOwnRaise && level < 5) await RAISES[level - 1]!(store, level);
      // Neither write needs a higher level.
      await store.increment('n');
      await store.put('of this release', 'x');
      const state = await stateOf(store);
      await store.close();
      assert.is(await storedLevel(path), level);
      store = await earlier.open({ path });
      assert.equal(await stateOf(store), state);
      await store.close();
    });
}

for (const version of KEPT_RELEASES.filter((one) => levelOf(one) >= 3))
  test(`release ${version} and this one read each other's rich values, indexes, marks, jobs and schedules`, async () => {
    const current = { open, richCodec, collection, queue };
    const index = pathToFileURL(unpackProgram(version).index);
    const modules = ['index', 'collections', 'queue'].map(
      (name) => import(new URL(`${name}.js`, index).href),
    );
    const earlier: typeof current = Object.assign({}, ...(await Promise.all(modules)));
    const ann = { name: 'ANN', born: new Date(5), sums: new Map([['a', 2n ** 70n]]) };
    const openWith = async (release: typeof current, path: string) => {
      const store = await release.open({ path });
      const codec = release.richCodec<typeof ann>();
      const users = release.collection<typeof ann>(store, 'users', {
        codec,
        indexes: { pair: { fields: ['name', 'born'] }, lower: { by: ({ name }) => name.toLowerCase() } },
      });
      const undeclared = release.collection<typeof ann>(store, 'users', { codec });
      return { store, users, undeclared, jobs: release.queue<typeof ann>(store, 'jobs', { codec }) };
    };
    for (const [writing, reading] of [
      [earlier, current],
      [current, earlier],
    ] as const) {
      const path = temporaryDirectory();
      const writer = await openWith(writing, path);
      await writer.users.ready();
      await writer.undeclared.put(['shop', 1], ann);
      await writer.jobs.enqueueMany([{ payload: ann }, { payload: ann, id: 'urgent', priority: 5 }]);
      await writer.jobs.schedule('leap', ann, { cron: '0 7 29 2 *', timeZone: 'Europe/Berlin' });
      const schedules = await writer.jobs.schedules();
      await writer.store.close();

      const { store, users, jobs } = await openWith(reading, path);
      for (const found of [
        await users.findOne('pair', ['ANN', ann.born]),
        await users.findOne('lower', 'ann'),
      ])
        assert.equal([found?.id, found?.value], [['shop', 1], ann]);
      // Release 0.4.0 also returns the fields of a record that it does not know.
      const known = (all: object[]) => all.map((one) => ({ ...one, reachedMs: 0, gaps: 0 }));
      assert.equal(known(await jobs.schedules()), known(schedules));
      const job = await jobs.claim({ waitMs: 30_000 });
      assert.equal([job?.id, job?.payload], ['urgent', ann]);
      await store.close();
    }
  });

test('increment works against a node of release 0.2.0, which rejects new operations', async () => {
  const [clientPort, peerPort] = (await freePorts(2)) as [number, number];
  const { main } = unpackProgram('0.2.0');
  const node = await serve({ data: join(temporaryDirectory(), 'data'), clientPort, peerPort, main });
  await using store = await connect({ endpoints: [node.endpoint] });
  assert.equal([await store.increment('n'), await store.increment('n', { by: 4 })], [1, 5]);
  assert.is(await codeOf(store.put('n', '1', { keepTtl: true })), 'UNSUPPORTED');
  assert.is(await codeOf(store.txn({ then: [{ type: 'increment', key: 'n' }] })), 'UNSUPPORTED');
  assert.is(await store.increment('n'), 6);
});

test('release 0.4.0 refuses a store when its token secret has been rotated', async () => {
  const path = temporaryDirectory();
  {
    await using store = await open({ path });
    await rotateSecret(store);
  }
  const earlier = await importLibrary(unpackProgram('0.4.0').index);
  assert.is(await codeOf(earlier.open({ path })), 'UNSUPPORTED_VERSION');
  assert.is(await storedLevel(path), 4);
});

test('a rotation fails with UNSUPPORTED against a node of release 0.4.0, which goes on serving', async () => {
  const [clientPort, peerPort] = (await freePorts(2)) as [number, number];
  const { main } = unpackProgram('0.4.0');
  const node = await serve({ data: join(temporaryDirectory(), 'data'), clientPort, peerPort, main });
  await using store = await connect({ endpoints: [node.endpoint] });
  assert.is(await codeOf(store.auth.rotate()), 'UNSUPPORTED');
  assert.is(await store.increment('n'), 1);
});

test.after(killAll);

test.run();
