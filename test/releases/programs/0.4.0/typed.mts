/** Uses the types that release 0.4.0 added to `kvorum/collections`. It is compiled, and never run. */
import { richCodec, type Store } from 'kvorum';
import {
  type AnyId,
  type Collection,
  type CollectionCalls,
  collection,
  type FindRangeOptions,
  type IdPrefix,
  type IndexBounds,
  type IndexPart,
  type ListOptions,
  type RecordEntry,
  type RecordEvent,
} from 'kvorum/collections';
import * as v from 'valibot';
import { z } from 'zod';

declare const store: Store;

const schema = z.object({
  city: z.string(),
  total: z.bigint(),
  at: z.date(),
  tags: z.set(z.string()),
  lines: z.array(z.object({ sku: z.string(), count: z.number() })),
});
type Order = z.infer<typeof schema>;
const orders = collection(store, 'orders', {
  schema,
  codec: richCodec(),
  indexes: {
    at: {},
    total: {},
    tags: {},
    'lines.sku': {},
    place: { fields: ['city', 'at'] },
    line: { by: (order) => order.lines.map(({ sku, count }) => [sku, count] as const) },
  },
});
const now = new Date();

export const finds = [
  orders.find('at', now),
  orders.find<'total'>('total', 1n),
  orders.findOne('tags', 'a'),
  orders.find('lines.sku', 'a'),
  orders.find('place', ['Oslo', now]),
  orders.find('line', ['a']),
  orders.findRange('place', { prefix: ['Oslo'], gte: now, reverse: true }),
  orders.findRange<'at'>('at', { lt: now }),
  orders.count('place', 'Oslo'),
  orders.count('line', { prefix: ['a'], gt: 1 }),
];
export const ranges = (dates: FindRangeOptions<Date>, totals: IndexBounds<bigint, never>) => [
  orders.findRange('at', dates),
  orders.count('total', totals),
];
export const untyped = (
  from: Collection<Order>,
  part: IndexPart,
  parts: IndexPart[],
  bounds: IndexBounds,
) => [
  from.find('at', part),
  from.find('place', parts),
  from.findRange('place', bounds),
  from.count('place', bounds),
];

type OrderId = [tenant: string, order: number];
const byTenant = orders.withIds<OrderId>();
export const entry: RecordEntry<Order, OrderId> | undefined = await byTenant.getEntry(['acme', 1]);
export const events: AsyncIterable<RecordEvent<Order, OrderId>> = byTenant.watch({ prefix: ['acme'] });
export const annotated: Collection<Order, Order, string, unknown, OrderId> = collection<Order>(
  store,
  'orders',
).withIds<OrderId>();
export const ofPrefix = (options: IdPrefix, page: IdPrefix & ListOptions, id: AnyId) => [
  orders.list(page),
  orders.count(options),
  orders.clear(options),
  orders.get(id),
];
export const forwarded = (...all: Parameters<typeof orders.count>) => orders.count(...all);

const values = async <I, O, X extends string, C, P, R>(from: CollectionCalls<I, O, X, C, P, R>) =>
  (await from.list()).entries.map(({ value }) => value);
const prepared = <I, O, X extends string, P, R>(from: Collection<I, O, X, P, R>) =>
  from.ready().then(() => from);
export const listed: Order[] = await values(byTenant);
export const same: typeof byTenant = await prepared(byTenant);

// Loose schemas.
const loose = z.looseObject({ email: z.string(), meta: z.record(z.string(), z.string()), rest: z.unknown() });
collection(store, 'any', {
  schema: loose,
  indexes: {
    email: {},
    'meta.source': {},
    'rest.a.b': {},
    pair: { fields: ['email', 'meta.source'] },
    extra: { by: (value) => String(value['extra']) },
  },
}).find('email', 'a');
collection<z.infer<typeof loose>>(store, 'any', { indexes: { email: {}, 'meta.source': {} } });
collection(store, 'any', { schema: v.looseObject({ email: v.string() }), indexes: { email: {} } });
collection(store, 'any', { schema: z.looseObject({}), indexes: { name: {}, pair: { fields: ['a', 'b'] } } });
collection(store, 'any', { schema: v.record(v.string(), v.number()), indexes: { pair: { fields: ['a'] } } });
collection(store, 'any', {
  schema: z.union([z.looseObject({ cat: z.string() }), z.looseObject({ dog: z.string() })]),
  indexes: { cat: {}, dog: {}, pet: { fields: ['cat', 'dog'] } },
});
collection<{ id: string; [name: `x-${string}`]: string }>(store, 'any', { indexes: { 'x-source': {} } });
export const { getEntry, migrate, update, watch } = orders;
