/**
 * Property test of watches on a real state machine, with random writes, compactions, slow sinks and catch-ups
 * from history. In every interleaving, a watcher either receives exactly the events in its range from its
 * start revision, as whole revisions in order, or ends with COMPACTED. This guards against lost, duplicated
 * and reordered events.
 */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import type { KvError } from '../../src/foundation/errors.ts';
import { liveRecord, type StoredRecord } from '../../src/foundation/record.ts';
import type { Command, KvEvent } from '../../src/kv/model/command.ts';
import { rangeContains } from '../../src/kv/model/keyspace.ts';
import {
  type WatchHistory,
  WatchHistoryCollector,
  withPreviousVersions,
} from '../../src/kv/watch/watch_history.ts';
import { type LaggingWatcher, type WatchFilters, WatchHub } from '../../src/kv/watch/watch_hub.ts';
import { text } from '../support/bytes.ts';
import { test } from '../support/suite.ts';
import { key, keyName, put, remove, Store, txn, write } from './commands.ts';

interface Watcher {
  id: number;
  readonly start: Uint8Array;
  readonly end: Uint8Array | undefined;
  readonly from: number;
  readonly prevKv: boolean;
  readonly filters: WatchFilters | undefined;
  readonly lines: string[];
  lastRevision: number;
  room: number;
  ended: KvError | undefined;
  cancelled: boolean;
}

function formatEvent(event: KvEvent, prevKv: boolean): string {
  const { type, record, previous } = event;
  const old = prevKv && previous !== undefined ? ` was ${text(previous.value)}@${previous.modRevision}` : '';
  return `${record.modRevision}.${record.subRevision} ${type} ${keyName(record.key)}=${text(record.value)}${old}`;
}

function withPrevious(
  { engine }: Pick<Store, 'engine'>,
  history: WatchHistory,
  maxBytes: number,
): WatchHistory {
  const lookups = withPreviousVersions(history, maxBytes, Number.POSITIVE_INFINITY);
  let step = lookups.next();
  while (!step.done) step = lookups.next(liveRecord(engine.at(step.value.key, step.value.modRevision - 1)));
  return step.value;
}

class World {
  readonly store = new Store();
  private readonly mirror = new Store();
  readonly referenceEvents: KvEvent[] = [];
  readonly watchers: Watcher[] = [];
  readonly hub: WatchHub;

  constructor() {
    this.hub = new WatchHub({ store: this.store.machine, maxTotalQueueBytes: 6_000 });
    this.store.machine.writer.eventsWithPrevious = true;
    // A separate state machine builds events for every key and serves as the reference.
    this.mirror.machine.writer.eventsWithPrevious = true;
    this.mirror.machine.writer.onEvents = (_, events) => this.referenceEvents.push(...events);
    this.store.machine.writer.watches = (name) => this.hub.watches(name);
    this.store.machine.writer.onEvents = (revision, events) => {
      this.hub.publish(revision, events);
    };
  }

  run(command: Command): void {
    this.mirror.run(command);
    this.store.run(command);
  }

  watch(
    start: string,
    end: string | undefined,
    fromBack: number,
    prevKv: boolean,
    filters?: WatchFilters,
  ): void {
    const { revision, compactRevision } = this.store.machine;
    const from = Math.max(compactRevision + 1, revision + 1 - fromBack);
    const watcher: Watcher = {
      id: 0,
      start: key(start),
      end: end === undefined ? undefined : key(end),
      from,
      prevKv,
      filters,
      lines: [],
      lastRevision: 0,
      room: 2,
      ended: undefined,
      cancelled: false,
    };
    const deliver = (revision: number, events: readonly KvEvent[]): boolean => {
      assert.ok(
        watcher.room > 0 && !watcher.ended && !watcher.cancelled,
        'nothing comes to a sink that is full or gone',
      );
      const first = events[0]?.record.modRevision ?? revision;
      assert.ok(first > watcher.lastRevision, 'a revision is in one batch');
      assert.ok(events.every((event) => event.record.modRevision <= revision));
      watcher.lastRevision = revision;
      for (const event of events) watcher.lines.push(formatEvent(event, true));
      watcher.room--;
      return watcher.room > 0;
    };
    const end_ = (error: KvError): void => {
      watcher.ended = error;
    };
    const { start: s, end: e } = watcher;
    const sink = { deliver, end: end_ };
    watcher.id = this.hub.register({
      start: s,
      end: e,
      fromRevision: from,
      prevKv,
      filters,
      maxQueueBytes: 400,
      sink,
    });
    this.watchers.push(watcher);
  }

