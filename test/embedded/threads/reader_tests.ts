/** Tests the reader threads of an embedded store: the API, its errors and thread termination. */
import { once } from 'node:events';
import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Worker } from 'node:worker_threads';
import * as assert from 'uvu/assert';
import type { KeyEntry } from '../../../src/client/types/store_types.ts';
import { type EmbeddedStore, open } from '../../../src/embedded/open.ts';
import { KvError } from '../../../src/foundation/errors.ts';
import type { ConfigInput } from '../../../src/foundation/settings/config.ts';
import { PinnedRevisions } from '../../../src/node/replication/pinned_revisions.ts';
import { attachReader } from '../../../src/readers.ts';
import { codeOrMessageOf } from '../../support/outcomes.ts';
import { suite } from '../../support/suite.ts';

const encoder = new TextEncoder();

/** The tree under test. Readers share memory with 'tables', but must send requests to read from 'rocksdb'. */
let tree: 'tables' | 'rocksdb' = 'tables';

/** Builds a reader thread module whose default export runs `body` with `reader` and `args` in scope. */
function readerModule(body: string): URL {
  const text = `const text = (bytes) => bytes === undefined ? undefined : Buffer.from(bytes).toString();
const failure = (run) => { try { run(); return 'nothing'; } catch (error) { return error.code; } };
export default async function (reader, args) { ${body} }`;
  return new URL(`data:text/javascript,${encodeURIComponent(text)}`);
}

async function withStore(
  run: (store: EmbeddedStore) => Promise<void>,
  config: ConfigInput = {},
  readers = 2,
): Promise<void> {
  const path = mkdtempSync(join(tmpdir(), 'kvorum-readers-'));
  const durability = { durability: 'os', tree, ...config.storage } as const;
  const store = await open({ path, readers, config: { ...config, storage: durability } });
  try {
    assert.is(existsSync(join(path, 'tree', 'CURRENT')), tree === 'rocksdb');
    await run(store);
  } finally {
    await store.close();
    rmSync(path, { recursive: true, force: true });
  }
}

interface Seen {
  readonly entry: KeyEntry;
  readonly put: { revision: number };
  readonly later: { revision: number };
  readonly gone: { revision: number; deleted: boolean };
  readonly twice: { deleted: boolean };
  readonly batch: { revision: number };
}

