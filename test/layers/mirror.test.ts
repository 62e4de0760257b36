/** Tests `mirror` against real nodes in virtual time. */
import * as assert from 'uvu/assert';
import { jsonCodec, stringCodec } from '../../src/client/codecs.ts';
import { internalsOf } from '../../src/client/internals.ts';
import type { Store } from '../../src/client/types/store_types.ts';
import { type Mirror, mirror } from '../../src/layers/mirror.ts';
import { ClusterLab } from '../node/cluster_lab.ts';
import { codeOfSync, failureOfSync, rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { blockFor, useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';

useVirtualTime();

const maxStaleMs = 400;

async function withNodes(
  count: number,
  work: (store: Store<string, string>, lab: ClusterLab) => Promise<void>,
): Promise<void> {
  const lab = await ClusterLab.start(count);
  try {
    const leader = await lab.leader();
    const { store } = count === 1 ? leader : lab.follower(leader);
    await store.put('other', 'x');
    await work(store.withCodec(stringCodec), lab);
  } finally {
    for (const { store } of lab.nodes.values()) await store.close();
    await lab.stop();
  }
}

const putAll = (store: Store<string, string>, keys: readonly string[], value: string) =>
  store.batch(keys.map((key) => ({ type: 'put', key, value })));

test('loads a prefix of several pages, and applies each revision whole', () =>
  withNodes(1, async (store) => {
    const keys = Array.from({ length: 1_500 }, (_, i) => `f/${1000 + i}`);
    await putAll(store, keys, 'old');
    const copy = await mirror(store, 'f/');
    assert.equal(
      copy.entries(),
      keys.map((key) => [key, 'old']),
    );
    const seen: string[] = [];
    const stop = copy.onChange(({ revision, changes }) =>
      seen.push(`${revision} ${changes.length} ${copy.get('f/1000')} ${copy.get('f/2499')}`),
    );
    const { revision } = await putAll(store, keys, 'new');
    await copy.until(revision);
    stop();
    await store.put('f/0', 'first');
    await copy.until((await store.delete('f/1000')).revision);
    assert.equal(seen, [`${revision} 1500 new new`]);
    assert.equal([copy.has('f/1000'), copy.has('f/0'), copy.size], [false, true, 1_500]);
    assert.equal(copy.entries()[0], ['f/0', 'first']);
    await copy.until((await store.put('other', 'y')).revision);
  }));

test('takes tuples below a view, and drops a key when it expires', () =>
  withNodes(1, async (store) => {
    const view = store.withPrefix('tenant/').withCodec(jsonCodec<number | null>());
    await view.put(['f', 10], null);
    await view.put(['f', 9], 9, { ttlMs: 300 });
    const copy = await mirror(view, ['f']);
    assert.equal(copy.entries(), [
      [['f', 9], 9],
      [['f', 10], null],
    ]);
    assert.is(copy.get(['f', 10]), null);
    await until(() => !copy.has(['f', 9]));
  }));

test('rejects the tuple that is its prefix instead of calling it missing', () =>
  withNodes(1, async (store) => {
    await store.put(['config'], 'defaults');
    await store.put('text', 'inside');
    const copy = await mirror(store, ['config']);
    assert.match(failureOfSync(() => copy.get(['config'])).message, 'read it from the store');
    await rejects(() => copy.has(['config']), 'INVALID_ARGUMENT');
    assert.is((await mirror(store, 'text')).has('text'), true);
  }));

test('rejects a tuple whose part only begins like the last part of the prefix', () =>
  withNodes(1, async (store) => {
    await store.put(['f\0g', 1], 'outside');
    await store.put('f\xff', 'inside');
    const copy = await mirror(store, ['f']);
    assert.is(
      codeOfSync(() => copy.get(['f\0g', 1])),
      'INVALID_ARGUMENT',
    );
    assert.is(
      codeOfSync(() => copy.has(['f\0'])),
      'INVALID_ARGUMENT',
    );
    assert.is(copy.has(['f', 1]), false);
    assert.is((await mirror(store, 'f')).has('f\xff'), true);
  }));

/**
 * Opens a mirror whose load is stale and 25 writes behind, and whose watch takes a second for each write.
 * The store meanwhile gets `writesPerSecond` more.
 */
async function openBehind(store: Store<string, string>, writesPerSecond: number): Promise<Mirror<string>> {
  const prototype: typeof store = Object.getPrototypeOf(store);
  const { watchRevisions } = prototype;
  let written = 0;
  async function* slowly(updates: AsyncIterable<{ type: string }>): AsyncGenerator<unknown> {
    for await (const update of updates) {
      const writes = update.type === 'state' ? 25 : writesPerSecond;
      for (let i = 0; i < writes && written < 200; i++) await store.put('f/a', String(++written));
      blockFor(1_000);
      await sleep(5);
      yield update;
    }
  }
  Reflect.set(prototype, 'watchRevisions', function (this: unknown, ...call: unknown[]) {
    return slowly(Reflect.apply(watchRevisions, this, call));
  });
  try {
    return await mirror(store, 'f/', { maxStaleMs });
  } finally {
    prototype.watchRevisions = watchRevisions;
  }
}

test('opens when it needs more than ten seconds to catch up', () =>
  withNodes(1, async (store) => assert.is((await openBehind(store, 0)).get('f/a'), '25')));

test('fails to open when the store is written faster than it can follow', () =>
  withNodes(1, async (store) => void (await rejects(openBehind(store, 2), 'TIMEOUT'))));

test('stays fresh while nothing is written', () =>
  withNodes(3, async (store) => {
    const copy = await mirror(store, 'f/', { maxStaleMs });
    for (let i = 0; i < 10; i++) {
      await sleep(maxStaleMs / 4);
      assert.ok(copy.staleMs < maxStaleMs / 2);
    }
  }));

test('throws STALE while its node is cut off, and recovers afterwards', () =>
  withNodes(3, async (store, lab) => {
    const leader = await lab.leader();
    const { id } = lab.follower(leader);
    const hold = (held: boolean): void => {
      for (const other of lab.nodes.keys())
        if (other !== id) lab.network.setLink(other, id, { ...lab.network.fault(other, id), held });
    };
    const copy = await mirror(store, 'f/', { maxStaleMs });
    hold(true);
    await leader.store.put('f/a', 'new');
    await sleep(maxStaleMs);
    for (const read of [() => copy.get('f/a'), () => copy.has('f/a'), () => copy.size, () => copy.entries()])
      assert.is(codeOfSync(read), 'STALE');
    hold(false);
    await until(() => copy.staleMs < maxStaleMs);
    assert.is(copy.get('f/a'), 'new');
  }));

test('throws STALE when only its watch is silent, and reloads after a compaction', () =>
  withNodes(1, async (store) => {
    await putAll(store, ['f/kept', 'f/gone', 'f/changed'], 'old');
    const { channel } = internalsOf(store).core;
    const watch = channel.watch.bind(channel);
    let isFirst = true;
    channel.watch = async function* (request, options) {
      const isSilent = isFirst;
      isFirst = false;
      for await (const batch of watch(request, options)) if (!isSilent) yield batch;
    };
    const copy = await mirror(store, 'f/', { maxStaleMs });
    const seen: unknown[] = [];
    copy.onChange(({ changes }) => seen.push(changes));
    await store.delete('f/gone');
    await store.put('f/changed', 'new');
    await store.maintenance.compact((await store.put('other', 'y')).revision);
    await sleep(maxStaleMs);
    assert.is(
      codeOfSync(() => copy.size),
      'STALE',
    );
    await until(() => copy.staleMs < maxStaleMs);
    assert.equal(seen, [
      [
        { key: 'f/gone', value: undefined },
        { key: 'f/changed', value: 'new' },
      ],
    ]);
    assert.is(copy.size, 2);
  }));

test('throws STALE when the process was blocked or suspended and no timer has run since', () =>
  withNodes(1, async (store, lab) => {
    const copy = await mirror(store, 'f/', { maxStaleMs });
    const read = (times: number): string =>
      codeOfSync(() => {
        for (let i = 0; i < times; i++) copy.get('f/a');
      });
    const isStaleAfterBlock = async (reads: number): Promise<void> => {
      blockFor(maxStaleMs + 1);
      assert.is(read(reads), 'STALE');
      await until(() => copy.staleMs < maxStaleMs / 2);
    };
    assert.is(read(10), 'fine');
    await isStaleAfterBlock(1);
    assert.is(read(1_000), 'fine');
    await Promise.resolve();
    await isStaleAfterBlock(1);
    assert.is(read(1_000), 'fine');
    await isStaleAfterBlock(65);
    lab.node(1).ports.wallOffsetMs = 1_000;
    assert.is(read(1), 'STALE');
  }));

test('fails reads while the prefix exceeds maxBytes, and recovers when it shrinks', () =>
  withNodes(1, async (store) => {
    const errors: Error[] = [];
    const copy = await mirror(store, 'f/', { maxBytes: 1_000, onError: (error) => errors.push(error) });
    for (let i = 0; i < 5; i++) await copy.until((await store.put('f/a', 'x'.repeat(600))).revision);
    await rejects(copy.until((await store.put('f/b', 'x'.repeat(600))).revision), 'QUOTA_EXCEEDED');
    assert.match(failureOfSync(() => copy.get('f/a')).message, /at most 1000; raise maxBytes/);
    await rejects(mirror(store, 'f/', { maxBytes: 1_000 }), 'QUOTA_EXCEEDED');
    await store.delete('f/a');
    await until(() => codeOfSync(() => copy.size) === 'fine');
    assert.equal([copy.has('f/a'), copy.has('f/b'), errors.length], [false, true, 1]);
  }));

test('reports a bad value and a failing listener, and goes on', () =>
  withNodes(1, async (store) => {
    const errors: string[] = [];
    await store.put('f/bad', '1');
    const copy = await mirror(store.withCodec(jsonCodec()), 'f/', {
      onError: ({ message }) => errors.push(message),
    });
    copy.onChange(() => assert.unreachable('thrown'));
    copy.onChange(() => Promise.reject(new Error('rejected')));
    await store.put('f/bad', '{');
    await copy.until((await store.put('f/good', '2')).revision);
    await until(() => errors.length === 3);
    assert.match(errors.join(), /"f\/bad" cannot be decoded.*thrown,rejected/);
    assert.match(failureOfSync(() => copy.get('f/bad')).message, 'cannot be decoded');
    assert.is(
      codeOfSync(() => copy.entries()),
      'INVALID_ARGUMENT',
    );
    assert.equal([copy.get('f/good'), copy.has('f/bad'), copy.size], [2, true, 2]);
    await copy.until((await store.put('f/bad', '3')).revision);
    assert.is(copy.get('f/bad'), 3);
  }));

test('rejects wrong arguments, and keys outside its prefix', () =>
  withNodes(1, async (store) => {
    await rejects(mirror(store, undefined as never), 'INVALID_ARGUMENT');
    await rejects(mirror(store, 'f/', { maxStaleMs: 0 }), 'INVALID_ARGUMENT');
    await rejects(mirror(store, 'f/', { maxStaleMS: 500 } as never), 'INVALID_ARGUMENT');
    const copy = await mirror(store, 'f/');
    assert.match(failureOfSync(() => copy.get('a')).message, 'pass the whole key');
    await rejects(() => copy.has(['f/'] as never), 'INVALID_ARGUMENT');
    await rejects(() => copy.onChange(undefined as never), 'INVALID_ARGUMENT');
    await rejects(copy.until({ revision: 1 } as never), 'INVALID_ARGUMENT');
    await rejects(copy.until(1e6, { timeoutMs: 10 }), 'TIMEOUT');
    await rejects(copy.until(1e6, { signal: AbortSignal.abort() }), 'CANCELLED');
  }));

test('fails reads and waits with CLOSED when it or its store closes', () =>
  withNodes(1, async (store) => {
    const [first, second] = [await mirror(store, ''), await mirror(store, '')];
    const waiting = rejects(first.until(1e6), 'CLOSED');
    await first[Symbol.asyncDispose]();
    await waiting;
    await rejects(() => first.get('other'), 'CLOSED');
    assert.is(second.get('other'), 'x');
    await store.close();
    await rejects(() => second.get('other'), 'CLOSED');
  }));

test.run();
