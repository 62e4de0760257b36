/** Tests the parsing of human-readable durations. */
import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import { formatDuration, parseDurationMs } from '../../src/foundation/wording/durations.ts';
import { test } from '../support/suite.ts';

test('parses durations with a unit in any case', () => {
  const typed: readonly [text: string, ms: number][] = [
    ['500ms', 500],
    ['5s', 5_000],
    ['5 S', 5_000],
    [' 1.5h', 5_400_000],
    ['10m', 600_000],
    ['10min', 600_000],
    ['2d', 172_800_000],
  ];
  for (const [text, ms] of typed) assert.is(parseDurationMs('--ttl', text), ms, text);
  assert.is(parseDurationMs('touch', '0', 0), 0);
  assert.is(parseDurationMs('interval', '0.1ms', 0), 1, '0 would turn the setting off');
  for (const text of ['', '5x', '-5s', 's', '0', '1e3', '5s5', '9999999999999d']) {
    assert.throws(
      () => parseDurationMs('--ttl', text),
      (error: unknown) => error instanceof KvError && error.message.includes('500ms, 5s, 10m or 2h'),
      text,
    );
  }
});

test('refuses the unit M, and names the spellings for minutes and for months', () => {
  assert.throws(() => parseDurationMs('--ttl', '6M'), /minutes or months: write 6m or 180d/);
  assert.equal([parseDurationMs('--keep', '6MIN'), parseDurationMs('--keep', '6MS')], [360_000, 6]);
});

test('refuses a number without a unit unless its name ends in Ms', () => {
  for (const text of ['30', ' 0.5 ', '604800000'])
    assert.throws(() => parseDurationMs('--keep', text), /needs a unit: write [\d.]+s or [\d.]+ms/);
  assert.is(parseDurationMs('tickMs', '30'), 30);
});

test('refuses a timestamp in seconds or milliseconds', () => {
  for (const text of ['1799175891s', '1799175891123ms'])
    assert.throws(() => parseDurationMs('--ttl', text), /timestamp/);
});

test('formats durations without rounding', () => {
  assert.equal([30, 1_000, 90_500, 5_400_000, 0].map(formatDuration), [
    '30 ms',
    '1 s',
    '1 min 30 s 500 ms',
    '1 h 30 min',
    '0 ms',
  ]);
});

test.run();
