/** Tests for what a write waits, for how long, and which order remains when one gives up. */
import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import { stringCodec } from '../../src/index.ts';
import { KvorumKeyv } from '../../src/layers/adapters/keyv.ts';
import { collection } from '../../src/layers/collections.ts';
import { queue } from '../../src/layers/queue.ts';
import { codeOf, rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { IdleClock } from './idle_clock_lab.ts';
import { everywhere, type JsonStore } from './write_order_lab.ts';

const numbers = (count: number): number[] => Array.from({ length: count }, (_, at) => at);

class Scene extends IdleClock {
  /** Appends an item to the key's list. Only the first run of the function sleeps. */
  append(key: string, item: unknown, sleepMs: number, options = {}): Promise<unknown> {
    let runs = 0;
    const change = (old: unknown = []) => {
      const list = [...(old as unknown[]), item];
      return runs++ === 0 && sleepMs > 0 ? this.sleep(sleepMs).then(() => list) : list;
    };
    return this.store.update(key, change, options);
  }

  /** Keeps the key `busy` updated for four seconds, and holds a put behind the updates. */
  holdPut(): Promise<unknown> {
    return Promise.all([...numbers(8).map((at) => this.append('busy', at, 500)), this.store.put('busy', [])]);
  }

  /** A collection whose schema takes as many milliseconds as the value says. */
  slowRecords() {
    const validate = (value: unknown) =>
      value ? this.sleep(Number(value)).then(() => ({ value })) : { value };
    return collection(this.store, 'docs', {
      schema: { '~standard': { version: 1, vendor: 'test', validate } },
    });
  }

  async endOf(call: Promise<unknown>): Promise<number> {
    await call;
    return this.nowMs;
  }

  later<T>(delayMs: number, call: () => Promise<T>): Promise<T> {
    return this.sleep(delayMs).then(call);
  }

  all<const T extends readonly unknown[]>(...calls: T) {
    return this.run(Promise.all(calls));
  }
}

function scenario(
  title: string,
  body: (scene: Scene, store: JsonStore) => Promise<void>,
  timeoutMs?: number,
): void {
  everywhere(title, (real) => {
    const scene = new Scene(real, timeoutMs);
    return body(scene, scene.store);
  });
}

scenario('keeps a long line of updates, and a delete behind it, in order', async (scene, store) => {
  const line = Promise.all(numbers(30).map((at) => scene.append('a', at, at % 10 === 0 ? 4_999 : 50)));
  const [lists] = await scene.all(line, store.delete('a'));
  assert.equal([lists.at(-1), await store.get('a')], [numbers(30), undefined]);
});

for (const sleepMs of [200, 1_300, 4_999, 5_001, 60_000])
  scenario(`deletes the key or fails, behind a function of ${sleepMs} ms`, async (scene, store) => {
    const [, outcome] = await scene.all(scene.append('a', 1, sleepMs), codeOf(store.delete('a')));
    assert.equal([outcome, await store.get('a')], sleepMs < 5_000 ? ['fine', undefined] : ['TIMEOUT', [1]]);
  });

for (const name of ['put', 'putMany'] as const)
  scenario(`lets no write pass the schema of a ${name}`, async (scene) => {
    const docs = scene.slowRecords();
    const [, { message }] = await scene.all(
      name === 'put' ? docs.put('a', 7_000) : docs.putMany([{ id: 'a', value: 7_000 }]),
      rejects(docs.put('a', 0), 'TIMEOUT'),
      scene.later(5_500, () => docs.delete('a')),
    );
    assert.match(message, 'an earlier write to ["collection", "docs", "record", "a"]');
    assert.is(await docs.get('a'), undefined);
  });

scenario('names the key for which a write has waited when it times out', async (scene, store) => {
  const [, own, other, range] = await scene.all(
    scene.holdPut(),
    rejects(
      store.batch(
        ['a', 'busy'].map((key) => ({ type: 'delete', key })),
        { timeoutMs: 300 },
      ),
      'TIMEOUT',
    ),
    rejects(store.put('b', 1, { timeoutMs: 400 }), 'TIMEOUT'),
    scene.later(10, () => rejects(store.deleteRange({ prefix: 'bu', timeoutMs: 500 }), 'TIMEOUT')),
  );
  assert.match(own.message, /after 300 ms waiting for an earlier write to "busy": .*raise timeoutMs/);
  assert.match(other.message, /400 ms waiting for an earlier write to "busy", which .* without an await/);
  assert.match(range.message, 'after 500 ms waiting for an earlier write to "busy"');
  assert.equal([own.maybeApplied, await store.getMany(['b', 'busy'])], [false, [undefined, []]]);
});

scenario('fails all writes behind a function that never returns after one timeout', async (scene, store) => {
  void store.update('a', () => new Promise(() => undefined));
  const outcomes = await scene.all(...numbers(10).map((at) => codeOf(scene.append('a', at, 0))));
  assert.equal([[...new Set(outcomes)], scene.nowMs], [['TIMEOUT'], 5_000]);
});

scenario('times out a function that awaits a write of its own key', async (scene, store) => {
  const [{ message }] = await scene.all(
    rejects(
      store.update('a', () => store.put('a', 1)),
      'TIMEOUT',
    ),
  );
  assert.match(message, /"a": .* awaits a write, move that write after the update/);
  assert.is(await store.get('a'), undefined);
});

scenario('lets a function write another key at once, while a put waits for it', async (scene, store) => {
  await scene.all(
    store.update('a', () => store.put('log', 1)),
    store.put('a', 2),
  );
  assert.equal([scene.nowMs, await store.getMany(['a', 'log'])], [0, [2, 1]]);
});

scenario('fails only the call whose function has failed with TIMEOUT', async (scene, store) => {
  const add = (at: number) =>
    store.update('n', async (n = 0) => {
      await scene.sleep(100);
      if (at === 60) throw new KvError('TIMEOUT', 'the lock is taken');
      return Number(n) + 1;
    });
  const outcomes = await scene.all(...numbers(80).map((at) => codeOf(add(at))));
  assert.equal([outcomes.filter((one) => one !== 'fine'), await store.get('n')], [['TIMEOUT'], 79]);
});

scenario('fails the queued writes together when the store is unreachable', async (scene, store) => {
  const failing = () => scene.sleep(4_900).then(() => Promise.reject(new KvError('UNAVAILABLE', 'no node')));
  const outcomes = await scene.all(...numbers(10).map(() => codeOf(store.update('a', failing))));
  assert.equal([outcomes.slice(1, 3), scene.nowMs], [['UNAVAILABLE', 'TIMEOUT'], 9_800]);
});

scenario('delays no later write to another key while a put waits', async (scene, store) => {
  const [, ...endsMs] = await scene.all(
    scene.holdPut(),
    scene.endOf(scene.append('own run', 1, 0)),
    scene.endOf(scene.later(10, () => store.put('a', 1))),
    scene.endOf(scene.later(20, () => store.increment('b'))),
    scene.endOf(scene.later(30, () => collection(store, 'docs').put('a', 1))),
    scene.endOf(scene.later(40, () => store.transaction((tx) => tx.put('c', 1)))),
    scene.endOf(scene.later(50, () => store.deleteRange({ prefix: 'a' }))),
    scene.endOf(scene.later(60, () => queue(store, 'jobs').enqueue(1))),
  );
  assert.equal([endsMs, await store.get('busy')], [[0, 10, 20, 30, 40, 50, 60], []]);
});

scenario(
  'keeps the plain writes of one run in order, across views and beyond the default timeout',
  async (scene, store) => {
    const [, ...endsMs] = await scene.all(
      scene.holdPut(),
      scene.endOf(store.withPrefix(['view']).put('a', 1)),
      scene.endOf(store.withCodec(stringCodec).put('b', 'text')),
      scene.endOf(store.increment('c')),
      scene.endOf(queue(store, 'jobs').enqueue(1)),
      scene.endOf(new KvorumKeyv(store).set('a', '1')),
    );
    assert.equal(endsMs, [4_000, 4_000, 4_000, 4_000, 4_000]);
  },
  600,
);

scenario('delays no later write while a clear or a transaction waits', async (scene, store) => {
  const docs = scene.slowRecords();
  const [, , ...endsMs] = await scene.all(
    docs.put('a', 900),
    scene.append('a', 1, 800),
    scene.endOf(docs.clear()),
    scene.endOf(store.transaction((tx) => tx.batch(['a', 'b'].map((key) => ({ type: 'delete', key }))))),
    scene.endOf(scene.later(10, () => docs.put('b', 0))),
    scene.endOf(scene.later(20, () => store.put('b', 0))),
  );
  assert.equal(
    [endsMs, await docs.get('a'), await store.get('a')],
    [[900, 800, 10, 20], undefined, undefined],
  );
});

scenario('keeps the order behind a write that is cancelled while it waits', async (scene, store) => {
  const controller = new AbortController();
  const { signal } = controller;
  const [, first, second, ...endsMs] = await scene.all(
    scene.holdPut(),
    codeOf(scene.append('busy', 'cancelled', 0, { signal })),
    codeOf(store.put('a', 1, { signal })),
    scene.endOf(scene.append('busy', 'last', 0)),
    scene.endOf(store.put('b', 1)),
    scene.later(100, async () => controller.abort()),
  );
  assert.equal(
    [first, second, endsMs, await store.get('busy')],
    ['CANCELLED', 'CANCELLED', [4_000, 4_000, undefined], ['last']],
  );
});

scenario(
  'frees the other keys of a range when its write is cancelled while it waits',
  async (scene, store) => {
    const controller = new AbortController();
    const [, outcome, ...endsMs] = await scene.all(
      scene.holdPut(),
      codeOf(store.deleteRange({ start: 'a', end: 'z', signal: controller.signal })),
      scene.endOf(scene.later(10, () => store.put('a', 1))),
      scene.endOf(scene.later(200, () => store.put('c', 1))),
      scene.endOf(scene.later(300, () => store.put('busy', 'last'))),
      scene.later(100, async () => controller.abort()),
    );
    assert.equal(
      [outcome, endsMs, await store.get('busy')],
      ['CANCELLED', [100, 200, 4_000, undefined], 'last'],
    );
  },
);

scenario('finishes the writes behind a slow schema when it closes', async (scene, store) => {
  const docs = scene.slowRecords();
  const [first, second] = await scene.all(docs.put('a', 3_500), docs.put('a', 0), store.close());
  assert.equal([first, second, scene.nowMs], [3_500, 0, 3_500]);
});

scenario('closes when a function awaits the close', async (scene, store) => {
  const [outcome] = await scene.all(codeOf(store.update('a', () => store.close().then(() => 1))));
  assert.equal([outcome, scene.nowMs], ['CLOSED', 5_000]);
});

test.run();
