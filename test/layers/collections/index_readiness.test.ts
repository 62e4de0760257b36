/** Tests that puts and finds never rely on an index that is unfinished, or that another `by` has built. */
import { once } from 'node:events';
import * as assert from 'uvu/assert';
import { jsonCodec, open, type Store } from '../../../src/index.ts';
import { type Collection, collection } from '../../../src/layers/collections.ts';
import { rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';

interface User {
  readonly email: string;
}
type Users = Collection<User>;

const COUNT = 500;
const REGISTRY = ['collection', 'users', 'indexes'];
const LAST = { email: `${COUNT - 1}@a` };
const everyone = (emailOf = (id: number) => `${id}@a`) =>
  Array.from({ length: COUNT }, (_, id) => ({ id, value: { email: emailOf(id) } }));
const unique = (store: Store): Users =>
  collection<User>(store, 'users', { indexes: { email: { unique: true } } });
const computed = (store: Store, by: (user: User) => string): Users =>
  collection<User>(store, 'users', { indexes: { email: { by, unique: true } } });
const asGiven = (user: User): string => user.email;
const inLowerCase = (user: User): string => user.email.toLowerCase();

const PUTS: Record<string, (users: Users, user: User, store: Store) => Promise<unknown>> = {
  put: (users, user) => users.put(1, user),
  update: (users, user) => users.update(1, () => user),
  putMany: (users, user) => users.putMany([{ id: 1, value: user }]),
  migrate: (users, user) => users.migrate((old, id) => (id === 1 ? user : (old as User))),
  'a put in a transaction': (users, user, store) => store.transaction((tx) => users.in(tx).put(1, user)),
};

for (const [name, write] of Object.entries(PUTS)) {
  test(`${name} waits for a new unique index, and is refused only a duplicate`, async () => {
    await using store = await open({ memory: true });
    const [first, second] = [store.withPrefix('a'), store.withPrefix('b')];
    for (const view of [first, second]) await collection(view, 'users').putMany(everyone());
    await rejects(write(unique(first), LAST, first), 'UNIQUE_VIOLATION');
    assert.is((await unique(first).findOne('email', '1@a'))?.id, 1);
    await write(unique(second), { email: 'new' }, second);
    assert.is((await unique(second).findOne('email', 'new'))?.id, 1);
  });

  test(`${name} fails when by has changed for one record that no sample holds`, async () => {
    await using store = await open({ memory: true });
    await computed(store, asGiven).putMany(everyone((id) => (id === 250 ? '250@A' : `${id}@a`)));
    const { message } = await rejects(
      write(computed(store, inLowerCase), { email: '250@a' }, store),
      'INVALID_ARGUMENT',
    );
    assert.match(message, /record 250.*give the index a new name/);
    assert.equal(await computed(store, asGiven).get(1), { email: '1@a' });
  });
}

test('gives a put up without writing when its signal aborts during the build', async () => {
  await using store = await open({ memory: true });
  await collection(store, 'users').putMany(everyone());
  const controller = new AbortController();
  const users = computed(store, ({ email }) => {
    if (email === '300@a') controller.abort();
    return email;
  });
  await rejects(users.put('new', { email: 'new' }, { signal: controller.signal }), 'CANCELLED');
  await users.ready();
  assert.is(await users.get('new'), undefined);
});

test('takes only a repair when duplicates have stopped the build of a unique index', async () => {
  await using store = await open({ memory: true });
  await collection(store, 'users').putMany(everyone((id) => (id < 3 ? 'same' : `${id}@a`)));
  const users = unique(store);
  assert.match(
    (await rejects(users.put('new', LAST), 'UNIQUE_VIOLATION')).message,
    'the backfill has stopped',
  );
  await users.update(0, () => ({ email: '0@a' }));
  await users.put(2, { email: '2@a' });
  await users.ready();
  assert.is(await users.count(), COUNT);
});

test('fails ready and finds under a changed by, until a repair has indexed the records', async () => {
  await using store = await open({ memory: true });
  const before = computed(store, asGiven);
  await before.putMany(everyone((id) => (id === 250 ? '250@A' : `${id}@a`)));
  const users = computed(store, inLowerCase);
  const calls = [
    () => users.findOne('email', '7@a'),
    () => users.ready(),
    () => users.count('email', '250@a'),
    () => store.transaction((tx) => users.in(tx).find('email', '250@a')),
  ];
  for (const call of calls)
    assert.is((await rejects(call, 'INVALID_ARGUMENT')).details['reason'], 'changedIndex');
  assert.is((await before.findOne('email', '250@A'))?.id, 250);
  await users.check({ repair: true });
  assert.is((await users.findOne('email', '250@a'))?.id, 250);
});

test('fails ready and later puts when by has the same text and calls changed code', async () => {
  await using store = await open({ memory: true });
  const calling = (inner: typeof asGiven): Users => computed(store, (user) => inner(user));
  await calling(asGiven).put(1, { email: 'Ann' });
  const users = calling(inLowerCase);
  await rejects(users.ready(), 'INVALID_ARGUMENT');
  await rejects(users.put(2, { email: 'Ann' }), 'INVALID_ARGUMENT');
});

test('compares all records only once when two releases spell one function differently', async () => {
  await using store = await open({ memory: true });
  let calls = 0;
  const counted = ({ email }: User): string => (calls++ < 0 ? '' : email);
  const releases = [(user: User) => counted(user), (user: User) => `${counted(user)}`];
  await computed(store, releases[0]!).putMany(everyone());
  const found = await store.transaction((tx) => computed(store, releases[1]!).in(tx).findOne('email', '7@a'));
  assert.is(found?.id, 7);
  calls = 0;
  for (const by of [...releases, ...releases]) await computed(store, by).ready();
  assert.ok(calls < COUNT / 2, `${calls} calls`);
});

test('samples an index whose registry lists no function, as an earlier release has written it', async () => {
  await using store = await open({ memory: true });
  await computed(store, asGiven).put(1, { email: 'Ann' });
  const registry = [{ name: 'email', unique: true, computed: true, marks: true, state: 'ready' }];
  await store.withCodec(jsonCodec<unknown>()).put(REGISTRY, registry, { raw: true });
  await rejects(computed(store, inLowerCase).findOne('email', 'ann'), 'INVALID_ARGUMENT');
  await computed(store, asGiven).put(2, { email: 'Bob' });
});

const rebuilt = (one: User): string => one.email;
const edit = (store: Store, id: number, email: string) =>
  store.put(['collection', 'users', 'record', id], JSON.stringify({ email }), { raw: true });

for (const [records, edited] of [
  [1, [0]],
  [20, [0, 7, 19]],
  [COUNT, [250]],
  [COUNT, Array.from({ length: 25 }, (_, at) => 20 * at)],
] as const)
  test(`repairs ${edited.length} of ${records} records when they were edited past the index`, async () => {
    await using store = await open({ memory: true });
    await computed(store, asGiven).putMany(everyone().slice(0, records));
    for (const id of edited) await edit(store, id, `edited ${id}`);
    const [users, other] = [computed(store, rebuilt), computed(store, rebuilt)];
    const [found] = await Promise.all([users.findOne('email', `edited ${edited[0]}`), other.ready()]);
    assert.is(found?.id, edited[0]);
    await rejects(users.put('new', { email: `edited ${edited.at(-1)}` }), 'UNIQUE_VIOLATION');
    assert.equal((await users.check()).problems, []);
  });

test('starts again with the same by when the sample holds an edited record', async () => {
  await using store = await open({ memory: true });
  await computed(store, asGiven).putMany(everyone());
  await edit(store, 0, 'edited');
  const users = computed(store, asGiven);
  await users.ready();
  assert.is((await users.findOne('email', 'edited'))?.id, 0);
});

test('repairs an edited list when the application has extended it since', async () => {
  await using store = await open({ memory: true });
  const listing = (by: (user: User) => string[]): Users =>
    collection<User>(store, 'users', { indexes: { email: { by } } });
  const before = listing((user) => user.email.split(' '));
  await before.putMany(everyone());
  await edit(store, 250, 'edited');
  await before.put(250, { email: 'edited added' });
  assert.is((await listing((one) => one.email.split(' ')).findOne('email', 'edited'))?.id, 250);
});

test('warns and goes on when an edit has made a duplicate', async () => {
  await using store = await open({ memory: true });
  await computed(store, asGiven).putMany(everyone());
  await edit(store, 250, '7@a');
  await edit(store, 251, 'edited');
  const warning = once(process, 'warning');
  const users = computed(store, rebuilt);
  await users.put('new', { email: 'new' });
  assert.match((await warning)[0].message, 'so the record 250 cannot');
  assert.is((await users.findOne('email', '7@a'))?.id, 7);
  assert.is((await users.findOne('email', 'edited'))?.id, 251);
});

test('refuses a by that gives values to many records that had none', async () => {
  await using store = await open({ memory: true });
  const sparse = (user: User) => (user.email.includes('0@') ? undefined : user.email);
  await computed(store, sparse as typeof asGiven).putMany(everyone());
  const { details } = await rejects(computed(store, asGiven).ready(), 'INVALID_ARGUMENT');
  assert.is(details['reason'], 'changedIndex');
  assert.is(await store.count({ prefix: ['collection', 'users', 'index'] }), 0.9 * COUNT);
});

test('does not take a left-over entry for a changed by', async () => {
  await using store = await open({ memory: true });
  const users = computed(store, asGiven);
  await users.put(1, { email: 'old' });
  // A delete in a full store leaves the entry and no mark, if its program lacks the function.
  await store.delete(['collection', 'users', 'record', 1], { raw: true });
  await users.put(1, { email: 'new' });
  await users.ready();
  assert.equal(
    [await users.findOne('email', 'old'), (await users.findOne('email', 'new'))?.id],
    [undefined, 1],
  );
});

test.run();
