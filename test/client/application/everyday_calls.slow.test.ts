/** Tests `update`, conditional writes, `getMany`, pages, views below a prefix and `watchRevisions`. */
// needs: nats-server
import * as assert from 'uvu/assert';
import type { PageOptions, RevisionUpdate } from '../../../src/client/types/store_types.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { codeOf, rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { until } from '../../support/waiting.ts';
import { itemsOf } from '../options/world.ts';
import { contentsOf, numbered, putAll, putNumbered, shown, testOnEveryStore } from './every_store.ts';

const testEach = testOnEveryStore(requireBinaries(['nats-server'])?.['nats-server']);

testEach(
  'update creates and changes a key, rejects undefined, and loses nothing when calls overlap',
  async (store) => {
    await Promise.all(Array.from({ length: 8 }, () => store.update('a', async (old = '') => `${old}x`)));
    assert.is(await store.update('a', (old) => `${old}y`, { ttlMs: 60_000 }), 'xxxxxxxxy');
    const { expiresAtMs } = (await store.getEntry('a'))!;
    await store.update('a', () => 'kept');
    assert.equal([typeof expiresAtMs, (await store.getEntry('a'))?.expiresAtMs], ['number', expiresAtMs]);
    await rejects(
      store.update('a', () => undefined),
      'INVALID_ARGUMENT',
    );
    assert.is(await store.get('a'), 'kept');
  },
);

testEach('writes only when ifAbsent or ifRevision holds', async (store) => {
  const codes = await Promise.all(
    ['1', '1', '1'].map((value) => codeOf(store.put('a', value, { ifAbsent: true }))),
  );
  assert.equal(codes.sort(), ['CONDITION_FAILED', 'CONDITION_FAILED', 'fine']);
  const stale = (await store.getEntry('a'))!.modRevision;
  const { revision } = await store.put('a', '2', { ifRevision: stale });
  const { details } = await rejects(store.put('a', '3', { ifRevision: stale }), 'CONDITION_FAILED');
  assert.equal(details, { modRevision: revision });
  await rejects(store.delete('a', { ifRevision: stale }), 'CONDITION_FAILED');
  await rejects(store.delete('a', { ifRevision: 0 }), 'CONDITION_FAILED');
  for (const options of [
    { ifRevision: undefined },
    { ifRevision: -1 },
    { ifAbsent: true, ifRevision: 1 },
    { ifAbsent: true, appendRevision: true },
  ])
    await rejects(store.put('a', '3', options), 'INVALID_ARGUMENT');
  await rejects(store.delete('a', { ifRevision: undefined }), 'INVALID_ARGUMENT');
  assert.is(await contentsOf(store), 'a=2');
  assert.is((await store.delete('a', { ifRevision: revision })).deleted, true);
  assert.is((await store.delete('a', { ifRevision: 0 })).deleted, false);
  assert.match(
    (await rejects(store.put('a', '3', { ifRevision: revision }), 'CONDITION_FAILED')).message,
    'does not exist',
  );
});

testEach('getMany reads one revision when batches overtake it', async (store) => {
  const keys = Array.from({ length: 1_200 }, (_, at) => (at % 2 === 0 ? 'a' : 'b'));
  const { revision } = await putAll(store, 'a=0 b=0');
  let isReading = true;
  const writing = (async () => {
    for (let n = 1; isReading; n++) await putAll(store, `a=${n} b=${n}`);
  })();
  const distinct: number[] = [];
  await until(async () => {
    const values = await store.getMany(keys);
    return distinct.push(new Set(values).size) >= 3 && values[0] !== '0';
  });
  isReading = false;
  await writing;
  assert.equal([...new Set(distinct)], [1]);
  assert.equal(await store.getMany(['b', 'none', 'a'], { revision }), ['0', undefined, '0']);
});

testEach('pages through a range in both orders when keys are deleted between pages', async (store) => {
  for (const [reverse, expected] of [
    [false, 'p/=0 p/1=1|p/2=2 p/3=3'],
    [true, 'p/3=3 p/2=2|p/1=1 p/=0'],
  ] as const) {
    await putAll(store, 'a=x p/=0 p/1=1 p/2=2 p/3=3 z=x');
    const options = { prefix: 'p/', limit: 2, reverse };
    const first = await store.page(options);
    await store.delete(first.entries.at(-1)!.key);
    const second = await store.page({ ...options, cursor: first.cursor });
    assert.equal([`${shown(first.entries)}|${shown(second.entries)}`, second.cursor], [expected, undefined]);
  }
});

