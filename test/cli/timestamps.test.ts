/** Tests the parsing of command-line timestamps. */
import * as assert from 'uvu/assert';
import { parseTimestamp } from '../../src/cli/terminal/timestamps.ts';
import { parseReadTimeMs } from '../../src/wire/read_time.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';

const NOW = Date.UTC(2026, 11, 18, 12, 30);
const parseToIso = (text: string): string => new Date(parseTimestamp('--at', text, NOW)).toISOString();

test('parses timestamps in the formats that users commonly type', () => {
  assert.is(parseToIso('2026-12-18T10:00Z'), '2026-12-18T10:00:00.000Z');
  assert.is(parseToIso(' 2026-12-18t10:00:30.5z '), '2026-12-18T10:00:30.500Z');
  assert.is(parseToIso('2026-12-18 10:00 UTC'), '2026-12-18T10:00:00.000Z');
  assert.is(parseToIso('2026-12-18T10:00+01:00'), '2026-12-18T09:00:00.000Z');
  assert.is(parseToIso('2026-12-18T03:00-0530'), '2026-12-18T08:30:00.000Z');
  assert.is(parseToIso('10:00Z'), '2026-12-18T10:00:00.000Z');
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
  assert.is(await codeOf(() => parseToIso('2026-12-19T00:00Z')), 'INVALID_ARGUMENT');
});

test('rejects a time without a zone, and names the spelling with one', () => {
  assert.throws(() => parseToIso('2026-12-17 10:00'), /needs a time zone: write "2026-12-17 10:00Z"/);
  assert.throws(() => parseToIso('2026-12-17'), /write "2026-12-17T00:00Z"/);
  assert.throws(() => parseToIso('10:00'), /write "10:00Z"/);
});

test('takes the time of a read only with a zone', () => {
  const withZone = ['2026-12-18T12:30Z', '2026-12-18T13:30:00.000+01:00', new Date(NOW).toUTCString()];
  for (const text of [...withZone, new Date(NOW).toString(), String(NOW)])
    assert.is(parseReadTimeMs(text), NOW, text);
  for (const text of ['2026-12-18T12:30', '2026-12-18 12:30:00.000', '2026-12-18', 'Dec 18 2026 1:30 PM'])
    assert.ok(Number.isNaN(parseReadTimeMs(text)), text);
});

test.run();