  /** Runs one round of the history reader: reads events in small pages, up to revision `upTo`. */
  read(
    lagging: LaggingWatcher,
    maxBytes: number,
    pageSize: number,
  ): { upTo: number; events: readonly KvEvent[] } {
    const { start, fromRevision, prevKv } = lagging;
    const end = lagging.end ?? Uint8Array.of(...start, 0);
    const toRevision = this.store.machine.revision;
    const collector = new WatchHistoryCollector({ fromRevision, toRevision, maxBytes });
    let after: StoredRecord | undefined;
    for (let more = true; more;) {
      const [minRevision, maxRevision] = [fromRevision, collector.maxRevision];
      const request = { start, end, after, minRevision, maxRevision, limit: pageSize, maxBytes: 1e9 };
      const page = this.store.engine.versions(request);
      collector.feed(page.records);
      more = page.more;
      after = page.records.at(-1) ?? after;
    }
    const history = collector.finish();
    const { events, completeUpTo } = prevKv ? withPrevious(this.store, history, maxBytes) : history;
    return { upTo: completeUpTo, events };
  }

  /** Returns the events that a fully caught-up watcher must have received. */
  expected(watcher: Watcher): string[] {
    return this.referenceEvents
      .filter(
        ({ type, record }) =>
          record.modRevision >= watcher.from &&
          rangeContains(watcher.start, watcher.end, record.key) &&
          !(type === 'put' ? watcher.filters?.noPut : watcher.filters?.noDelete),
      )
      .map((event) => formatEvent(event, watcher.prevKv));
  }

  check(): void {
    for (const watcher of this.watchers) {
      const expected = this.expected(watcher);
      assert.equal(watcher.lines, expected.slice(0, watcher.lines.length), 'a prefix of what happened');
    }
    assert.ok(this.hub.totalQueuedBytes <= 6_000);
  }

  /** Lifts backpressure on all watchers and reads history until they have caught up. */
  settle(): void {
    for (const watcher of this.watchers) watcher.room = Number.POSITIVE_INFINITY;
    for (const { id } of this.watchers) this.hub.resume(id);
    for (let round = 0; round < 1_000; round++) {
      const lagging = this.hub.lagging();
      if (lagging.length === 0) break;
      for (const one of lagging) {
        const { upTo, events } = this.read(one, 300, 3);
        this.hub.catchUp(one.id, upTo, events);
      }
    }
    assert.equal(this.hub.lagging(), []);
    for (const watcher of this.watchers) {
      if (watcher.cancelled) continue;
      if (watcher.ended) assert.is(watcher.ended.code, 'COMPACTED');
      else assert.equal(watcher.lines, this.expected(watcher));
    }
  }
}

const names = fc.constantFrom('a', 'b', 'c', 'd', 'e');
const ends = fc.option(fc.constantFrom('c', 'd', 'z'), { nil: undefined });
const action = fc.oneof(
  { weight: 6, arbitrary: fc.record({ do: fc.constant('put' as const), name: names, size: fc.nat(40) }) },
  { weight: 3, arbitrary: fc.record({ do: fc.constant('delete' as const), name: names, end: ends }) },
  {
    weight: 3,
    arbitrary: fc.record({ do: fc.constant('txn' as const), names: fc.uniqueArray(names, { maxLength: 5 }) }),
  },
  {
    weight: 3,
    arbitrary: fc.record({
      do: fc.constant('watch' as const),
      name: fc.constantFrom('a', 'b'),
      end: ends,
      back: fc.integer({ min: -3, max: 12 }),
      prevKv: fc.boolean(),
      filters: fc.option(fc.record({ noPut: fc.boolean(), noDelete: fc.boolean() }), { nil: undefined }),
    }),
  },
  {
    weight: 3,
    arbitrary: fc.record({
      do: fc.constant('room' as const),
      which: fc.nat(9),
      room: fc.integer({ min: 1, max: 4 }),
    }),
  },
  {
    weight: 4,
    arbitrary: fc.record({
      do: fc.constant('read' as const),
      bytes: fc.integer({ min: 1, max: 600 }),
      page: fc.integer({ min: 1, max: 4 }),
    }),
  },
  { weight: 2, arbitrary: fc.record({ do: fc.constant('answer' as const) }) },
  { weight: 1, arbitrary: fc.record({ do: fc.constant('compact' as const), back: fc.nat(10) }) },
  { weight: 1, arbitrary: fc.record({ do: fc.constant('cancel' as const), which: fc.nat(9) }) },
);

