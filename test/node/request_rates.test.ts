/** Tests the per-prefix token buckets that limit requests per second, using a fake clock. */

import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import { USER_SPACE_END, USER_SPACE_START } from '../../src/kv/model/keyspace.ts';
import type { QuotaState } from '../../src/kv/quotas.ts';
import { QuotaRateLimiter } from '../../src/service/limits/quota_rate_limiter.ts';
import { encodeCommand } from '../../src/wire/commands/command_codec.ts';
import { compare, key, nested, put, remove, txn, write } from '../kv/commands.ts';
import { test } from '../support/suite.ts';

function quota(prefix: string, maxRequestsPerSecond: number): QuotaState {
  const rest = { maxBytes: 0, maxKeys: 0, countingFrom: 0, bytes: 0, keys: 0 };
  return { prefix: key(prefix), maxRequestsPerSecond, ...rest };
}

class Lab {
  nowMs = 5_000;
  quotas: readonly QuotaState[];
  readonly rates: QuotaRateLimiter;

  constructor(...quotas: QuotaState[]) {
    this.quotas = quotas;
    const clock = { monotonicMs: () => this.nowMs, wallMs: () => 0 };
    this.rates = new QuotaRateLimiter(
      () => this.quotas,
      clock,
      () => true,
    );
  }

  /** Sends `count` requests and returns how many the limiter admits. */
  admittedCount(count: number, operation: string, request: unknown): number {
    let admittedCount = 0;
    for (let i = 0; i < count; i++) {
      try {
        this.rates.begin({ operation, request });
        admittedCount++;
      } catch (error) {
        if (!(error instanceof KvError) || error.code !== 'RATE_LIMITED') throw error;
        assert.ok(Number(error.details['retryAfterMs']) > 0 && error.retryable);
      }
    }
    return admittedCount;
  }
  get(name: string, count = 100): number {
    return this.admittedCount(count, 'get', { key: key(name) });
  }
}

test('allows the configured requests per second, in a burst or spread out, and refills over time', () => {
  const lab = new Lab(quota('a/', 10));
  assert.is(lab.get('a/1'), 10);
  lab.nowMs += 250;
  assert.is(lab.get('a/2'), 2);
  lab.nowMs += 50;
  assert.is(lab.get('a/2'), 1, 'halves are kept');
  lab.nowMs += 60_000;
  assert.is(lab.get('a/2'), 10, 'no more than a second allows');
  assert.is(lab.get('b'), 100);
});

test('charges a request once to each matching rate quota, and to none when it is rejected', () => {
  const lab = new Lab(quota('a/', 10), quota('a/b/', 3), quota('c', 5));
  assert.is(lab.get('a/b/1'), 3);
  assert.is(lab.get('a/1'), 7);
  lab.nowMs += 60_000;
  const many = txn([
    put('a/1', ''),
    put('a/2', ''),
    nested([remove('c')], [compare('version', '=', 'a/3', 0)]),
  ]);
  assert.is(lab.admittedCount(100, 'write', encodeCommand(many)), 5);
  assert.is(lab.get('a/1'), 5);
});

test('matches every kind of request to the rate quotas whose prefix its keys overlap', () => {
  const meets = (operation: string, request: unknown): boolean => {
    const lab = new Lab(quota('m', 1));
    lab.admittedCount(1, operation, request);
    return lab.get('m1') === 0;
  };
  assert.ok(meets('write', encodeCommand(write(put('m', '')))));
  assert.ok(meets('write', encodeCommand(write(remove('a', 'z')))));
  assert.not(meets('write', encodeCommand(write(remove('a', 'm')))));
  assert.ok(meets('write', encodeCommand(txn([], [], [put('m1', '')]))));
  assert.ok(meets('range', { key: key('m5'), end: key('m6') }));
  assert.ok(meets('range', { key: key('m'), end: undefined }));
  assert.not(meets('range', { key: key('n'), end: key('z') }));
  assert.ok(meets('scan', { start: USER_SPACE_START, end: USER_SPACE_END }));
  assert.ok(meets('scan', { start: USER_SPACE_START, end: undefined }));
  assert.ok(meets('watch', { start: key('m'), end: undefined }));
  for (const [operation, request] of [
    ['write', Uint8Array.of(9, 9, 9)],
    ['write', 'what'],
    ['write', encodeCommand({ type: 'openSession' })],
    ['get', undefined],
    ['get', { key: 'text' }],
    ['leases.list', { key: key('m') }],
  ] as const)
    assert.not(meets(operation, request), `${operation} ${String(request)}`);
});

test('keeps the usage of other rate quotas when one quota changes', () => {
  const lab = new Lab(quota('a', 10), quota('b', 10));
  assert.is(lab.get('a'), 10);
  lab.quotas = [quota('a', 10), quota('b', 2), quota('c', 0)];
  assert.is(lab.get('a'), 0);
  assert.is(lab.get('b'), 2);
  assert.is(lab.get('c'), 100);
  lab.quotas = [];
  assert.is(lab.get('a'), 100);
});

test.run();