testEach('rejects a cursor when it is altered or comes from another range, order or view', async (store) => {
  await putAll(store, 'p/1=1 p/2=2 q/1=1 q/2=2');
  const cursor = (await store.page({ prefix: 'p/', limit: 1 })).cursor!;
  const altered = [...cursor].map(
    (one, at) => cursor.slice(0, at) + (one === 'A' ? 'B' : 'A') + cursor.slice(at + 1),
  );
  const wrong: readonly PageOptions[] = [
    ...[...altered, cursor.slice(0, -1), `${cursor}A`, '!', 5 as never].map((cursor) => ({
      prefix: 'p/',
      cursor,
    })),
    ...[{ prefix: 'q/', cursor }, { cursor }, { prefix: 'p/', reverse: true, cursor }],
  ];
  for (const options of wrong) await rejects(store.page(options), 'INVALID_ARGUMENT');
  const ofView = (await store.withPrefix('p/').page({ limit: 1 })).cursor;
  await rejects(store.withPrefix('q/').page({ cursor: ofView }), 'INVALID_ARGUMENT');
  assert.is(shown((await store.page({ prefix: 'p/', cursor: '' })).entries), 'p/1=1 p/2=2');
});

testEach('a view reads, writes and watches nothing outside its prefix', async (store) => {
  const OUTSIDE = 'a=x t=x t/=x t0=x z=x';
  const view = store.withPrefix('t').withPrefix('/');
  const [events, revisions] = [view.watch({ prevKv: true }), view.watchRevisions()];
  await putAll(store, OUTSIDE);
  await putAll(view, 'a=1 z=2');
  await view.put('a', '3');
  const everything = 'a=3 z=2';
  assert.equal([await view.get('a'), await store.get('t/a'), await view.count()], ['3', '3', 2]);
  for (const bounds of [{}, { prefix: '' }, { gte: '' }, { gt: '' }, { lte: Uint8Array.of(0xff) }]) {
    assert.is(shown((await view.range(bounds)).entries), everything);
    assert.is(shown((await itemsOf(view.scan({ ...bounds, reverse: true }))).reverse()), everything);
    assert.is(shown((await view.page(bounds)).entries), everything);
    assert.is(await view.transaction(async (tx) => shown((await tx.range(bounds)).entries)), everything);
  }
  assert.is(await view.count({ lte: '' }), 0);
  await rejects(view.get(''), 'INVALID_ARGUMENT');
  const [nested] = (await view.txn({ compare: [{ key: 'a', value: '3' }], then: [{ type: 'range' }] }))
    .results;
  assert.is(nested?.type === 'range' && shown(nested.entries), everything);
  const seen = await itemsOf(events, 3);
  assert.equal([shown(seen), seen[2]!.previous?.key], ['a=1 z=2 a=3', 'a']);
  assert.equal((await itemsOf(revisions, 2)).map(describe), ['changes a=1 z=2', 'changes a=3']);
  await view.increment('n');
  await view.touch('a', { ttlMs: 60_000 });
  await view.delete('z');
  await using lock = await view.lock('lock');
  assert.is(await store.count('t/lock'), 1);
  await lock.release();
  await view.transaction((tx) => tx.deleteRange({ end: 'b' }));
  assert.is((await view.deleteRange({ prefix: '' })).deleted, 1);
  assert.is(await contentsOf(store), OUTSIDE);
});

testEach('a tuple prefix selects only longer tuples when other keys share its bytes', async (store) => {
  const tuples = store.withTupleKeys();
  const inside = [
    ['u', 'x'],
    ['u', 2],
    ['u', 10],
    ['u', 10, true],
  ];
  for (const key of [['u'], ['u\0'], ['u\0', 1], ['us', 1], ...inside]) await tuples.put(key, '');
  const keysOf = (entries: readonly { key: unknown }[]) => entries.map(({ key }) => key);
  assert.equal(keysOf(await itemsOf(tuples.scan(['u']))), inside);
  const view = tuples.withPrefix(['u']);
  assert.equal(
    keysOf((await view.range()).entries),
    inside.map((key) => key.slice(1)),
  );
  await rejects(view.put(Uint8Array.of(0xff, 0), ''), 'INVALID_ARGUMENT');
  assert.match(
    (await rejects(tuples.put(['u', 2], '', { ifAbsent: true }), 'CONDITION_FAILED')).message,
    '["u", 2]',
  );
  assert.is((await view.deleteRange({ prefix: [] })).deleted, 4);
  await store.put('text', '');
  await rejects(tuples.range(), 'UNSUPPORTED');
});

