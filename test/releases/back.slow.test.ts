/** Tests a downgrade. The previous release opens this release's data at each level that it supports. */

import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { startEmbeddedNode } from '../../src/embedded/embedded_node.ts';
import { keepProcessAlive } from '../../src/foundation/close_on_exit.ts';
import { silentLogger } from '../../src/foundation/observability/logger.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { open, richCodec, type Store, startServer } from '../../src/index.ts';
import { collection } from '../../src/layers/collections.ts';
import { queue } from '../../src/layers/queue.ts';
import { MARKED_LEVEL } from '../../src/node/upgrade/features.ts';
import { NodeDisk } from '../../src/storage/disk/node_disk.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';
import { contentOf, fill, stateOf } from './content.ts';
import { extractFiles, readFixture } from './kept_files.ts';
import { FIXTURES_DIR, KEPT_RELEASES, levelOf, PREVIOUS_RELEASE, previousLibrary } from './kept_program.ts';
import { checkLayers, fillLayers } from './layers.ts';
import { LARGE, separates } from './level_4.ts';
import { serveAtCustomAddress } from './level_5.ts';
import { marksIn } from './term_marks.ts';

const PREVIOUS_LEVEL = levelOf(PREVIOUS_RELEASE);
const previous = await previousLibrary();
const current = { open, startServer, richCodec, collection, queue };
type Library = typeof current;

async function storedLevel(path: string): Promise<number> {
  const options = { path, disk: new NodeDisk(), config: parseConfig({}), logger: silentLogger };
  const node = await keepProcessAlive(() => startEmbeddedNode(options));
  const { level } = await node.features.status();
  await keepProcessAlive(() => node.stop());
  return level;
}

/** Needs level 1 or 2. */
async function grantAction({ auth }: Store, level: number): Promise<void> {
  await auth.addRole('keepers');
  await auth.grantAction('keepers', level === 1 ? 'backup' : 'replica');
}

/** Needs level 3. */
async function claimAtQuota(store: Store, library: Library): Promise<void> {
  const jobs = library.queue(store, 'jobs');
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

const inStore =
  (use: (store: Store, library: Library) => Promise<void>) => async (library: Library, path: string) => {
    await using store = await library.open({ path });
    await use(store, library);
  };

/** What raises a store to each level, from 1 on. */
const RAISES: readonly ((library: Library, path: string) => Promise<void>)[] = [
  inStore((store) => grantAction(store, 1)),
  inStore((store) => grantAction(store, 2)),
  inStore(claimAtQuota),
  inStore(rotateSecret),
  async (library, path) => (await serveAtCustomAddress(library, path)).stop(),
];

test('the marks of all terms survive an upgrade, a downgrade and an upgrade', async () => {
  const path = temporaryDirectory();
  for (const library of [previous, current, previous, current]) {
    await using store = await library.open({ path });
    await store.put('a', 'b');
    // The next start must not find the mark in the log.
    await store.maintenance.compact((await store.put('a', 'c')).revision, { physical: true });
  }
  assert.is((await marksIn(path)).length, 4);
});

test('a store that uses no new feature opens in the previous release, and again in this one', async () => {
  const path = temporaryDirectory();
  let store = await open({ path });
  await fill(store);
  const content = await contentOf(store);
  await store.close();
  store = await previous.open({ path });
  assert.equal(await contentOf(store), content);
  const { revision } = await store.put('of the previous release', 'x');
  await store.close();
  store = await open({ path });
  assert.is((await store.getEntry('of the previous release'))?.modRevision, revision);
  await store.close();
  assert.is(await storedLevel(path), 0);
});

test('a new store separates large values at once, unless its upgrades are finished by hand', async () => {
  const [path, manual] = [temporaryDirectory(), temporaryDirectory()];
  assert.is(await separates(await open({ path }), path), true);
  assert.is(await storedLevel(path), 0);
  for (const library of [previous, current]) {
    await using store = await library.open({ path });
    assert.is(new TextDecoder().decode(await store.get('large')), LARGE);
  }
  const config = { upgrade: { finish: 'manual' } } as const;
  assert.is(await separates(await open({ path: manual, config }), manual), false);
});

for (const release of KEPT_RELEASES.filter((one) => levelOf(one) > 0 && levelOf(one) < MARKED_LEVEL))
  test(`leaves a store of release ${release} unmarked when a feature needs only that release's level`, async () => {
    const path = temporaryDirectory();
    extractFiles(readFixture(join(FIXTURES_DIR, release, 'closed.json.gz')).files, path);
    await RAISES[levelOf(release) - 1]!(current, path);
    assert.is(await storedLevel(path), levelOf(release));
  });

// A store that a later release has created skips the lower levels.
for (let level: number = MARKED_LEVEL; level <= PREVIOUS_LEVEL; level++)
  for (const [name, raiser] of Object.entries({ previous, current }))
    test(`the previous release reopens its store when the ${name} one has raised it to level ${level}`, async () => {
      const path = temporaryDirectory();
      let store = await previous.open({ path });
      await store.put('a', '1');
      await store.close();
      await RAISES[level - 1]!(raiser, path);
      store = await open({ path });
      // Neither write needs a higher level.
      await store.increment('n');
      await store.put('of this release', 'x');
      const state = await stateOf(store);
      await store.close();
      assert.is(await storedLevel(path), level);
      store = await previous.open({ path });
      assert.equal(await stateOf(store), state);
      await store.close();
    });

test("the previous release reads this one's rich values, indexes, marks, jobs and schedules", async () => {
  const path = temporaryDirectory();
  {
    await using store = await open({ path });
    await fillLayers(current, store, PREVIOUS_LEVEL);
  }
  await using store = await previous.open({ path });
  await checkLayers(previous, store, PREVIOUS_LEVEL);
});

test.run();
