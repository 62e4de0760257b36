/** Tests when a write passes an update or a write to another key, and which order remains then. */
import * as assert from 'uvu/assert';
import { collection } from '../../src/layers/collections.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { IdleClock } from './idle_clock_lab.ts';
import { everywhere, type JsonStore } from './write_order_lab.ts';

/** The store samples its waits for functions. */
const SLACK_MS = 50;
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

function assertSoonAfter(actualMs: number, expectedMs: number): void {
  assert.ok(
    actualMs >= expectedMs && actualMs <= expectedMs + SLACK_MS,
    `${actualMs} ms, not ${expectedMs} ms`,
  );
}

scenario('keeps a long line of updates, and a delete behind it, in order', async (scene, store) => {
  const line = Promise.all(numbers(30).map((at) => scene.append('a', at, at % 10 === 0 ? 999 : 50)));
  const [lists] = await scene.all(line, store.delete('a'));
  assert.equal([lists.at(-1), await store.get('a')], [numbers(30), undefined]);
});

scenario(
  'lets a write pass a function only once that has held this write up for a second',
  async (scene, store) => {
    const [, firstMs, secondMs] = await scene.all(
      scene.append('a', 'slow', 3_000),
      scene.endOf(store.put('a', [])),
      scene.endOf(scene.later(1_200, () => store.put('a', []))),
      scene.later(2_500, () => store.delete('a')),
    );
    assertSoonAfter(firstMs, 1_000);
    assertSoonAfter(secondMs, 2_200);
    assert.is(await store.get('a'), undefined);
  },
);

scenario(
  'keeps a batch behind the updates of one key when it passes that of another',
  async (scene, store) => {
    const line = numbers(5).map((at) => scene.append('b', at, 500));
    const slow = scene.append('a', 'slow', 5_000);
    await scene.all(...line, slow, store.batch(['a', 'b'].map((key) => ({ type: 'delete', key }))));
    assert.equal(await store.getMany(['a', 'b']), [['slow'], undefined]);
  },
);

for (const name of ['put', 'putMany'] as const)
  scenario(`lets a write pass the schema of a ${name} after five seconds`, async (scene) => {
    const docs = scene.slowRecords();
    const [, firstMs] = await scene.all(
      name === 'put' ? docs.put('a', 7_000) : docs.putMany([{ id: 'a', value: 7_000 }]),
      scene.endOf(docs.put('a', 0)),
      scene.later(5_500, () => docs.delete('a')),
    );
    assertSoonAfter(firstMs, 5_000);
    assert.is(await docs.get('a'), undefined);
  });

scenario('lets only the write with a timeout pass a line of updates', async (scene, store) => {
  const line = Promise.all(numbers(10).map((at) => scene.append('a', at, 200 - 10 * at)));
  const timed = scene.endOf(store.put('a', ['timed'], { timeoutMs: 300 }));
  const [lists, timedMs] = await scene.all(line, timed, store.deleteRange({ prefix: 'a' }));
  assert.equal([timedMs, lists.at(-1), await store.get('a')], [150, ['timed', ...numbers(10)], undefined]);
});

scenario('keeps the order among the writes of a key that pass because of a timeout', async (scene, store) => {
  const timed = { timeoutMs: 300 };
  await scene.all(
    scene.append('a', 'slow', 800),
    store.put('a', ['overwritten']),
    store.batch(['a', 'b'].map((key) => ({ type: 'put', key, value: ['batch'] }))),
    scene.append('a', 1, 40, timed),
    scene.append('a', 2, 20, timed),
    store.txn(
      { compare: [{ key: 'a', value: ['batch', 1, 2] }], then: [{ type: 'delete', key: 'b' }] },
      timed,
    ),
    scene.append('a', 3, 0, timed),
  );
  assert.equal(await store.getMany(['a', 'b']), [['batch', 1, 2, 3, 'slow'], undefined]);
});

scenario(
  'lets no batch pass an update because of the timeout of a write to its other key',
  async (scene, store) => {
    const [, , outcome] = await scene.all(
      scene.append('a', 'slow', 800),
      store.batch(['a', 'b'].map((key) => ({ type: 'delete', key }))),
      codeOf(store.put('b', 1, { timeoutMs: 300 })),
    );
    assert.equal([outcome, await store.getMany(['a', 'b'])], ['TIMEOUT', [undefined, undefined]]);
  },
);

scenario('lets each write wait 1.25 s for the plain writes to other keys', async (scene, store) => {
  const [, ...endsMs] = await scene.all(
    scene.holdPut(),
    scene.endOf(scene.later(10, () => store.put('a', 1))),
    scene.endOf(scene.later(20, () => store.increment('b'))),
    scene.endOf(scene.later(1_000, () => collection(store, 'docs').put('a', 1))),
    scene.endOf(scene.later(2_000, () => store.transaction((tx) => tx.put('c', 1)))),
    scene.endOf(scene.later(3_000, () => store.deleteRange({ prefix: 'a' }))),
  );
  assert.equal([endsMs, await store.get('busy')], [[1_260, 1_270, 2_250, 3_250, 4_000], []]);
});

scenario('limits the wait within one burst only by the timeout of the call', async (scene, store) => {
  const [, ...endsMs] = await scene.all(
    scene.holdPut(),
    scene.endOf(store.put('a', 1, { timeoutMs: 2_000 })),
    scene.endOf(store.put('b', 1)),
  );
  assert.equal([endsMs, await store.get('busy')], [[1_500, 4_000], []]);
});

scenario('takes the earlier writes of its key along when a write passes other keys', async (scene, store) => {
  const [, , list, timedMs] = await scene.all(
    scene.holdPut(),
    store.put('a', [1]),
    scene.append('a', 2, 0),
    scene.endOf(store.put('a', 3, { timeoutMs: 400 })),
  );
  assert.equal([list, timedMs, await store.get('a')], [[1, 2], 300, 3]);
});

scenario(
  'shortens the wait for other keys, and no other wait, when the store has a short timeout',
  async (scene, store) => {
    const [, ...endsMs] = await scene.all(
      scene.holdPut(),
      scene.endOf(store.put('a', 1)),
      scene.endOf(scene.later(100, () => store.put('b', 1))),
    );
    assert.equal([endsMs, await store.get('busy')], [[4_000, 400], []]);
  },
  400,
);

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
      ['CANCELLED', [1_260, 1_450, 4_000, undefined], 'last'],
    );
  },
);

scenario('finishes the writes behind a slow schema when it closes', async (scene, store) => {
  const docs = scene.slowRecords();
  const [first, second] = await scene.all(docs.put('a', 3_500), docs.put('a', 0), store.close());
  assert.equal([first, second, scene.nowMs], [3_500, 0, 3_500]);
});

test.run();