/** Runs the reader tests on the given kind of tree. */
export function readerTests(kind: 'tables' | 'rocksdb'): void {
  const test = suite(`readers, ${kind}`);
  test.before(() => {
    tree = kind;
  });

  test('aborts the calls of a reader thread, and of its store, when their signal fires', () =>
    withStore(async (store) => {
      const { revision } = await store.put('a', 'one');
      const result = await store.readers[0]!.run<{ readonly before: string[]; readonly during: string }>(
        readerModule(`
        const codeOf = (promise) => promise.then(() => 'nothing', (error) => error.code);
        const { store } = reader;
        const signal = AbortSignal.abort();
        const first = async (entries) => { for await (const entry of entries) return entry; };
        const before = [store.get('a', { signal }), store.put('a', '2', { signal }), store.delete('a', { signal }), first(store.scan({ signal }))];
        const controller = new AbortController();
        const put = codeOf(store.put('b', 'two', { signal: controller.signal }));
        controller.abort();
        return { before: await Promise.all(before.map(codeOf)), during: await put };`),
      );
      assert.equal(result.before, ['CANCELLED', 'CANCELLED', 'CANCELLED', 'CANCELLED']);
      assert.is(result.during, 'CANCELLED');
      assert.is((await store.getEntry('a'))?.modRevision, revision);
      assert.is(await codeOrMessageOf(store.getMany(['a'], { signal: AbortSignal.abort() })), 'CANCELLED');
    }));

  test('shows a reader thread all earlier writes and its own writes', () =>
    withStore(async (store) => {
      await store.put('a', 'one');
      const { revision } = await store.put('b', 'two', { ttlMs: 1_000_000 });
      const result = await store.readers[0]!.run<Seen>(
        readerModule(`
        const entry = reader.getEntry('b');
        const put = reader.putSync('c', 'three');
        const later = await reader.put(new Uint8Array([99]), new Uint8Array([52]), { ttlMs: 5000 });
        const gone = reader.deleteSync('a');
        const twice = reader.deleteSync('a');
        const batch = await reader.store.batch([{ type: 'put', key: 'd', value: '1' }, { type: 'put', key: 'e', value: '2' }]);
        return {
          a: text(reader.get('a')), b: text(entry.value), entry, put, later, gone, twice, batch,
          c: text(reader.get('c')), none: reader.get('none'), noEntry: reader.getEntry('none'), revision: reader.revision,
          viaStore: text(await reader.store.get('d')), old: text(reader.at(args).get('a')), sees: reader.getEntry('c').version,
        };`),
        revision,
      );
      const { entry, put, later, gone, twice, batch, ...rest } = result;
      assert.equal(entry.key, encoder.encode('b'));
      assert.is(entry.modRevision, revision);
      assert.is(entry.version, 1);
      assert.ok(entry.expiresAtMs !== undefined && entry.expiresAtMs > 1_000_000);
      assert.is(put.revision, revision + 1);
      assert.is(later.revision, revision + 2);
      assert.equal(gone, { revision: revision + 3, deleted: true });
      assert.is(twice.deleted, false);
      assert.ok(batch.revision > revision + 3);
      assert.equal(rest, {
        a: undefined,
        b: 'two',
        c: '4',
        none: undefined,
        noEntry: undefined,
        revision: batch.revision,
        viaStore: '1',
        old: 'one',
        sees: 2,
      });
      assert.equal(await store.get('c'), Buffer.from('4'));
    }));

  test('serves flushed values of any size to a reader thread at any retained revision', () =>
    withStore(
      async (store) => {
        const large = new Uint8Array(700_000).fill(7);
        const first = await store.put('early', large);
        await store.put('early', 'newer');
        for (let i = 0; i < 40; i++) await store.put(`fill ${i % 4}`, new Uint8Array(100_000));
        const answer = await store.readers[0]!.run<{
          newest: string;
          older: Uint8Array;
          put: number;
          back: Uint8Array;
        }>(
          readerModule(`
          const older = reader.at(args).get('early');
          const large = new Uint8Array(3_000_000).fill(9);
          const [put] = await Promise.all([reader.put('large', large), reader.put('after', '1'), reader.put('after', '2')]);
          return { newest: text(reader.get('early')), older, put: put.revision, back: reader.get('large'), after: text(reader.get('after')) };`),
          first.revision,
        );
        assert.is(answer.newest, 'newer');
        assert.equal(answer.older, large);
        assert.is(answer.back.length, 3_000_000);
        assert.equal(await store.get('large'), Buffer.alloc(3_000_000, 9));
        assert.equal(
          await store.get('after'),
          Buffer.from('2'),
          'writes keep their order beside a large one',
        );
      },
      { storage: { memtableSizeBytes: 1024 * 1024 } },
    ));

  test('scans in a reader thread at one revision, in both directions, within limits and ranges', () =>
    withStore(async (store) => {
      for (let i = 0; i < 1200; i++) await store.put(`k${String(i).padStart(5, '0')}`, `v${i}`);
      const result = await store.readers[0]!.run<Record<string, unknown>>(
        readerModule(`
        const keys = (options, from = reader) => [...from.scan(options)].map((entry) => text(entry.key));
        const snapshot = reader.snapshot();
        const scan = reader.scan({ prefix: 'k' });
        const first = text(scan.next().value.value);
        for (let i = 0; i < 5; i++) reader.putSync('k99999', 'new');
        let count = 1, last;
        for (const entry of scan) { count++; last = text(entry.key); }
        return {
          first, count, last, all: keys({}).length, snapshot: keys({}, snapshot).length,
          reverse: keys({ reverse: true, limit: 3 }), range: keys({ start: 'k00010', end: 'k00013' }),
          keysOnly: [...reader.scan({ limit: 1, keysOnly: true })][0].value.length, none: keys({ start: 'x', end: 'a' }), zero: keys({ limit: 0 }),
          wrong: failure(() => reader.scan({ limit: -1 })), half: failure(() => reader.scan({ limit: 1.5 })),
        };`),
      );
      assert.equal(result, {
        first: 'v0',
        count: 1200,
        last: 'k01199',
        all: 1201,
        snapshot: 1200,
        reverse: ['k99999', 'k01199', 'k01198'],
        range: ['k00010', 'k00011', 'k00012'],
        keysOnly: 0,
        none: [],
        zero: [],
        wrong: 'INVALID_ARGUMENT',
        half: 'INVALID_ARGUMENT',
      });
    }));

  test("renews the pin of a reader thread's scan while its consumer is slow", () =>
    withStore(async (store) => {
      const { revision } = await store.batch(
        Array.from({ length: 600 }, (_, at) => ({ type: 'put', key: `k/${at}`, value: '' })),
      );
      const pinned: number[] = [];
      const { touch } = PinnedRevisions.prototype;
      PinnedRevisions.prototype.touch = (one) => void pinned.push(one);
      try {
        const scan = readerModule(`
          const now = performance.now.bind(performance);
          let [count, slowEntries] = [0, 0];
          performance.now = () => now() + 15_000 * slowEntries;
          for (const entry of reader.scan('k/')) if (++count <= 3) slowEntries++;
          return count;`);
        assert.is(await store.readers[0]!.run(scan), 600);
      } finally {
        PinnedRevisions.prototype.touch = touch;
      }
      assert.ok(pinned.filter((one) => one === revision).length >= 4, `pinned ${pinned}`);
    }));

  test('rejects invalid keys, values and revisions in a reader thread with their error codes', () =>
    withStore(
      async (store) => {
        for (let i = 0; i < 5; i++) await store.put('a', `${i}`);
        const codes = await store.readers[0]!.run(
          readerModule(`
          return [
            failure(() => reader.get('')), failure(() => reader.get('x'.repeat(200))), failure(() => reader.get(7)),
            failure(() => reader.putSync('a', 5)), failure(() => reader.putSync('a', 'x'.repeat(2000))), failure(() => reader.putSync('a', '1', { ttlMs: -1 })),
            failure(() => reader.at(1e6)), failure(() => reader.at(0)), failure(() => reader.at(-1)), failure(() => reader.deleteSync('')),
            failure(() => reader.store.watch().next), failure(() => reader.store.channel?.nothing),
            await reader.put('', '').catch((error) => error.code),
          ];`),
        );
        assert.equal(codes, [
          'INVALID_ARGUMENT',
          'KEY_TOO_LARGE',
          'INVALID_ARGUMENT',
          'INVALID_ARGUMENT',
          'VALUE_TOO_LARGE',
          'INVALID_ARGUMENT',
          'FUTURE_REVISION',
          'COMPACTED',
          'INVALID_ARGUMENT',
          'INVALID_ARGUMENT',
          'nothing',
          'nothing',
          'INVALID_ARGUMENT',
        ]);
        const watch = await store.readers[0]!.run(
          readerModule(
            `try { for await (const event of reader.store.watch({ key: 'a' })) return event; } catch (error) { return error.code; }`,
          ),
        );
        assert.is(watch, 'UNSUPPORTED');
      },
      { limits: { maxKeyBytes: 100, maxValueBytes: 1000 } },
    ));

  test('propagates errors thrown in a reader thread and reports an invalid reader module', () =>
    withStore(async (store) => {
      const [thread] = store.readers;
      const error = await thread!.run(readerModule(`throw new RangeError('mine');`)).then(
        () => undefined,
        (thrown: unknown) => thrown,
      );
      assert.ok(error instanceof RangeError && error.message === 'mine');
      assert.is(await codeOrMessageOf(thread!.run(readerModule('reader.at(12345);'))), 'FUTURE_REVISION');
      assert.is(
        await codeOrMessageOf(thread!.run('data:text/javascript,export default 5')),
        'INVALID_ARGUMENT',
      );
      assert.is(await codeOrMessageOf(thread!.run('./relative.js')), 'INVALID_ARGUMENT');
      assert.match(await codeOrMessageOf(thread!.run('file:///nowhere/at/all.js')), /Cannot find module/);
      assert.match(
        await codeOrMessageOf(thread!.run(readerModule('return () => 1;'))),
        /could not be cloned/,
      );
      assert.match(
        await codeOrMessageOf(thread!.run(readerModule('return 1;'), () => 1)),
        /could not be cloned/,
      );
      assert.is(await thread!.run(readerModule('return args + 1;'), 41), 42);
    }));

  test('fails the tasks of a reader thread that exits, frees its slot and replaces it', () =>
    withStore(async (store) => {
      await store.put('a', '1');
      const [thread] = store.readers;
      assert.not(thread!.running);
      await thread!.terminate();
      assert.is(await codeOrMessageOf(thread!.run(readerModule('process.exit(3);'))), 'UNAVAILABLE');
      const busy = codeOrMessageOf(thread!.run(readerModule('for (;;) reader.get("a");')));
      await thread!.terminate();
      assert.is(await busy, 'UNAVAILABLE');
      assert.not(thread!.running);
      // Terminate the thread at various points, from before it starts until it is reading.
      for (let turns = 0; turns < 40; turns += 8) {
        const early = codeOrMessageOf(thread!.run(readerModule('for (;;) reader.get("a");')));
        for (let i = 0; i < turns; i++) await store.put('a', '1');
        await thread!.terminate();
        assert.is(await early, 'UNAVAILABLE');
      }
      assert.is(await thread!.run(readerModule('return text(reader.get("a"));')), '1');
      assert.is(
        await codeOrMessageOf(
          thread!.run(
            readerModule('setImmediate(() => { throw new Error("late"); }); await new Promise(() => {});'),
          ),
        ),
        'UNAVAILABLE',
      );
    }));

  test("attaches a user's worker as a reader by handle and frees the slot on exit or close", () =>
    withStore(async (store) => {
      await store.put('a', '1');
      const [thread] = store.readers;
      const readers = new URL('../../../src/readers.js', import.meta.url).href;
      const text = `
      import { parentPort } from 'node:worker_threads';
      import { attachReader } from ${JSON.stringify(readers)};
      parentPort.once('message', async ({ handle, close }) => {
        const reader = attachReader(handle);
        const put = reader.put('own', 'x');
        if (close) { await put; reader.close(); }
        let code;
        try { reader.get('a'); } catch (error) { code = error.code; }
        parentPort.postMessage({ value: close ? code : Buffer.from(reader.get('a')).toString(), late: await reader.put('own', 'y').then(() => 'done', (error) => error.code) });
        if (close) setInterval(() => {}, 1000);
      });`;
      const url = new URL(`data:text/javascript,${encodeURIComponent(text)}`);
      for (const close of [false, true]) {
        const worker = new Worker(url);
        const handle = thread!.handle();
        worker.postMessage({ handle, close }, [handle.port]);
        const [message] = await once(worker, 'message');
        assert.equal(message, close ? { value: 'CLOSED', late: 'CLOSED' } : { value: '1', late: 'done' });
        if (!close) {
          assert.throws(
            () => thread!.handle(),
            (error: unknown) => error instanceof KvError && error.code === 'LOCKED',
          );
          assert.is(await codeOrMessageOf(thread!.run(readerModule('return 1;'))), 'LOCKED');
        }
        // The reader slot is freed by thread exit in the first round, and by closing the reader in the
        // second.
        if (!close) await once(worker, 'exit');
        let again: unknown;
        while (again === undefined) {
          await new Promise((resolve) => setImmediate(resolve));
          again = await thread!
            .run(readerModule('return text(reader.get("own"));'))
            .catch((error: unknown) => {
              assert.ok(error instanceof KvError && error.code === 'LOCKED');
            });
        }
        assert.is(again, close ? 'x' : 'y');
        await thread!.terminate();
        await worker.terminate();
      }
      const here = thread!.handle();
      assert.throws(() => attachReader(here), /cannot run in the thread that opened the store/);
      here.port.close();
    }));

  test('notifies running, waiting and late reader threads when the store closes', async () => {
    const path = mkdtempSync(join(tmpdir(), 'kvorum-readers-'));
    const store = await open({ path, readers: 3, config: { storage: { durability: 'os', tree } } });
    await store.put('a', '1');
    const [first, second, third] = store.readers;
    const spinning = codeOrMessageOf(first!.run(readerModule('for (;;) reader.get("a");')));
    const asking = codeOrMessageOf(second!.run(readerModule('for (;;) reader.get("absent");')));
    assert.is(await second!.running, true);
    const handle = third!.handle();
    await store.close();
    assert.ok(['CLOSED', 'UNAVAILABLE'].includes(await spinning));
    assert.ok(['CLOSED', 'UNAVAILABLE'].includes(await asking));
    assert.is(await codeOrMessageOf(first!.run(readerModule('return 1;'))), 'CLOSED');
    assert.throws(() => third!.handle(), /closed/);
    handle.port.close();
    rmSync(path, { recursive: true, force: true });
  });

  test('shows reader threads all existing data right after the store is reopened', async () => {
    const path = mkdtempSync(join(tmpdir(), 'kvorum-readers-'));
    // A raise of the feature level for the first flush might take a revision after the last put.
    const config = {
      storage: { durability: 'os', tree, memtableSizeBytes: 1024 * 1024 },
      upgrade: { finish: 'manual' },
    } as const;
    let store = await open({ path, config });
    assert.equal(store.readers, []);
    for (let i = 0; i < 30; i++) await store.put(`k${i}`, new Uint8Array(100_000).fill(i));
    const { revision } = await store.put('last', 'x');
    await store.close();
    store = await open({ path, readers: 1, config });
    const seen = await store.readers[0]!.run(
      readerModule('return [reader.revision, ...[0, 15, 29].map((i) => reader.get("k" + i)?.[5])];'),
    );
    assert.equal(seen, [revision, 0, 15, 29]);
    await store.close();
    rmSync(path, { recursive: true, force: true });
  });

  test("does not lose a reader thread's wake-up message when a read drains the message port", () =>
    withStore(
      async (store) => {
        const word = new Int32Array(new SharedArrayBuffer(4));
        const put = store.readers[0]!.run<number>(
          readerModule(`
          const put = reader.put('w', '1');
          Atomics.wait(args, 0, 0);
          // The list of memtables has changed meanwhile, so this looks for messages.
          reader.get('w');
          return (await put).revision;`),
          word,
        );
        while ((await store.get('w')) === undefined) await new Promise((resolve) => setImmediate(resolve));
        for (let i = 0; i < 30; i++) await store.put('fill', new Uint8Array(100_000));
        Atomics.store(word, 0, 1);
        Atomics.notify(word, 0);
        assert.ok((await put) > 0);
      },
      { storage: { memtableSizeBytes: 1024 * 1024 } },
    ));

  test('getMany returns the same as separate gets, with and without reader threads', () =>
    withStore(async (store) => {
      const keys: (string | Uint8Array)[] = [];
      for (let i = 0; i < 300; i++) {
        keys.push(i % 2 === 0 ? `k${i}` : encoder.encode(`k${i}`));
        if (i % 3 !== 0) await store.put(`k${i}`, `v${i}`);
      }
      const wanted = Array.from({ length: 300 }, (_, i) => (i % 3 === 0 ? undefined : `v${i}`));
      const values = async () =>
        (await store.getMany(keys)).map((value) => value && Buffer.from(value).toString());
      assert.equal(await values(), wanted);
      await Promise.all(store.readers.map((thread) => thread.run(readerModule('return 1;'))));
      assert.equal(await values(), wanted);
      assert.equal(await store.getMany([]), []);
      assert.is(await codeOrMessageOf(store.getMany(['a', ''])), 'INVALID_ARGUMENT');
    }));

  const MANY_KEYS = Array.from({ length: 200 }, (_, i) => `k${i}`);

  test('getMany does not wait for a reader thread that runs a module', () =>
    withStore(async (store) => {
      const gate = new Int32Array(new SharedArrayBuffer(4));
      const busy = store.readers[0]!.run(readerModule('return Atomics.wait(args, 0, 0, 20_000);'), gate);
      try {
        assert.is((await store.getMany(MANY_KEYS, { timeoutMs: 5_000 })).length, 200);
      } finally {
        Atomics.store(gate, 0, 1);
        Atomics.notify(gate, 0);
        await busy;
      }
    }));

  test('replaces a reader thread whose module has closed its reader', () =>
    withStore(async (store) => {
      await store.put('a', 'one');
      for (const target of ['reader', 'reader.store']) {
        assert.is(await store.readers[0]!.run(readerModule(`await ${target}.close(); return 1;`)), 1);
        assert.is((await store.getMany(MANY_KEYS)).length, 200);
        assert.is(await store.readers[0]!.run(readerModule("return text(reader.get('a'));")), 'one');
      }
    }));

  test("keeps the name and the code of a module's error", () =>
    withStore(async (store) => {
      const body = "throw Object.assign(new Error('gone'), { name: 'Missing', code: 'ENOENT', retry() {} });";
      const error = await store.readers[0]!.run<never>(readerModule(body)).catch((thrown) => thrown);
      assert.equal([error.name, error.code, error.message], ['Missing', 'ENOENT', 'gone']);
    }));

  test('rejects an invalid number of reader threads and releases the data directory', async () => {
    const path = mkdtempSync(join(tmpdir(), 'kvorum-readers-'));
    assert.is(await codeOrMessageOf(open({ path, readers: 61 })), 'CONFIG_INVALID');
    assert.is(await codeOrMessageOf(open({ path, readers: -1 })), 'CONFIG_INVALID');
    await (await open({ path, readers: 0 })).close();
    rmSync(path, { recursive: true, force: true });
  });

  test.run();
}
