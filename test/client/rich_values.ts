/** Rich values, and stored forms that contradict themselves, for the tests of every reader and writer. */

export const EVERY_TYPE = {
  date: new Date(5),
  big: 2n ** 70n,
  nan: Number.NaN,
  endless: Number.POSITIVE_INFINITY,
  bytes: Uint8Array.of(0, 255),
  buffer: Buffer.of(1),
  set: new Set([new Date(6), 'a']),
  map: new Map<unknown, unknown>([[1n, { at: new Date(7) }]]),
  list: [{ 'a.b': new Date(8) }, '1970-01-01T00:00:00.000Z'],
};

export const wrapper = (json: unknown, values: unknown, more = {}): string =>
  JSON.stringify({ $kvorum: 'rich/1', json, meta: { values, v: 1 }, ...more });

const typed = (a: unknown, type: unknown): string => wrapper({ a }, { a: [type] });

export const CONTRADICTIONS = [
  ...[null, 0, '', 'soon', 'May 1', '2026-02-30', '2026-05-01T12:00', {}].map((one) => typed(one, 'Date')),
  ...[null, '', '0x10', 1.5, true, 2 ** 60].map((one) => typed(one, 'bigint')),
  ...[null, 'x', ''].map((one) => typed(one, 'number')),
  ...[null, 'ab', [1, 1]].map((one) => typed(one, 'set')),
  ...[null, {}, [[1]], ['ab']].map((one) => typed(one, 'map')),
  ...[null, 'no base64!', [1]].map((one) => typed(one, ['custom', 'bytes'])),
  typed('AAA=', ['custom', 'Float32Array']),
  typed('no URL', 'URL'),
  ...['2026-02-30', { year: 2026, month: 5, day: 1 }].map((one) =>
    typed(one, ['custom', 'Temporal.PlainDate']),
  ),
  ...['regexp', 'undefined', 'constructor', ['custom', 'Date'], null].map((type) => typed('/a/', type)),
  ...['b', 'a.b', 'a.1', 'a.length', 'toString', '__proto__.x'].map((path) =>
    wrapper({ a: [1] }, { [path]: ['bigint'] }),
  ),
  wrapper({ a: '1' }, { a: ['bigint'] }, { paid: true }),
  wrapper({ a: '1' }, { a: 'bigint' }),
  wrapper({ a: '1' }, 'bigint'),
  wrapper(undefined, {}),
  wrapper({}, {}, { meta: null }),
  wrapper({}, {}, { meta: { v: 2 } }),
  wrapper({}, {}, { meta: { value: {} } }),
];
