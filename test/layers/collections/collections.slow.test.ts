/** Tests collections through the embedded store and a cluster client. */
import * as assert from 'uvu/assert';
import { z } from 'zod';
import { stringCodec } from '../../../src/client/codecs.ts';
import type { Store } from '../../../src/client/types/store_types.ts';
import { collection, type Id, type StandardSchema } from '../../../src/layers/collections.ts';
import { codeOf, codeOfSync, rejects } from '../../support/outcomes.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';
import { eventually } from '../../support/waiting.ts';
import { fill, idsOf, raw, USERS, useStores } from './collection_lab.ts';

const { testBoth, lab } = useStores();

const schema = z.object({
  email: z.string().toLowerCase(),
  city: z.string().optional(),
  tags: z.array(z.string()).default([]),
  visits: z.number().default(0),
});
type User = z.output<typeof schema>;
const usersOf = (store: Store) =>
  collection(store, 'users', {
    schema,
    indexes: { email: { unique: true }, city: {}, tag: { by: (user) => user.tags } },
  });

testBoth('equals a model, entries included, after random writes', async (store) => {
  const random = seeded(Number(process.env['KVORUM_SEED'] ?? 37));
  const pick = (count: number): number => Math.floor(random() * count);
  const users = usersOf(store);
  const model = new Map<number, User>();
  const outcomes = new Set<string>();
  for (let step = 0; step < 300; step++) {
    const [id, kind] = [pick(8), pick(5)];
    const tags = Array.from({ length: pick(4) }, () => `t${pick(4)}`);
    const user = { email: `e${pick(10)}`, tags, visits: step, ...(pick(3) > 0 && { city: `c${pick(3)}` }) };
    const write = (calls: ReturnType<typeof users.in>): Promise<unknown> =>
      kind === 0 ? calls.delete(id) : kind < 3 ? calls.update(id, () => user) : calls.put(id, user);
    // The transaction commits although its call has failed.
    const outcome = await (pick(2)
      ? codeOf(write(users))
      : store.transaction((tx) => codeOf(write(users.in(tx)))));
    const isTaken = kind > 0 && [...model].some(([other, { email }]) => other !== id && email === user.email);
    assert.is(outcome, isTaken ? 'UNIQUE_VIOLATION' : 'fine');
    outcomes.add(outcome);
    if (kind === 0) model.delete(id);
    else if (!isTaken) model.set(id, user);
    const records = [...model].sort(([a], [b]) => a - b).map(([id, value]) => ({ id, value }));
    assert.equal((await users.list()).entries, records);
    const tagged = records.filter(({ value }) => value.tags.includes('t1'));
    assert.equal((await users.find('tag', 't1')).entries, tagged);
    const expected = records.flatMap(({ id, value: { email, city, tags } }) => [
      `email,${email}=${id}`,
      ...(city ? [`city,${city},${id}=${id}`] : []),
      ...[...new Set(tags)].map((tag) => `tag,${tag},${id}=${id}`),
    ]);
    const { entries } = await raw(store).range([...USERS, 'index']);
    assert.equal(entries.map(({ key, value }) => `${key.slice(3)}=${value}`).sort(), expected.sort());
  }
  assert.is(outcomes.size, 2);
  assert.is(await users.count(), model.size);
});

testBoth('gives a unique value to one record when writers race', async (store) => {
  const puts = [1, 2, 3, 4].map((id) => codeOf(usersOf(store).put(id, { email: 'A' })));
  assert.equal((await Promise.all(puts)).sort(), [...Array(3).fill('UNIQUE_VIOLATION'), 'fine']);
  const users = usersOf(store);
  const { id, value } = (await users.findOne('email', 'a'))!;
  const error = await rejects(users.put(9, value), 'UNIQUE_VIOLATION');
  assert.equal(error.details, { collection: 'users', index: 'email', value: 'a', id: 9, existingId: id });
  await rejects(users.put(id, { email: 'b' }, { ifAbsent: true }), 'CONDITION_FAILED');
  assert.equal([await users.delete(id), await users.delete(id)], [{ deleted: true }, { deleted: false }]);
});

