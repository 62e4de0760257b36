/**
 * The calls whose latency is bounded while a minority is slow (faults/slowdown.ts): those of every_call.ts
 * that need only a majority, and calls of several requests, which a client may send to different nodes.
 */
import type { Store } from '../../../../src/client/types/store_types.ts';
import { type Call, EVERY_CALL } from './every_call.ts';

/** These ask every member, so they also wait for one that is down. */
const ASKING_ALL = ['hash', 'status', 'upgrade finish', 'moveLeader'];
const ROWS = 'rows/';
/** A scan of so many rows has three pages. */
const ROW_COUNT = 2_001;
const ROWS_PER_BATCH = 667;
const READS = 9;
export const LARGE_VALUE_BYTES = 16 * 1024;

/** Writes what `TIMED_CALLS` read. */
export async function writeRows(store: Store): Promise<void> {
  for (let first = 0; first < ROW_COUNT; first += ROWS_PER_BATCH)
    await store.batch(
      Array.from({ length: ROWS_PER_BATCH }, (_, i) => ({ type: 'put', key: ROWS + (first + i), value: '' })),
    );
}

export const TIMED_CALLS: Readonly<Record<string, Call>> = {
  ...Object.fromEntries(Object.entries(EVERY_CALL).filter(([kind]) => !ASKING_ALL.includes(kind))),
  put: ({ store, name }) => store.put(name, 'value'),
  async 'put and get of a large value'({ store }) {
    await store.put('large', new Uint8Array(LARGE_VALUE_BYTES));
    await store.get('large');
  },
  async 'linearizable reads'({ store }) {
    for (let i = 0; i < READS; i++) await store.get(ROWS + i);
  },
  async 'sequential reads of a new write'({ store, name }) {
    await store.put(name, 'value');
    for (let i = 0; i < READS; i++) await store.get(name, { level: 'sequential' });
  },
  'transaction of several reads': ({ store, name }) =>
    store.transaction(async (tx) => {
      for (let i = 0; i < READS; i++) await tx.get(ROWS + i);
      tx.put(name, 'value');
    }),
  async 'scan of several pages'({ store }) {
    let count = 0;
    for await (const _ of store.scan({ prefix: ROWS })) count++;
    if (count !== ROW_COUNT) throw new Error(`a scan has ${count} of ${ROW_COUNT} rows`);
  },
  async 'new watch'({ store, name }) {
    const { revision } = await store.put(name, 'value');
    for await (const _ of store.watch({ key: name, fromRevision: revision })) return;
  },
};

/**
 * Returns a call that writes a key, and waits for a watch to show it. The watch stays open between calls,
 * unless it fails, as when a compaction overtakes it.
 */
export function throughOpenWatch(): Call {
  const prefix = 'watched/';
  let events: AsyncIterator<{ readonly revision: number }> | undefined;
  return async ({ store, name }) => {
    const { revision } = await store.put(prefix + name, 'value');
    const open = events ?? store.watch({ prefix, fromRevision: revision })[Symbol.asyncIterator]();
    events = undefined;
    for (let seen = 0; seen < revision;) {
      const next = await open.next();
      if (next.done === true) throw new Error('a watch has ended although its store is open');
      seen = next.value.revision;
    }
    events = open;
  };
}
