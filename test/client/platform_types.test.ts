/** Tests Temporal, typed arrays, URLs and unusual field names in values, indexes and jobs. */
import { deepStrictEqual } from 'node:assert';
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { z } from 'zod';
import { edited, plainView } from '../../src/client/plain_view.ts';
import { jsonCodec, open, richCodec } from '../../src/index.ts';
import { collection } from '../../src/layers/collections.ts';
import { queue } from '../../src/layers/queue.ts';
import { rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { wrapper } from './rich_values.ts';

const { Duration, Instant, PlainDate, ZonedDateTime } = Temporal;
const codec = richCodec<unknown>();
const copied = <T>(value: T): T => codec.decode(codec.encode(value)) as T;
const idsOf = ({ entries }: { readonly entries: readonly { readonly id: unknown }[] }): unknown[] =>
  entries.map(({ id }) => id);

const TIMES = [
  Instant.from('2030-01-01T00:00:00.123456789Z'),
  Instant.fromEpochNanoseconds(-1n),
  ZonedDateTime.from('2030-10-27T02:30+01:00[Europe/Oslo]'),
  ZonedDateTime.from('1960-01-01T00:00[Africa/Monrovia]'),
  PlainDate.from('2030-01-01[u-ca=hebrew]'),
  Temporal.PlainDateTime.from('2030-01-01T12:00'),
  Temporal.PlainTime.from('12:00:00.5'),
  Temporal.PlainYearMonth.from('2030-02'),
  Temporal.PlainMonthDay.from('02-29'),
  Duration.from('-P1Y2M3W4DT90M0.5S'),
];
const ARRAYS = [
  ...[Int8Array, Uint8ClampedArray, Int16Array, Uint16Array, Int32Array, Uint32Array].map((type) =>
    new type([-1, 2, 300]).subarray(1),
  ),
  ...[Float16Array, Float32Array, Float64Array].map((type) => new type([Number.NaN, -0, 0.1])),
  ...[BigInt64Array, BigUint64Array].map((type) => new type([-1n])),
  new Float32Array(0),
];

test('keeps every type of Temporal', () => {
  // A deep comparison sees no difference between two of them.
  for (const time of TIMES) {
    const { at } = copied({ at: time });
    assert.is(at.constructor, time.constructor);
    assert.is(String(at), String(time));
  }
  const { seconds, milliseconds, nanoseconds } = copied(
    Duration.from({ milliseconds: 1500, nanoseconds: 1e18 }),
  );
  assert.equal([seconds, milliseconds, nanoseconds], [0, 1500, 1e18]);
});

test('keeps the instant when the rules of its zone have changed', () => {
  const text = wrapper('2030-01-01T12:00+05:00[Europe/Oslo]', [['custom', 'Temporal.ZonedDateTime']]);
  assert.is(String(codec.decode(Buffer.from(text))), '2030-01-01T08:00:00+01:00[Europe/Oslo]');
});

test('keeps typed arrays and URLs', () => {
  const value = { arrays: ARRAYS, url: new URL('https://example.com/a b?c=d#e') };
  deepStrictEqual(copied(value), value);
  assert.match(String(codec.encode(Uint16Array.of(1))), '"json":"AQA="');
});

test('keeps each of them through an edit as plain JSON, and names richCodec() to jsonCodec', async () => {
  for (const part of [...TIMES, ...ARRAYS, Duration.from({ milliseconds: 1500 }), new URL('a:b')]) {
    const stored = codec.encode({ part });
    assert.is(String(Buffer.from(edited(stored, plainView(stored).bytes).bytes)), String(stored));
    assert.match((await rejects(() => jsonCodec().encode(part), 'INVALID_ARGUMENT')).message, 'richCodec()');
  }
});

test('keeps fields with the names of inherited properties, and changes no prototype', () => {
  for (const name of ['constructor', 'prototype', '__proto__', '\\__proto__', 'toString', 'toJSON']) {
    const at = new Date(0);
    for (const value of [
      { [name]: at },
      { [name]: 'a', at },
      { [name]: { [name]: new Set([{ [name]: at }]) } },
    ])
      deepStrictEqual(copied(value), value);
  }
  assert.equal(Object.keys(Object.prototype), []);
});

test('sorts and finds instants and dates together, to the nanosecond', async () => {
  await using store = await open({ memory: true, codec });
  const events = collection<{ at: Date | Temporal.Instant }>(store, 'events', { indexes: { at: {} } });
  const drawn = await fc.sample(fc.tuple(fc.bigInt(-3n, 3n), fc.constantFrom(0n, 0n, 1n, 256n, 999_999n)), {
    seed: 3,
    numRuns: 60,
  });
  const times = drawn.map(([ms, ns]) => ms * 1_000_000n + ns).sort((a, b) => Number(a - b));
  const timeOf = (ns: bigint, asDate: boolean) =>
    asDate && ns % 1_000_000n === 0n ? new Date(Number(ns / 1_000_000n)) : new Instant(ns);
  for (const [id, ns] of times.entries()) await events.put(id, { at: timeOf(ns, id % 2 === 0) });
  const where = (holds: (ns: bigint) => boolean): number[] =>
    times.flatMap((ns, id) => (holds(ns) ? id : []));
  for (const ns of new Set(times))
    for (const at of [timeOf(ns, true), timeOf(ns, false)]) {
      const found = await Promise.all([
        events.find('at', at),
        events.findRange('at', { gt: at }),
        events.findRange('at', { gte: new Date(-9), lte: at }),
      ]);
      const expected = [where((one) => one === ns), where((one) => one > ns), where((one) => one <= ns)];
      assert.equal(found.map(idsOf), expected);
    }
});

test('indexes plain dates by their day, apart from instants', async () => {
  await using store = await open({ memory: true, codec });
  const days = collection<{ on: unknown }>(store, 'days', { indexes: { on: { unique: true } } });
  const texts = ['-271821-04-19', '1969-12-31', '1970-01-01', '2030-01-01[u-ca=hebrew]', '+275760-09-13'];
  for (const [id, text] of texts.entries()) await days.put(id, { on: PlainDate.from(text) });
  await days.put('date', { on: new Date(0) });
  await days.put('instant', { on: new Instant(1n) });
  assert.equal(idsOf(await days.findRange('on', { lte: PlainDate.from('2030-01-01') })), [0, 1, 2, 3]);
  assert.equal(idsOf(await days.findRange('on', { gte: new Date(0) })), ['date', 'instant']);
  for (const [on, shown] of [
    [PlainDate.from('2030-01-01'), '2030-01-01'],
    [new Instant(0n), '1970-01-01T00:00:00.000Z'],
    [new Instant(1n), '1970-01-01T00:00:00.000000001Z'],
  ])
    assert.is((await rejects(days.put(9, { on }), 'UNIQUE_VIOLATION')).details?.['value'], shown);
  await rejects(
    days.findRange('on', { gt: new Date(0), lt: PlainDate.from('2030-01-01') }),
    'INVALID_ARGUMENT',
  );
  await rejects(days.put(9, { on: TIMES[2] }), 'INVALID_ARGUMENT');
});

test('fails, and skips no record, when the runtime has no Temporal', async () => {
  await using store = await open({ memory: true, codec });
  const users = collection(store, 'users', { indexes: { email: { unique: true } } });
  await users.put(1, { email: 'a', at: TIMES[0] });
  const global = Object.getOwnPropertyDescriptor(globalThis, 'Temporal')!;
  Reflect.deleteProperty(globalThis, 'Temporal');
  try {
    for (const call of [
      () => users.get(1),
      () => users.find('email', 'a'),
      () => users.put(2, { email: 'a' }),
    ])
      await rejects(call, 'UNSUPPORTED');
  } finally {
    Object.defineProperty(globalThis, 'Temporal', global);
  }
});

test('keeps them in fields that the schema of an update does not know', async () => {
  await using store = await open({ memory: true, codec });
  const record = { n: 0, times: TIMES, arrays: ARRAYS, url: new URL('a:b') };
  await collection(store, 'a').put(1, record);
  const known = collection(store, 'a', { schema: z.object({ n: z.number() }) });
  await known.update(1, (old) => ({ ...old, n: 1 }));
  assert.is(String(codec.encode(await known.get(1))), String(codec.encode({ ...record, n: 1 })));
});

test('stores an array and a URL as they were at the call when the schema is asynchronous', async () => {
  await using store = await open({ memory: true, codec });
  const records = collection(store, 'a', { schema: z.any().refine(async () => true) });
  const [vector, url] = [Float32Array.of(1), new URL('a:b')];
  const puts = [records.put(1, { vector }), records.put(2, { url })];
  vector[0] = 2;
  url.hash = 'c';
  deepStrictEqual(await Promise.all(puts), [{ vector: Float32Array.of(1) }, { url: new URL('a:b') }]);
});

test('runs a job at an instant, and refuses a time without a zone', async () => {
  await using store = await open({ memory: true });
  const jobs = queue(store, 'q');
  const runAt = Instant.from('2200-01-01T00:00:00.005000001Z');
  const job = await jobs.get(await jobs.enqueue(1, { runAt }));
  assert.is(job?.state === 'delayed' && job.runAtMs, runAt.epochMilliseconds);
  for (const wrong of [PlainDate.from('2200-01-01'), Instant.from('1969-01-01T00:00Z')])
    await rejects(jobs.enqueue(1, { runAt: wrong as never }), 'INVALID_ARGUMENT');
});

test.run();
