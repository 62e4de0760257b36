/** Tests a downgrade. The previous release opens this release's data whatever its recorded level. */

import * as assert from 'uvu/assert';
import { open, richCodec, type Store, startServer } from '../../src/index.ts';
import { collection } from '../../src/layers/collections.ts';
import { log } from '../../src/layers/log.ts';
import { queue } from '../../src/layers/queue.ts';
import { SUPPORTED_LEVEL } from '../../src/node/upgrade/features.ts';
import { codeOf } from '../support/outcomes.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';
import { contentOf, fill, stateOf } from './content.ts';
import { levelOf, PREVIOUS_RELEASE, previousLibrary } from './kept_program.ts';
import { checkLayers, fillLayers } from './layers.ts';
import { LARGE, separates } from './level_4.ts';
import { serveAtCustomAddress } from './level_5.ts';
import { marksIn } from './term_marks.ts';

const PREVIOUS_LEVEL = levelOf(PREVIOUS_RELEASE);
const previous = await previousLibrary();
const current = { open, startServer, richCodec, collection, log, queue };
type Library = typeof current;

async function grantAction({ auth }: Store): Promise<void> {
  await auth.addRole('keepers');
  await auth.grantAction('keepers', 'replica');
}

async function claimAtQuota(store: Store, library: Library): Promise<void> {
  const jobs = library.queue(store, 'jobs');
  await jobs.enqueue('x');
  await store.maintenance.setQuota(['queue', 'jobs'], { maxBytes: 1 });
  await until(async () => (await store.maintenance.quotas()).every(({ counted }) => counted));
  await (await jobs.claim({ waitMs: 30_000 }))!.ack();
}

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

/** Each of these logs a command or a record that an early release lacks. */
const USES: Readonly<Record<string, (library: Library, path: string) => Promise<void>>> = {
  'granted an action': inStore(grantAction),
  'emptied a queue at its quota': inStore(claimAtQuota),
  'rotated the token secret': inStore(rotateSecret),
  'taken a custom address': async (library, path) => (await serveAtCustomAddress(library, path)).stop(),
};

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

test('a store opens in the previous release, and again in this one', async () => {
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
});

test('the previous release reads separated values', async () => {
  const path = temporaryDirectory();
  assert.is(await separates(await open({ path }), path), true);
  for (const library of [previous, current]) {
    await using store = await library.open({ path });
    assert.is(new TextDecoder().decode(await store.get('large')), LARGE);
  }
});

for (const finish of ['automatic', 'manual'] as const)
  test(`the previous release ${finish === 'manual' ? 'opens' : 'refuses'} a store that has filled memtables with upgrade.finish: ${finish}`, async () => {
    const path = temporaryDirectory();
    const keys = Array.from({ length: 2_000 }, (_, i) => `large/${i}`);
    const putAll = async (library: Pick<Library, 'open'>, some: string[]): Promise<void> => {
      const config = { upgrade: { finish }, storage: { memtableSizeBytes: 1024 * 1024 } };
      await using store = await library.open({ path, config });
      await Promise.all(some.map((key) => store.put(key, key + LARGE)));
    };
    await putAll(previous, keys.slice(0, 1_000));
    await putAll(current, keys.slice(1_000));
    if (finish === 'automatic') assert.is(await codeOf(previous.open({ path })), 'UNSUPPORTED_VERSION');
    await using store = await (finish === 'manual' ? previous : current).open({ path });
    for (const key of keys) assert.is(new TextDecoder().decode(await store.get(key)), key + LARGE);
  });

for (const [what, use] of Object.entries(USES))
  for (const [name, library] of Object.entries({ previous, current }))
    test(`the previous release reopens its store when the ${name} one has ${what}`, async () => {
      const path = temporaryDirectory();
      let store = await previous.open({ path });
      await store.put('a', '1');
      await store.close();
      await use(library, path);
      store = await open({ path });
      await store.increment('n');
      await store.put('of this release', 'x');
      const state = await stateOf(store);
      await store.close();
      store = await previous.open({ path });
      assert.equal(await stateOf(store), state);
      await store.close();
    });

test("the previous release reads this one's rich values, indexes, marks, jobs and schedules", async () => {
  const path = temporaryDirectory();
  {
    // By default, a log's first append raises the level.
    await using store = await open({ path, config: { upgrade: { finish: 'manual' } } });
    await fillLayers(current, store, PREVIOUS_LEVEL);
  }
  await using store = await previous.open({ path });
  await checkLayers(previous, store, PREVIOUS_LEVEL);
});

test('the previous release refuses a store that has used a new feature, and harms none of it', async () => {
  const path = temporaryDirectory();
  await (await previous.open({ path })).close();
  {
    await using store = await open({ path });
    await fillLayers(current, store, SUPPORTED_LEVEL);
  }
  assert.is(await codeOf(previous.open({ path })), 'UNSUPPORTED_VERSION');
  await using store = await open({ path });
  await checkLayers(current, store, SUPPORTED_LEVEL);
});

test.run();