test('delivers exactly the events of its range to every watcher, or ends it with COMPACTED', async () => {
  let endings = 0;
  let caughtUp = 0;
  await fc.assert(
    fc.property(fc.array(action, { minLength: 20, maxLength: 90 }), (actions) => {
      const world = new World();
      const { store, hub } = world;
      // History that was read but not yet delivered. Other actions can run in between.
      const inFlight: { id: number; upTo: number; events: readonly KvEvent[] }[] = [];
      for (const one of actions) {
        const watcher = 'which' in one ? world.watchers[one.which] : undefined;
        if (one.do === 'put') world.run(write(put(one.name, 'v'.repeat(one.size))));
        else if (one.do === 'delete') world.run(write(remove(one.name, one.end)));
        else if (one.do === 'txn')
          world.run(txn(one.names.map((name, at) => (at % 2 ? remove(name) : put(name, 't')))));
        else if (one.do === 'watch' && (one.end ?? 'z') > one.name)
          world.watch(one.name, one.end, one.back, one.prevKv, one.filters);
        else if (one.do === 'room' && watcher !== undefined) {
          watcher.room = one.room;
          hub.resume(watcher.id);
        } else if (one.do === 'read') {
          for (const lagging of hub.lagging())
            inFlight.push({ id: lagging.id, ...world.read(lagging, one.bytes, one.page) });
        } else if (one.do === 'answer') {
          for (const { id, upTo, events } of inFlight.splice(0))
            if (hub.catchUp(id, upTo, events) === 'synced') caughtUp++;
        } else if (one.do === 'compact') {
          world.run({ type: 'compact', revision: Math.max(1, store.machine.revision - one.back) });
        } else if (one.do === 'cancel' && watcher !== undefined) {
          watcher.cancelled = true;
          hub.cancel(watcher.id);
        }
        world.check();
      }
      world.settle();
      endings += world.watchers.filter((watcher) => watcher.ended).length;
    }),
    { numRuns: 300 },
  );
  assert.ok(endings > 0 && caughtUp > 0, 'the interesting cases came up');
});

test('reads watch history in whole revisions, oldest first, within the budget but at least one', () => {
  const { engine, run, machine } = (() => {
    const store = new Store();
    return { engine: store.engine, run: store.run.bind(store), machine: store.machine };
  })();
  for (let round = 0; round < 20; round++) {
    run(txn(['a', 'b', 'c'].map((name) => put(name, `${round}`.padEnd(100)))));
  }
  const pages = engine.dump();
  const collect = (maxBytes: number, fromRevision: number) => {
    const collector = new WatchHistoryCollector({
      fromRevision,
      toRevision: machine.revision,
      maxBytes,
    });
    collector.feed(pages);
    return withPrevious({ engine }, collector.finish(), maxBytes);
  };
  const tiny = collect(1, 5);
  assert.is(tiny.completeUpTo, 5);
  assert.equal(
    tiny.events.map((event) => formatEvent(event, true).slice(0, 9)),
    ['5.0 put a', '5.1 put b', '5.2 put c'],
  );
  assert.is(tiny.events[0]?.previous?.modRevision, 4);
  const some = collect(5_000, 2);
  assert.ok(some.completeUpTo >= 5 && some.completeUpTo < 12);
  assert.is(some.events.length, (some.completeUpTo - 1) * 3);
  assert.is(some.events[0]?.previous, undefined, 'there was nothing before the creation');
  assert.equal(collect(1e9, 2).completeUpTo, machine.revision);
});

test('returns a whole revision of watch history even when it far exceeds the byte budget', () => {
  const store = new Store();
  store.run(txn(Array.from({ length: 30 }, (_, i) => put(`k${i}`, 'v'.repeat(100)))));
  store.run(txn(Array.from({ length: 30 }, (_, i) => put(`k${i}`, 'w'))));
  const collector = new WatchHistoryCollector({
    fromRevision: 2,
    toRevision: 3,
    maxBytes: 10,
  });
  for (const record of store.engine.dump()) collector.feed([record]);
  const { events, completeUpTo } = collector.finish();
  assert.is(completeUpTo, 2);
  assert.equal(
    events.map((event) => event.record.subRevision),
    Array.from({ length: 30 }, (_, i) => i),
  );
  assert.is(collector.maxRevision, 2);
});

test.run();
