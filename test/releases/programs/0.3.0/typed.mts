/** Uses the types of `kvorum/collections` as release 0.3.0 allows. It is compiled, and never run. */
import type { Store } from 'kvorum';
import {
  type Collection,
  type CollectionCalls,
  type CollectionOptions,
  type CollectionRecord,
  collection,
  type FindRangeOptions,
  type Id,
  type IndexOptions,
  type IndexValue,
  type ListOptions,
  type RecordPutOptions,
  type StandardSchema,
} from 'kvorum/collections';
import * as v from 'valibot';
import { z } from 'zod';

// biome-ignore lint/suspicious/noExplicitAny: applications write it
type Any = any;
declare const store: Store;

const schema = z.object({
  email: z.string(),
  age: z.number(),
  tags: z.array(z.string()),
  home: z.object({ city: z.string() }).optional(),
});
type User = z.infer<typeof schema>;
type UserIndex = 'email' | 'age';
const users = collection(store, 'users', {
  schema,
  indexes: { email: { unique: true }, age: {}, tags: {}, adult: { by: (user) => user.age > 17 } },
});
const Note = z.object({ text: z.string(), stars: z.number().default(0) });
const notes = collection(store, 'notes', { schema: Note, indexes: { stars: {} } });

// Annotations.
export const plain: Collection<User> = users;
export const direct: Collection<User> = collection(store, 'users', { schema, indexes: { email: {} } });
export const directBy: Collection<User> = collection(store, 'users', {
  schema,
  indexes: { age: {}, domain: { by: (user) => user.email.split('@')[1] } },
});
export const directNamed: Collection<User, User, UserIndex> = collection(store, 'users', {
  schema,
  indexes: { email: { unique: true }, age: {} },
});
export const noSchema: Collection<User> = collection(store, 'users', { indexes: { email: {} } });
export const noOptions: Collection<User> = collection(store, 'users');
export const some: Collection<User, User, UserIndex> = users;
export const narrowed: Collection<User, User, UserIndex> = plain;
export const reversed: typeof users = plain;
export const twoTypes: Collection<z.input<typeof Note>, z.output<typeof Note>> = notes;
export const anything: Collection<Any, Any, Any>[] = [users, notes];
export const anyRecords: Record<string, Collection<Any>> = { users, notes };
export const unknowns: Collection<unknown>[] = [users, notes];
export const calls: CollectionCalls<User> = users;
export const finder: Pick<Collection<User>, 'find' | 'findOne' | 'findRange' | 'count'> = users;
export const cast = users as Collection<User>;
export const opened = async (): Promise<Collection<User>> => users;
export const joined = store.transaction(async (tx) => {
  const inside: CollectionCalls<User> = users.in(tx);
  const named: CollectionCalls<User, User, UserIndex> = users.in(tx);
  return [await inside.get(1), await named.find('age', 1)];
});
export const ofValibot: Collection<{ sku: string }> = collection(store, 'items', {
  schema: v.object({ sku: v.string() }),
  indexes: { sku: { unique: true } },
});

// Helpers that are generic in the collection.
const first = <I, O, X extends string>(from: Collection<I, O, X>, index: X, value: IndexValue) =>
  from.findOne(index, value);
async function all<I, O, X extends string>(
  from: CollectionCalls<I, O, X>,
  index: X,
  range: FindRangeOptions,
) {
  const page = await from.findRange(index, { ...range, limit: 10 });
  await Promise.all([from.findRange(index), from.findRange(index, range), from.findRange(index, { lt: 3 })]);
  await from.find(index, 'a', { cursor: page.cursor });
  return page.entries.map(({ value }) => value);
}
const byEmail = <T,>(from: Collection<T, T, 'email'>) => from.find('email', 'a');
const constrained = <C extends Collection<Any, Any, Any>>(from: C) => from.find('email', 'a');
const exactly = <C extends Collection<User>>(from: C): C => from;
export const helped: [CollectionRecord<User> | undefined, User[], unknown, unknown, typeof users] = [
  await first(users, 'email', 'a'),
  await all(users, 'age', { gte: 1 }),
  byEmail(users),
  constrained(users),
  exactly(users),
];
type OutOf<C> = C extends Collection<infer _In, infer Out, infer _Index> ? Out : never;
type IndexOf<C> = C extends Collection<Any, Any, infer Index> ? Index : never;
type RecordOf<C> = C extends Collection<infer T> ? T : never;
declare const user: User;
export const extracted: [OutOf<typeof users>, RecordOf<typeof users>, IndexOf<typeof users>] = [
  user,
  user,
  'adult',
];

