/** Tests history reads for watchers while the node's data is being replaced. */

import * as assert from 'uvu/assert';
import type { ScanPage, VersionsRequest } from '../../src/foundation/record.ts';
import { type Config, parseConfig } from '../../src/foundation/settings/config.ts';
import { Watches } from '../../src/node/calls/reads/watches.ts';
import { key, keyName, put, Store, write } from '../kv/commands.ts';
import { test } from '../support/suite.ts';
import { turns } from '../support/waiting.ts';

const config: Config = parseConfig({});

/** A store with watches whose history reads block until the test releases them. */
class Lab {
  readonly store = new Store();
  readonly seen: number[] = [];
  readonly watches: Watches;
  /** Callbacks that release the blocked history reads. */
  readonly reads: (() => void)[] = [];
  pendingInstall: Promise<void> | undefined;
  failure: unknown;
  /** Callbacks that wait for `timers.soon`. */
  readonly soon: (() => void)[] = [];

  constructor() {
    const { store } = this;
    this.watches = new Watches({
      engine: { versions: (request) => this.#read(request), get: () => assert.unreachable() as never },
      stateMachine: store.machine,
      config: config.node,
      timers: {
        after: () => ({ cancel: () => undefined }),
        every: () => ({ cancel: () => undefined }),
        soon: (run) => void this.soon.push(run),
        afterIo: (run) => void setImmediate(run),
      },
      pendingInstall: () => this.pendingInstall,
      hasNoPeers: () => true,
      onFailure: (error) => {
        this.failure = error;
      },
    });
  }

  watch(fromRevision: number): void {
    const request = { start: key('k'), end: undefined, fromRevision, prevKv: false, filters: undefined };
    this.watches.start(request, {
      deliver: ({ events }) => {
        for (const { record } of events) this.seen.push(record.modRevision);
        return true;
      },
      end: (error) => {
        this.failure = error;
      },
    });
  }

  async waitForRead(): Promise<() => void> {
    for (let turn = 0; turn < 1_000; turn++) {
      const read = this.reads.shift();
      if (read !== undefined) return read;
      await new Promise((resolve) => setImmediate(resolve));
    }
    throw new Error('no history is read');
  }

  #read(request: VersionsRequest): Promise<ScanPage> {
    return new Promise((resolve) => {
      this.reads.push(() => resolve(this.store.engine.versions(request)));
    });
  }
}

test('rereads watch history and skips no event when a snapshot is installed during the read', async () => {
  const lab = new Lab();
  for (const value of ['a', 'b', 'c']) lab.store.run(write(put('k', value)));
  const { revision } = lab.store.machine;
  const wanted = [revision - 2, revision - 1, revision];
  lab.watch(wanted[0]!);
  const read = await lab.waitForRead();
  // Simulate a tree restore in progress: a read now finds no data.
  const { chains } = lab.store.engine;
  const content = chains.splice(0);
  lab.watches.beforeRestore();
  read();
  await turns(50);
  chains.push(...content);
  (await lab.waitForRead())();
  await turns(50);
  assert.is(lab.failure, undefined);
  assert.equal(lab.seen, wanted);
});

test('neither reads nor delivers watch history while the store is incomplete', async () => {
  const lab = new Lab();
  for (const value of ['a', 'b']) lab.store.run(write(put('k', value)));
  const { revision } = lab.store.machine;
  let mended: () => void = () => undefined;
  const notWhole = (): void => {
    lab.pendingInstall = new Promise((resolve) => {
      mended = () => {
        lab.pendingInstall = undefined;
        resolve();
      };
    });
  };
  notWhole();
  lab.watch(revision - 1);
  await turns(50);
  assert.is(lab.reads.length, 0);
  mended();
  const read = await lab.waitForRead();
  notWhole();
  const content = lab.store.engine.chains.splice(0);
  read();
  await turns(50);
  assert.equal(lab.seen, []);
  lab.watches.beforeRestore();
  lab.store.engine.chains.push(...content);
  mended();
  (await lab.waitForRead())();
  await turns(50);
  assert.equal(lab.seen, [revision - 1, revision]);
  lab.watches.close();
});

test('delivers a large revision to one remote watcher at a time, after the write has returned', async () => {
  const lab = new Lab();
  const delivered: string[] = [];
  const hold = { grow: () => undefined, charge: () => undefined, release: () => undefined };
  for (const name of ['a', 'b']) {
    const request = { start: key('k'), end: undefined, fromRevision: 0, prevKv: false, filters: undefined };
    const deliver = ({ revision }: { revision: number }) => delivered.push(`${name}${revision}`) > 0;
    lab.watches.start(request, { deliver, end: () => undefined }, { responseMemory: { begin: () => hold } });
  }
  lab.store.run(write(put('k', 'x'.repeat(1024 * 1024))));
  const { revision } = lab.store.machine;
  assert.equal(delivered, []);
  for (let turn = 0; turn < 10 && delivered.length === 0; turn++) await turns(1);
  assert.equal(delivered, [`a${revision}`]);
  await turns(3);
  lab.store.run(write(put('k', 'small')));
  assert.equal(delivered, [`a${revision}`, `b${revision}`, `a${revision + 1}`, `b${revision + 1}`]);
});

test('copies the key range of a watch from any kind of byte array', () => {
  const lab = new Lab();
  const [start, end] = [Buffer.from(key('b')), Buffer.from(key('d'))];
  const seen: string[] = [];
  lab.watches.start(
    { start, end, fromRevision: 0, prevKv: false },
    {
      deliver: ({ events }) => seen.push(...events.map(({ record }) => keyName(record.key))) > 0,
      end: () => undefined,
    },
  );
  start.fill(0);
  end.fill(0);
  for (const name of ['a', 'c']) lab.store.run(write(put(name, '')));
  assert.equal(seen, ['c']);
  lab.watches.close();
});

test('ends only the affected watch, and still applies the write, when a watch consumer throws', () => {
  const lab = new Lab();
  const ends: unknown[] = [];
  const request = { start: key('k'), end: undefined, fromRevision: 0, prevKv: false, filters: undefined };
  lab.watches.start(request, {
    deliver: () => {
      throw new Error('planted in deliver');
    },
    end: (error) => {
      ends.push(Object(error).code);
      throw new Error('planted in end');
    },
  });
  lab.watch(0);
  for (const value of ['a', 'b']) lab.store.run(write(put('k', value)));
  const { revision } = lab.store.machine;
  assert.equal(lab.seen, [revision - 1, revision]);
  assert.equal(ends, ['INTERNAL']);
  assert.is(lab.watches.count, 1);
  assert.throws(lab.soon[0]!, /planted in deliver/);
  assert.throws(lab.soon[1]!, /planted in end/);
  lab.watches.close();
});

test.run();