testBoth('loses no update and no constraint when calls run in parallel in a transaction', async (store) => {
  const users = usersOf(store);
  await store.transaction(async (tx) => {
    const puts = [1, 2].map((id) => codeOf(users.in(tx).put(id, { email: 'a' })));
    assert.equal(await Promise.all(puts), ['fine', 'UNIQUE_VIOLATION']);
    const visit = (city: string) =>
      users.in(tx).update(1, async (user) => {
        await users.in(tx).findOne('email', 'a');
        return { ...user!, city, visits: user!.visits + 1 };
      });
    await Promise.all(['x', 'y', 'z'].map(visit));
  });
  assert.is((await users.get(1))?.visits, 3);
  assert.is(await store.count([...USERS, 'index', 'city']), 1);
  const nested = store.transaction((tx) =>
    users.in(tx).update(1, (user) => users.in(tx).put(1, { ...user!, visits: user!.visits + 1 })),
  );
  assert.match((await rejects(nested, 'TIMEOUT')).message, 'waiting for an earlier write');
  const raw = store.transaction((tx) =>
    users.in(tx).update(1, (user) => {
      tx.delete([...USERS, 'record', 1], { raw: true });
      return user!;
    }),
  );
  assert.match((await rejects(raw, 'INVALID_ARGUMENT')).message, 'await the update first');
  let forgotten: Promise<string> | undefined;
  const early = store.transaction((tx) => {
    forgotten = codeOf(users.in(tx).delete(1));
  });
  await rejects(early, 'INVALID_ARGUMENT');
  await forgotten;
  assert.is((await users.get(1))?.visits, 3);
});

testBoth('pages through bounds in both orders when an index has a dotted path', async (store) => {
  type Item = { at: { name: string }; lines?: { n: number }[] };
  const items = collection<Item>(store.withCodec(stringCodec).withTextKeys(), 'items', {
    indexes: { 'at.name': {}, 'lines.n': {} },
  });
  for (const [id, name] of ['a', 'b', 'b', 'b\0', 'c'].entries()) await items.put(id, { at: { name } });
  await items.put(-0, { at: { name: 'a' }, lines: [{ n: -0 }, { n: 2 }] });
  assert.equal(await idsOf(items.findRange('lines.n', { gte: 0 })), [0]);
  assert.equal(await idsOf(items.findRange('lines.n', { gte: '18' })), []);
  assert.equal(await idsOf(items.findRange('at.name', { lt: 5 })), []);
  await rejects(items.findRange('at.name', { gte: 'a', lt: 5 }), 'INVALID_ARGUMENT');
  assert.equal(await idsOf(items.find('at.name', 'b')), [1, 2]);
  assert.equal(await idsOf(items.findRange('at.name', { gt: 'b' })), [3, 4]);
  assert.equal(await idsOf(items.findRange('at.name', { lt: 'b' })), [0]);
  assert.equal(await idsOf(items.findRange('at.name', { gt: 'c', lt: 'a' })), []);
  const range = { lte: 'b', reverse: true, limit: 2 };
  const { cursor } = await items.findRange('at.name', range);
  assert.equal(await idsOf(items.findRange('at.name', { ...range, cursor })), [0]);
  assert.equal(await idsOf(items.list({ cursor: (await items.list({ limit: 3 })).cursor })), [3, 4]);
});

testBoth('ignores entries when their records do not match', async (store) => {
  const users = usersOf(store);
  for (const id of [1, 2, 3]) await users.put(id, { email: `e${id}`, city: 'Oslo' });
  await raw(store).delete([...USERS, 'record', 1], { raw: true });
  await raw(store).put([...USERS, 'record', 2], { email: 'other' }, { raw: true });
  assert.is((await users.findOne('city', 'Oslo'))?.id, 3);
  assert.is(await codeOf(users.put(4, { email: 'e2' })), 'fine');
});

testBoth('keeps the expiry in an update, and never expires an entry before its record', async (store) => {
  const users = usersOf(store);
  const expiry = async (...parts: Id[]) => (await store.getEntry([...USERS, ...parts]))!.expiresAtMs!;
  const startedMs = Date.now();
  await users.put(1, { email: 'a', city: 'Oslo' }, { ttlMs: 60_000 });
  const expiresAtMs = await expiry('record', 1);
  assert.is(await expiry('index', 'email', 'a'), expiresAtMs);
  await users.update(1, (user) => ({ ...user, email: 'b' }));
  assert.equal(
    [await expiry('record', 1), await expiry('index', 'city', 'Oslo', 1)],
    [expiresAtMs, expiresAtMs],
  );
  await store.transaction(async (tx) => {
    await users.in(tx).put(2, { email: 'c' }, { ttlMs: 60_000 });
    await users.in(tx).update(2, () => ({ email: 'd' }));
  });
  for (const [id, email] of [[1, 'b'] as const, [2, 'd'] as const]) {
    const lateMs = (await expiry('index', 'email', email)) - (await expiry('record', id));
    // A slow call makes the entry later by its duration. The second allows for the store's own clock.
    assert.ok(lateMs >= 0 && lateMs < Date.now() - startedMs + 1_000, `${lateMs} ms`);
  }
  await users.put(1, { email: 'b' });
  assert.is(await expiry('index', 'email', 'b'), undefined);
  await users.put(1, { email: 'b' }, { ttlMs: 1 });
  await eventually(
    'the entry expires',
    async () => (await store.getEntry([...USERS, 'index', 'email', 'b'])) === undefined || undefined,
  );
  assert.is(await users.get(1), undefined);
});

