/** Uses the types that release 0.5.0 added. It is compiled, and never run. */
import type { KvError, Store, ValueIssue } from 'kvorum';
import {
  type BoundsArgument,
  collection,
  type IdBounds,
  type ListOptions,
  type PartBounds,
  type PartsByIndex,
  type RangeArgument,
  type RecordInput,
  type RecordScanOptions,
  type ValueArgument,
} from 'kvorum/collections';
import {
  type AddOutcome,
  type AddResult,
  type JobRules,
  type LastFailure,
  type QueueRules,
  queue,
  type RunEnd,
} from 'kvorum/queue';
import { z } from 'zod';

declare const store: Store;

const schema = z.object({ hall: z.string(), row: z.number() });
type Seat = z.infer<typeof schema>;
const indexes = { hall: {}, place: { fields: ['hall', 'row'] } } as const;
export const seats = collection(store, 'seats', { schema, indexes });
export const { scan, find, findRange, count } = seats;

const inputs: RecordInput<Seat>[] = [{ id: 1, value: { hall: 'north', row: 1 } }];
const ids: IdBounds = { gte: 1, lt: 9 };
const halls: PartBounds<string> = { startsWith: 'n', anyOf: ['north'] };
const lastTen: RecordScanOptions = { limit: 10, reverse: true };
export const found: (Seat | undefined)[] = await seats.getMany([1, 2]);
export const counts: number[] = [
  (await seats.putMany(inputs, { ifAbsent: true })).written,
  (await seats.putMany(seats.scan(ids))).written,
  (await seats.deleteMany(new Set([1]))).deleted,
  (await seats.clear(ids)).deleted,
  await seats.count('hall', halls),
];
for await (const { value } of seats.scan('place', { prefix: ['north'], lt: 5 }, lastTen))
  counts.push(value.row);
await seats.check({ schema: true });

type Parts = PartsByIndex<Seat, 'hall', unknown, unknown>;
export const hall: ValueArgument<Parts, 'hall', never> = 'north';
export const range: RangeArgument<Parts, 'hall', never> = halls;
export const page: BoundsArgument<Parts, 'hall', never, ListOptions> = { gte: 'n', limit: 1 };

export const issuesOf = (error: KvError): readonly ValueIssue[] => error.issues ?? [];

const mails = queue<{ to: string }>(store, 'mails');
const own: JobRules = { maxAttempts: 2, backoffMs: 10 };
const rules: QueueRules = { ...(await mails.rules()), visibilityMs: 1_000, concurrency: 4 };
await mails.setRules(rules);
const added: AddResult = await mails.add({ to: 'ann' }, { id: 'a', replace: true, runAgain: true, ...own });
export const isNew: Record<AddOutcome, boolean> = { added: true, kept: false, replaced: true, next: true };
export const isReady: boolean = await mails.runNow(added.id);
export const failure: LastFailure | undefined = await mails.get(added.id);
export const ends: (RunEnd | undefined)[] = (await mails.schedules()).map(({ lastEnd }) => lastEnd);
await store.transaction(async (tx) => {
  if (await mails.in(tx).cancel('a')) await mails.in(tx).add({ to: 'bob' });
});
await store.auth.rotate();
