/** Makes every kind of read on a store without a codec, and names those that return no buffers. */
import type { Reader } from '../../src/embedded/threads/reader.ts';
import type { Store } from '../../src/index.ts';

function bytesIn(result: unknown): Uint8Array[] {
  if (result instanceof Uint8Array) return [result];
  return typeof result === 'object' && result !== null ? Object.values(result).flatMap(bytesIn) : [];
}

/** A read without any bytes is named too, because it would prove nothing. */
const withoutBuffers = (results: Record<string, unknown>): string[] =>
  Object.entries(results)
    .filter(([, result]) => bytesIn(result).length === 0 || !bytesIn(result).every(Buffer.isBuffer))
    .map(([name]) => name);

async function firstOf(stream: AsyncIterable<unknown>): Promise<unknown> {
  for await (const item of stream) return item;
  return undefined;
}

/** REQUIRES: the key `k` exists. */
async function pointReads(store: Store): Promise<Record<string, unknown>> {
  const { revision } = await store.put('empty', '');
  const seen: unknown[] = [];
  await store.update('k', (old) => (seen.push(old) ? '1' : ''));
  return {
    get: await store.get('k'),
    empty: await store.get('empty'),
    past: await store.get('k', { revision }),
    getEntry: await store.getEntry('k'),
    getMany: await store.getMany(Array.from({ length: 100 }, () => 'k')),
    scan: await firstOf(store.scan()),
    keysOnly: await firstOf(store.scan({ keysOnly: true })),
    update: seen,
    txn: await store.txn({ then: [{ type: 'put', key: 'k', value: '1', prevKv: true }] }),
    transaction: await store.transaction(async (tx) => {
      tx.put('own', Uint8Array.of(1));
      return [await tx.get('k'), await tx.getEntry('own'), await firstOf(tx.scan('own'))];
    }),
  };
}

export async function readsWithoutBuffers(store: Store): Promise<string[]> {
  await store.put('k', '0');
  const { revision } = await store.put('k', '1');
  const lease = await store.leases.grant({ ttlMs: 60_000 });
  await store.put('leased', '1', { lease });
  const leadership = await store.election('e').campaign('a');
  const leader = await store.election('e').leader();
  await leadership.resign();
  return withoutBuffers({
    ...(await pointReads(store)),
    range: await store.range({ prefix: '' }),
    page: await store.withPrefix('lea').page(),
    watch: await firstOf(store.watch({ key: 'k', fromRevision: revision, prevKv: true })),
    leaseKeys: await store.leases.timeToLive(lease, { keys: true }),
    leader,
  });
}

/** Runs on a reader thread. */
export default async function onReader(reader: Reader): Promise<string[]> {
  return withoutBuffers({
    ...(await pointReads(reader.store)),
    getSync: reader.get('k'),
    entrySync: reader.getEntry('k'),
    scanSync: [...reader.scan()],
    snapshot: reader.snapshot().get('k'),
  });
}