function describe(update: RevisionUpdate<string, string>): string {
  if (update.type === 'progress') return 'progress';
  return `${update.type} ${shown(update.type === 'state' ? update.entries : update.events)}`;
}

testEach(
  'watchRevisions yields the state at one revision, then the writes that overtook it',
  async (store) => {
    await putNumbered(store, 1_500);
    const seen: unknown[] = [];
    let written = 0;
    for await (const update of store.watchRevisions({ prefix: 'n/', withState: true })) {
      written ||= (await store.deleteRange({ start: numbered(1_498) })).revision;
      const age = written - update.revision;
      if (update.type === 'state') seen.push([update.entries.length, update.more, age]);
      else if (seen.push([describe(update), age])) break;
    }
    assert.equal(seen, [
      [1_000, true, 1],
      [500, false, 1],
      ['changes n/1498=undefined n/1499=undefined', 0],
    ]);
    assert.equal(
      (await itemsOf(store.watchRevisions({ prefix: 'none/', withState: true }), 1)).map(describe),
      ['state '],
    );
    await rejects(itemsOf(store.watchRevisions({ withState: true, fromRevision: 1 })), 'INVALID_ARGUMENT');
  },
);

testEach('watchRevisions yields whole revisions when it resumes, until they are compacted', async (store) => {
  const { revision } = await putAll(store, 'p/a=1 p/b=1 other=1');
  await store.put('other', '2');
  await putAll(store, 'p/a=2 p/b=2');
  const last = await store.delete('p/a');
  const from = (fromRevision: number, count: number) =>
    itemsOf(store.watchRevisions({ prefix: 'p/', fromRevision }), count);
  const all = await from(revision, 3);
  assert.equal(all.map(describe), ['changes p/a=1 p/b=1', 'changes p/a=2 p/b=2', 'changes p/a=undefined']);
  assert.equal(
    all.map((update) => update.revision - revision),
    [0, 2, 3],
  );
  assert.equal(await from(revision + 1, 2), all.slice(1));
  await store.maintenance.compact(last.revision);
  await rejects(from(revision, 1), 'COMPACTED');
});

testEach(
  'watchRevisions reports progress when only other keys change, never before its start',
  async (store) => {
    const { revision } = await store.put('other', '');
    const controller = new AbortController();
    const options = { prefix: 'p/', signal: controller.signal };
    const watch = (ahead: number, progressMs: number) => {
      const seen: string[] = [];
      const ended = (async () => {
        for await (const update of store.watchRevisions({
          ...options,
          progressMs,
          fromRevision: revision + ahead,
        }))
          seen.push(`${update.type} ${update.revision - revision}`);
      })();
      return { seen, ended };
    };
    const [near, far, unasked] = [watch(1, 10), watch(4, 10), watch(1, 3_600_000)];
    for (let ahead = 1; ahead <= 4; ahead++) {
      await store.put('other', '');
      await until(() => near.seen.includes(`progress ${ahead}`), 'progress');
    }
    await until(() => far.seen.includes('progress 4'));
    controller.abort();
    await Promise.all([near.ended, far.ended, unasked.ended]);
    // A node also reports progress to all watches every 5 s, which must not be what the others saw.
    assert.not.ok([1, 2, 3].every((ahead) => unasked.seen.includes(`progress ${ahead}`)));
    // Resuming after the revision just before the start repeats nothing, so that one may be reported.
    assert.equal(
      [near.seen.filter((one) => one !== 'progress 0'), far.seen.filter((one) => one !== 'progress 3')],
      [[1, 2, 3, 4].map((ahead) => `progress ${ahead}`), ['progress 4']],
    );
  },
);

test.run();
