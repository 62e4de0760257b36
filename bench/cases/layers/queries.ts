/**
 * Loads and queries a collection with three indexes beside better-sqlite3 in WAL mode, neither syncing.
 *
 * SQLite keeps the indexed fields in columns, and the record as JSON text, which JavaScript parses.
 */
import { rmSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { open } from 'kvorum';
import { collection } from 'kvorum/collections';
import { LatencyHistogram } from '../../harness/latency.ts';
import { loadRound, type Round } from '../../harness/load.ts';
import type { BenchOptions, Emit } from '../../harness/result.ts';
import { warmUpTurns } from '../../harness/warm_up.ts';
import { kvorumConfig } from '../../peers/engines/kvorum.ts';
import { takeTurns } from '../applications/turns.ts';

interface Order {
  readonly number: string;
  readonly customer: string;
  readonly placedAt: number;
  readonly status: string;
  readonly cents: number;
}
type Row = { readonly id: number; readonly value: string };
interface Statement {
  run(...values: unknown[]): unknown;
  all(...values: unknown[]): Row[];
  iterate(...values: unknown[]): Iterable<Row>;
}
type Sqlite = new (
  path: string,
) => {
  exec(sql: string): void;
  prepare(sql: string): Statement;
  transaction<T>(work: (rows: T) => void): (rows: T) => void;
  close(): void;
};
interface Peer {
  load(): Promise<unknown>;
  /** Returns the sum of the cents from a time on. */
  sumSince(placedAt: number): Promise<number>;
  find(customer: string): Promise<number>;
  close(): Promise<void>;
}

const MAX_RECORDS = 100_000;
const TRANSACTION_ROWS = 500;
const FOUND = 20;

function findSqlite({ log }: BenchOptions): Sqlite | undefined {
  try {
    return createRequire(import.meta.url)('better-sqlite3');
  } catch {
    // It compiles native code, so it is no development dependency.
    log('skipped: npm install --prefix DIR better-sqlite3@12, and set NODE_PATH=DIR/node_modules');
    return undefined;
  }
}

async function openKvorum(path: string, rows: readonly { id: number; value: Order }[]): Promise<Peer> {
  const store = await open({ path, config: kvorumConfig('os') });
  const orders = collection<Order>(store, 'orders', {
    indexes: { number: { unique: true }, customer: {}, placedAt: {} },
  });
  await orders.ready();
  return {
    load: () => orders.putMany(rows),
    async sumSince(gte) {
      let sum = 0;
      for await (const { value } of orders.scan('placedAt', { gte })) sum += value.cents;
      return sum;
    },
    find: async (customer) => (await orders.find('customer', customer, { limit: FOUND })).entries.length,
    close: () => store.close(),
  };
}

function openSqlite(Database: Sqlite, path: string, rows: readonly { id: number; value: Order }[]): Peer {
  const database = new Database(path);
  database.exec(`pragma journal_mode = wal; pragma synchronous = off; pragma cache_size = -262144;
    create table orders (id integer primary key, number text unique, customer text, placed_at real, value text);
    create index by_customer on orders (customer); create index by_time on orders (placed_at)`);
  const insert = database.prepare('insert into orders values (?, ?, ?, ?, ?)');
  const since = database.prepare('select id, value from orders where placed_at >= ? order by placed_at');
  const ofCustomer = database.prepare(
    `select id, value from orders where customer = ? order by id limit ${FOUND}`,
  );
  const insertAll = database.transaction<typeof rows>((some) => {
    for (const { id, value } of some)
      insert.run(id, value.number, value.customer, value.placedAt, JSON.stringify(value));
  });
  return {
    async load() {
      for (let at = 0; at < rows.length; at += TRANSACTION_ROWS)
        insertAll(rows.slice(at, at + TRANSACTION_ROWS));
    },
    async sumSince(placedAt) {
      let sum = 0;
      for (const { value } of since.iterate(placedAt)) sum += JSON.parse(value).cents;
      return sum;
    },
    find: async (customer) =>
      ofCustomer.all(customer).map(({ id, value }) => ({ id, value: JSON.parse(value) })).length,
    close: async () => database.close(),
  };
}

function expect(isRight: boolean): void {
  if (!isRight) throw new Error('a query gave a wrong result');
}

export async function measureQueries(emit: Emit, options: BenchOptions): Promise<void> {
  const Database = findSqlite(options);
  if (Database === undefined) return;
  const { rounds, seconds } = options;
  const count = Math.min(MAX_RECORDS, options.keys);
  const customers = Math.ceil(count / 100);
  const rows = Array.from({ length: count }, (_, id) => ({
    id,
    value: {
      number: `order-${(id * 2_654_435_761) % 2 ** 32}`,
      customer: `customer ${id % customers}`,
      placedAt: (id * 7_919) % count,
      status: 'paid',
      cents: 100,
    },
  }));
  const openers: Record<string, (path: string) => Promise<Peer>> = {
    kvorum: (path) => openKvorum(path, rows),
    sqlite: async (path) => openSqlite(Database, path, rows),
  };
  const loaded = new Map<string, Peer>();
  const since = Math.floor((count * 2) / 3);
  const inRecords = (opsPerSecond: number): Round => ({ opsPerSecond, latency: new LatencyHistogram() });
  const cases: Record<string, (peer: string) => Promise<Round>> = {
    async 'query load'(peer) {
      await loaded.get(peer)?.close();
      const path = join(options.directory, `queries-${peer}`);
      rmSync(path, { recursive: true, force: true });
      const fresh = await openers[peer]!(path);
      loaded.set(peer, fresh);
      const startMs = performance.now();
      await fresh.load();
      return inRecords((1_000 * count) / (performance.now() - startMs));
    },
    async 'query iterate'(peer) {
      const sum = async (): Promise<void> =>
        expect((await loaded.get(peer)!.sumSince(since)) === 100 * (count - since));
      return inRecords((await loadRound(1, seconds, sum)).opsPerSecond * (count - since));
    },
    [`query find ${FOUND}`]: (peer) =>
      loadRound(1, seconds, async (n) =>
        expect((await loaded.get(peer)!.find(`customer ${n % customers}`)) === FOUND),
      ),
  };
  const note = `embedded, ${count} records, three indexes`;
  for (const [name, measure] of Object.entries(cases)) {
    const turns = Object.keys(openers).map((peer) => [peer, () => measure(peer)] as const);
    await warmUpTurns('embedded', turns);
    await takeTurns(emit, rounds, name, note, turns);
  }
  for (const peer of loaded.values()) await peer.close();
}