testBoth(
  'backfills a new index while others write, and refuses a program that declares it differently',
  async (store) => {
    await fill(store, 450, (id) => ({ email: `e${id}`, city: 'Oslo', tags: [] }));
    const users = usersOf(store);
    const move = async (id: number) => usersOf(store).update(id, (user) => ({ ...user!, city: 'Rome' }));
    const [found] = await Promise.all([
      users.findOne('email', 'e449'),
      ...[0, 250, 448].map(move),
      users.delete(7),
    ]);
    assert.is(found?.id, 449);
    assert.equal(await idsOf(users.find('city', 'Rome')), [0, 250, 448]);
    await users.ready();
    assert.is(await store.count([...USERS, 'index']), 2 * 449);
    const older = collection(store, 'users');
    const stricter = collection(store, 'users', { indexes: { city: { unique: true } } });
    assert.is((await rejects(stricter.put(1, {}), 'INVALID_ARGUMENT')).details['reason'], 'unknownIndex');
    await rejects(stricter.find('city', 'Rome'), 'INVALID_ARGUMENT');
    await rejects(
      collection(store, 'users', { indexes: { city: { unique: true } } }).ready(),
      'INVALID_ARGUMENT',
    );
    assert.is(await older.count(), 449);
  },
);

testBoth('reports duplicates in a backfill, and resumes it when they are repaired', async (store) => {
  await fill(store, 250, (id) => ({ email: id === 230 ? 'e5' : id === 240 ? {} : `e${id}` }));
  const seen = new Set<string>();
  const byEmail = () =>
    collection<{ email: string }>(store, 'users', {
      indexes: { email: { unique: true, by: ({ email }) => seen.add(email) && email } },
    });
  const error = await rejects(byEmail().ready(), 'UNIQUE_VIOLATION');
  assert.match(error.message, /record 5 has "e5" in the unique index email .* 230 .* backfill has stopped/);
  await rejects(byEmail().findOne('email', 'e1'), 'UNIQUE_VIOLATION');
  seen.clear();
  const users = byEmail();
  await users.delete(230);
  assert.is((await rejects(users.ready(), 'INVALID_ARGUMENT')).details['id'], 240);
  await users.put(240, { email: 'repaired' });
  assert.is((await users.findOne('email', 'e5'))?.id, 5);
  assert.equal([seen.has('e100'), seen.has('e249')], [false, true]);
});

testBoth('drops an index for all programs until one calls ready', async (store) => {
  await fill(store, 600, () => ({ city: 'Oslo' }));
  const users = collection(store, 'users', { indexes: { city: {} } });
  await rejects(users.ready({ signal: AbortSignal.abort() }), 'CANCELLED');
  await users.ready({ timeoutMs: 60_000 });
  const newer = collection(store, 'users');
  assert.equal(await newer.dropIndex('city'), { dropped: true });
  assert.equal(await newer.dropIndex('city'), { dropped: false });
  await users.put(1, { city: 'Rome' });
  await newer.put(2, { city: 'Rome' });
  assert.is(await store.count([...USERS, 'index']), 0);
  assert.match((await rejects(users.find('city', 'Rome'), 'INVALID_ARGUMENT')).message, 'was dropped');
  const caller = new AbortController();
  const waiting = users.ready({ signal: caller.signal });
  caller.abort();
  await rejects(waiting, 'CANCELLED');
  await users.ready();
  assert.equal(await idsOf(users.find('city', 'Rome')), [1, 2]);
});

testBoth('fails a find with CONFLICT when its transaction is older than the index', async (store) => {
  await fill(store, 3, (id) => ({ email: `e${id}` }));
  const find = () => store.transaction((tx) => usersOf(store).in(tx).findOne('email', 'e2'));
  await rejects(find(), 'CONFLICT');
  assert.is((await find())?.id, 2);
});

