/**
 * A collection with a unique and a plain index beside SQLite in WAL mode, neither syncing. It needs
 * `node:sqlite`, so records.ts starts it with a newer Node. It prints one result a line.
 *
 * SQLite keeps the indexed fields in columns of their own, and the record as JSON text beside them.
 */
import { join } from 'node:path';
import { open } from 'kvorum';
import { collection } from 'kvorum/collections';
import { loadRound, type Operation } from '../../harness/load.ts';
import { warmUpTurns } from '../../harness/warm_up.ts';
import { kvorumConfig } from '../../peers/engines/kvorum.ts';
import { takeTurns } from '../applications/turns.ts';

interface User {
  readonly email: string;
  readonly city: string;
  readonly name: string;
  readonly balance: number;
}
interface Statement {
  run(...values: unknown[]): unknown;
  get(...values: unknown[]): { value: string };
  all(...values: unknown[]): { id: number; value: string }[];
}
interface Sqlite {
  DatabaseSync: new (path: string) => { exec(sql: string): void; prepare(sql: string): Statement };
}

const [directory = '', ...numbers] = process.argv.slice(2);
const [records = 0, seconds = 0, rounds = 0] = numbers.map(Number);
const FOUND = 20;
const cities = Math.ceil(records / 100);
const idOf = (n: number): number => (n * 7_919) % records;
const emailOf = (id: number): string => `user${(id * 2_654_435_761) % 2 ** 32}@example.com`;
const cityOf = (n: number): string => `city ${n % cities}`;
const userOf = (id: number): User => ({
  email: emailOf(id),
  city: cityOf(id),
  name: `User number ${id}`,
  balance: 100,
});
function expect(isRight: boolean): void {
  if (!isRight) throw new Error('a find gave a wrong result');
}

await using store = await open({ path: join(directory, 'records'), config: kvorumConfig('os') });
const users = collection<User>(store, 'users', { indexes: { email: { unique: true }, city: {} } });
await users.ready();

const { DatabaseSync } = process.getBuiltinModule('node:sqlite') as Sqlite;
const database = new DatabaseSync(join(directory, 'records.sqlite'));
database.exec(`pragma journal_mode = wal; pragma synchronous = off; pragma cache_size = -262144;
  create table users (id integer primary key, email text unique, city text, value text);
  create index by_city on users (city)`);
const sql = {
  insert: database.prepare('insert into users values (?, ?, ?, ?)'),
  byId: database.prepare('select value from users where id = ?'),
  byEmail: database.prepare('select id, value from users where email = ?'),
  byCity: database.prepare(`select id, value from users where city = ? order by id limit ${FOUND}`),
  move: database.prepare('update users set city = ?, value = ? where id = ?'),
  replace: database.prepare('update users set value = ? where id = ?'),
  begin: database.prepare('begin immediate'),
  commit: database.prepare('commit'),
};
const insert = (id: number, user = userOf(id)): unknown =>
  sql.insert.run(id, user.email, user.city, JSON.stringify(user));
const read = (id: number): User => JSON.parse(sql.byId.get(id).value);
const paid = (user: User | undefined, amount: number): User => ({
  ...user!,
  balance: user!.balance + amount,
});

for (let id = 0; id < records; id++) {
  await users.put(id, userOf(id));
  insert(id);
}
const next = { kvorum: records, sqlite: records, move: 0 };
const CASES: Readonly<Record<string, Readonly<Record<'kvorum' | 'sqlite', Operation>>>> = {
  'record findOne': {
    kvorum: async (n) => expect((await users.findOne('email', emailOf(idOf(n))))?.value.balance === 100),
    sqlite: async (n) => expect(JSON.parse(sql.byEmail.get(emailOf(idOf(n))).value).balance === 100),
  },
  [`record find ${FOUND}`]: {
    kvorum: async (n) =>
      expect((await users.find('city', cityOf(n), { limit: FOUND })).entries.length === FOUND),
    sqlite: async (n) =>
      expect(
        sql.byCity.all(cityOf(n)).map(({ id, value }) => ({ id, value: JSON.parse(value) })).length === FOUND,
      ),
  },
  'record update': {
    kvorum: (n) => users.update(idOf(n), (user) => ({ ...user!, city: cityOf(next.move++) })),
    async sqlite(n) {
      sql.begin.run();
      const user = { ...read(idOf(n)), city: cityOf(next.move++) };
      sql.move.run(user.city, JSON.stringify(user), idOf(n));
      sql.commit.run();
    },
  },
  'record transfer': {
    kvorum: (n) =>
      store.transaction(async (tx) => {
        const accounts = users.in(tx);
        await accounts.update(idOf(n), (user) => paid(user, -1));
        await accounts.update(idOf(n + 1), (user) => paid(user, 1));
      }),
    async sqlite(n) {
      sql.begin.run();
      sql.replace.run(JSON.stringify(paid(read(idOf(n)), -1)), idOf(n));
      sql.replace.run(JSON.stringify(paid(read(idOf(n + 1)), 1)), idOf(n + 1));
      sql.commit.run();
    },
  },
  'record insert': {
    kvorum: () => users.put(next.kvorum, userOf(next.kvorum++)),
    sqlite: async () => insert(next.sqlite++),
  },
};

const note = `embedded, ${records} records, two indexes, Node ${process.versions.node}`;
for (const [name, peers] of Object.entries(CASES)) {
  const turns = Object.entries(peers).map(([peer, one]) => [peer, () => loadRound(1, seconds, one)] as const);
  await warmUpTurns('embedded', turns);
  await takeTurns((result) => console.log(JSON.stringify(result)), rounds, name, note, turns);
}
