/** Tests that every endless iterator ends, and gives up its watch, while a `next()` is waiting. */
import { Readable } from 'node:stream';
import * as assert from 'uvu/assert';
import type { Store } from '../../src/index.ts';
import { collection } from '../../src/layers/collections.ts';
import { log } from '../../src/layers/log.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { pending, sleep, until } from '../support/waiting.ts';
import { scenario } from './memory_servers.ts';

useVirtualTime();

const SOURCES: Record<string, (store: Store) => AsyncIterable<unknown>> = {
  watch: (store) => store.watch({ prefix: 'quiet/' }),
  'watch with a signal': (store) => store.watch({ key: 'quiet', signal: new AbortController().signal }),
  watchRevisions: (store) => store.watchRevisions({ prefix: 'quiet/' }),
  observe: (store) => store.election('quiet').observe(),
  'watch of a collection': (store) => collection(store, 'quiet').watch(),
  follow: (store) => log(store, 'quiet', { keepMs: 60_000 }).follow(),
};

/** Each waits for an item, and returns a function that ends the iteration. */
const READERS: Record<string, (source: AsyncIterable<unknown>) => () => Promise<unknown>> = {
  return(source) {
    const iterator = source[Symbol.asyncIterator]();
    const next = iterator.next();
    return async () => {
      const done = { done: true, value: undefined };
      assert.equal([await iterator.return!(), await next, await iterator.next()], [done, done, done]);
    };
  },
  'a web stream'(source) {
    const reader = ReadableStream.from(source).getReader();
    void reader.read();
    return () => reader.cancel();
  },
  'a stream that fails'(source) {
    const stream = Readable.from(source).resume();
    return () => new Promise((resolve) => stream.once('error', resolve).destroy(new Error('gone')));
  },
};

scenario('ends a waiting iterator and its watch when its reader leaves', 1, async (servers) => {
  for (const store of [servers.server(1).store, await servers.connect(1)])
    for (const [name, source] of Object.entries(SOURCES))
      for (const [way, read] of Object.entries(READERS)) {
        const end = read(source(store));
        await until(() => servers.watchCount(1) === 1, `the start of ${name}`);
        assert.not(await pending(end()), `${name} by ${way}`);
        await until(() => servers.watchCount(1) === 0, `the end of ${name} by ${way}`);
      }
});

scenario('ends a waiting iterator at once when no node can be reached', 1, async (servers) => {
  const store = await servers.connect(1);
  const start = () => Object.values(SOURCES).map((source) => READERS['return']!(source(store)));
  const running = start();
  await until(() => servers.watchCount(1) === running.length);
  servers.unreachable.add(1);
  await servers.kill(1);
  await sleep(20_000);
  const opening = start();
  await sleep(10);
  for (const [at, end] of [...running, ...opening].entries())
    assert.not(await pending(end()), `number ${at}`);
});

test.run();