test('transforms only in a put when a record is updated and read', async () => {
  const loud = z.string().transform((text) => `${text}!`);
  const doubled = <Note extends { n: number }>(note: Note) => ({ ...note, double: note.n * 2 });
  const notes = collection(lab.client, 'notes', {
    schema: z.object({ title: loud, lines: z.array(loud), n: z.number() }).transform(doubled),
    stored: z.object({ title: z.string(), lines: z.array(z.string()), n: z.number() }).transform(doubled),
  });
  await notes.put(1, { title: 'a', lines: ['x'], n: 1 });
  await notes.update(1, (note) => ({ ...note!, n: 2 }));
  await notes.update(1, (note) => {
    note!.lines.unshift('w');
    return note;
  });
  assert.equal(await notes.get(1), { title: 'a!', lines: ['w', 'x!'], n: 2, double: 4 });
  assert.is((await notes.update(1, (note) => ({ ...note!, title: 'b' })))?.title, 'b');
  await rejects(
    notes.update(1, () => undefined),
    'INVALID_ARGUMENT',
  );
  assert.is(await notes.update(2, () => undefined), undefined);
  assert.is(await notes.count(), 1);
});

test('names the path and writes nothing when a value fails its schema or JSON', async () => {
  const store = lab.client.withPrefix('refused/');
  const never: StandardSchema = {
    '~standard': {
      version: 1,
      vendor: 'test',
      validate: async () => ({ issues: [{ message: 'no', path: [{ key: 'a' }, 0] }] }),
    },
  };
  const error = await rejects(collection(store, 'c', { schema: never }).put(1, {}), 'SCHEMA_VIOLATION');
  assert.equal([error.message, error.details['path']], ['invalid record for c: a.0: no', 'a.0']);
  const circular: unknown[] = [];
  circular.push(circular);
  for (const bad of [new Date(), new Map(), NaN, 1n, undefined, () => 1, Uint8Array.of(1), circular]) {
    const { details } = await rejects(collection(store, 'c').put(1, { a: [bad] }), 'SCHEMA_VIOLATION');
    assert.match(String(details['path']), /^a\.0/);
  }
  await rejects(collection(store, 'c').put(1, undefined), 'SCHEMA_VIOLATION');
  assert.is(await store.count(), 0);
});

test('refuses wrong arguments and writes nothing when it is used from JavaScript', async () => {
  const store = lab.client.withPrefix('misused/');
  const users = usersOf(store);
  const untyped = (method: (...args: never[]) => unknown, ...args: unknown[]) =>
    Reflect.apply(method, null, args);
  const many = Array.from({ length: 1001 }, (_, at) => `n${at}`);
  const tooMany = { indexes: Object.fromEntries(many.map((name) => [name, {}])) };
  for (const options of [{ schema: {} }, { indices: {} }, { indexes: { a: { uniq: true } } }, tooMany])
    assert.is(
      codeOfSync(() => untyped(collection, store, 'c', options)),
      'INVALID_ARGUMENT',
    );
  for (const call of [
    () => collection(store, ''),
    () => untyped(users.in, store),
    () => untyped(users.get, undefined),
    () => untyped(users.put, 1, { email: 'a' }, { ttl: 5 }),
    () => untyped(users.update, 1, {}),
    () => untyped(users.find, 'citty', 'Oslo'),
    () => untyped(users.findOne, 'city', undefined),
    () => users.list({ limit: 0 }),
    () => users.put(1, { email: 'a', tags: many }),
    () => store.transaction((tx) => untyped(users.in(tx).count, { timeoutMs: 5 })),
  ])
    await rejects(call, 'INVALID_ARGUMENT');
  await rejects(users.put(1, { email: 'a'.repeat(1025) }), 'KEY_TOO_LARGE');
  assert.is(await store.count(), 0);
});

test('infers the input and output types when a schema converts a field', async () => {
  const sizes = collection(lab.client, 'sizes', {
    schema: z.object({ size: z.string().transform(Number) }),
    stored: z.object({ size: z.number() }),
    indexes: { size: {}, even: { by: ({ size }) => size % 2 === 0 } },
  });
  const index: string extends Parameters<typeof sizes.find>[0] ? never : 'even' = 'even';
  await sizes.put(1, { size: '3' });
  const updated = await sizes.update(1, (old) => ({ size: old!.size + 1 }));
  const size: number | undefined = (await sizes.findOne(index, true))?.value.size;
  assert.equal([size, updated], [4, { size: 4 }]);
});

test.run();