// Helpers that make a collection.
export const define = <I, O, X extends string>(options: CollectionOptions<I, O, X>): Collection<I, O, X> =>
  collection(store, 'any', options);
export const defineAndFind = <I, O, X extends string>(options: CollectionOptions<I, O, X>, index: X) =>
  collection(store, 'any', options).find(index, 1);
export const validated = <T,>(own: StandardSchema<T>): Collection<T> =>
  collection(store, 'any', { schema: own });
export const keyed = <T,>(own: z.ZodType<T>, by: (value: T) => string) =>
  collection(store, 'any', { schema: own, indexes: { key: { by } } }).find('key', 'a');
export const indexedBySchema = (indexes: Record<string, IndexOptions<User>>) =>
  collection(store, 'any', { schema, indexes }).find('email', 'a');
const declared: CollectionOptions<User, User, UserIndex> = { schema, indexes: { email: {}, age: {} } };
export const fromOptions = [define(declared), collection(store, 'users', declared).find('age', 1)];
export class Repository<T, X extends string = string> {
  readonly records: Collection<T, T, X>;
  constructor(options: CollectionOptions<T, T, X>) {
    this.records = collection(store, 'any', options);
  }
  find = (index: X, value: string | number, options?: ListOptions) =>
    this.records.find(index, value, options);
  save = (id: Id, value: T, options?: RecordPutOptions) => this.records.put(id, value, options);
}

// Arguments whose type is wider than that of the index, or generic.
export const wide = (value: IndexValue, id: Id, range: FindRangeOptions, maybe?: FindRangeOptions) => [
  users.find('email', value),
  users.findOne('age', id),
  users.findRange('age', range),
  users.findRange('email', maybe),
  users.findRange('age', { gte: value, lt: 5, reverse: true }),
  users.findRange('age', { ...range, limit: 1 }),
  users.list(range),
  store.transaction((tx) => users.in(tx).find('email', id)),
];
export const either = (index: UserIndex, value: IndexValue) => users.find(index, value);
export const byField = <K extends UserIndex>(index: K, value: User[K]) => [
  users.findOne(index, value),
  users.findRange(index, { gte: value }),
  users.findRange(index, { limit: 1 }),
];
export const byValue = <V extends IndexValue>(value: V) => users.find('email', value);
export const withRange = <R extends FindRangeOptions>(range: R) => users.findRange('age', range);

// Wrappers.
export const logged: Collection<User> = {
  ...plain,
  find: (index, value, options) => plain.find(index, value, options),
  findRange: (index, options) => plain.findRange(index, options),
  list: (options) => plain.list(options),
};
export const forwarded = (...all: Parameters<typeof users.find>) => users.find(...all);
export const forwardedRange = (...all: Parameters<typeof plain.findRange>) => plain.findRange(...all);
export const bound = users.findOne.bind(users)('email', 'a');
export const page: Awaited<ReturnType<typeof users.find>> = await users.list();
export const structural: { findOne(index: 'email', value: string): Promise<{ value: User } | undefined> } =
  users;

// Records that have no fixed fields.
collection(store, 'any', { schema: z.record(z.string(), z.number()), indexes: { score: {} } });
collection(store, 'any', { schema: z.unknown(), indexes: { 'a.b': {} } });
collection<Any>(store, 'any', { indexes: { name: {} } });
collection<Record<string, unknown>>(store, 'any', { indexes: { name: {} } });
collection(store, 'any', { schema, indexes: { 'home.city': { by: (one) => one.home?.city } } });

// Exports whose inferred types a library's declarations must spell out.
export const exported = collection(store, 'users', { schema, indexes: { email: {} } });
export const { find, findRange, list, put } = exported;
export const made = <I, O, X extends string>(options: CollectionOptions<I, O, X>) =>
  collection(store, 'any', options);
export const madeBy = <T,>(own: StandardSchema<T>, by: (value: T) => string) =>
  collection(store, 'any', { schema: own, indexes: { key: { by } } });
export const madeIndexes = <T, X extends string>(indexes: CollectionOptions<T, T, X>['indexes']) =>
  collection<T, T, X>(store, 'any', { indexes });
export const spread = <I, O, X extends string>(options: CollectionOptions<I, O, X>): Collection<I, O, X> =>
  collection(store, 'any', { ...options });
export const ofSchema = <S extends z.ZodType>(own: S) => collection(store, 'any', { schema: own });
export const usedLater = [made(declared).find('age', 1), madeBy(schema, String).find('key', 'a')];
