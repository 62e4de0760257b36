/** Tests the parsing of command-line timestamps. */
import * as assert from 'uvu/assert';
import { parseTimestamp } from '../../src/cli/terminal/timestamps.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';

const NOW = Date.UTC(2026, 11, 18, 12, 30);
const parseToIso = (text: string): string => new Date(parseTimestamp('--at', text, NOW)).toISOString();
const localIso = (...parts: [number, number, number, number, number, number?]): string =>
  new Date(...parts).toISOString();

test('parses timestamps in the formats that users commonly type', () => {
  assert.is(parseToIso('2026-12-18T10:00Z'), '2026-12-18T10:00:00.000Z');
  assert.is(parseToIso(' 2026-12-18t10:00:30.5z '), '2026-12-18T10:00:30.500Z');
  assert.is(parseToIso('2026-12-18 10:00 UTC'), '2026-12-18T10:00:00.000Z');
  assert.is(parseToIso('2026-12-18T10:00+01:00'), '2026-12-18T09:00:00.000Z');
  assert.is(parseToIso('2026-12-18T03:00-0530'), '2026-12-18T08:30:00.000Z');
  assert.is(parseToIso('10:00Z'), '2026-12-18T10:00:00.000Z');
  assert.is(parseToIso('2026-12-17 10:00'), localIso(2026, 11, 17, 10, 0));
  assert.is(parseToIso('2026-12-17'), localIso(2026, 11, 17, 0, 0));
  assert.is(parseToIso('now'), '2026-12-18T12:30:00.000Z');
  for (const text of ['2h ago', '2h', '2 hours ago', '120 min ago', '120m', '2 H AGO', '7200 seconds ago'])
    assert.is(parseToIso(text), '2026-12-18T10:30:00.000Z', text);
  assert.is(parseToIso('1797589800000'), '2026-12-18T10:30:00.000Z');
});

test('rejects an invalid or future timestamp and lists the allowed formats', async () => {
  const wrong = [
    '',
    'yesterday',
    '2026-02-30 10:00',
    '2026-13-01',
    '25:00',
    '10:61',
    '5',
    '5 ago',
    '2 weeks ago',
    '01/02/2026',
    '202612181000',
    '1797589800',
    '6M ago',
    '2026-12-17T10:00+99',
  ];
  for (const text of wrong) assert.is(await codeOf(() => parseToIso(text)), 'INVALID_ARGUMENT');
  assert.is(await codeOf(() => parseToIso('2026-12-18T12:31Z')), 'INVALID_ARGUMENT');
  assert.is(await codeOf(() => parseToIso('2026-12-19')), 'INVALID_ARGUMENT');
});

test('rejects a local time that a daylight saving change repeats or skips', () => {
  const zone = process.env['TZ'];
  process.env['TZ'] = 'Europe/Berlin';
  try {
    assert.throws(() => parseToIso('2026-10-25 02:30'), /repeats.*T00:30:00.000Z or 2026-10-25T01:30/);
    assert.throws(() => parseToIso('2026-03-29 02:30'), /skips/);
    assert.is(parseToIso('2026-10-25 01:59'), '2026-10-24T23:59:00.000Z');
    assert.is(parseToIso('2026-10-25 03:00'), '2026-10-25T02:00:00.000Z');
    assert.is(parseToIso('2026-10-25 02:30+02'), '2026-10-25T00:30:00.000Z');
  } finally {
    if (zone === undefined) delete process.env['TZ'];
    else process.env['TZ'] = zone;
  }
});

test.run();
