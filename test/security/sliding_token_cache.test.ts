/** Tests that using a token extends its lifetime. */
import * as assert from 'uvu/assert';
import { SlidingTokenCache, signToken } from '../../src/security/tokens.ts';
import { test } from '../support/suite.ts';

const TTL_MS = 1_000;
const secret = new Uint8Array(32).fill(7);
const tokenOf = (user: string, expiresAtMs: number) =>
  signToken(secret, { user, generation: 3, expiresAtMs });

test("extends a token's lifetime on use, and expires an idle token", () => {
  const tokens = new SlidingTokenCache(TTL_MS);
  const token = tokenOf('ann', TTL_MS);
  for (let nowMs = 0; nowMs < 20_000; nowMs += 900) {
    const identity = tokens.identify(secret, token, nowMs);
    assert.is(identity?.user, 'ann');
    assert.ok(identity!.expiresAtMs > nowMs + 0.9 * TTL_MS);
  }
  assert.is(tokens.identify(secret, token, 21_000), undefined);
  assert.is(tokens.identify(secret, token, 21_001), undefined, 'and does not come back');
  assert.is(
    new SlidingTokenCache(TTL_MS).identify(secret, token, 19_000),
    undefined,
    'another node has not seen it',
  );
});

test('invalidates cached tokens when the secret changes, and evicts idle ones when full', () => {
  const tokens = new SlidingTokenCache(TTL_MS);
  const token = tokenOf('ann', TTL_MS);
  assert.ok(tokens.identify(secret, token, 0));
  assert.is(tokens.identify(new Uint8Array(32), token, 1), undefined);
  assert.ok(tokens.identify(secret, token, 2));
  for (let user = 0; user < 10_000; user++) tokens.identify(secret, tokenOf(`${user}`, TTL_MS), 3);
  assert.is(tokens.identify(secret, token, TTL_MS + 1), undefined);
  assert.ok(tokens.identify(secret, tokenOf('9999', TTL_MS), TTL_MS + 1));
});

test('forgets expired tokens as new ones arrive, and keeps those in use', () => {
  const tokens = new SlidingTokenCache(TTL_MS);
  const resident = tokenOf('resident', TTL_MS);
  for (let nowMs = 0; nowMs < 100 * TTL_MS; nowMs += TTL_MS / 10) {
    assert.ok(tokens.identify(secret, resident, nowMs));
    assert.ok(tokens.identify(secret, tokenOf('visitor', nowMs + TTL_MS), nowMs));
  }
  assert.is(tokens.size, 11);
});

test('refuses a token that outlasts the TTL by more than clocks may differ', () => {
  const tokens = new SlidingTokenCache(TTL_MS);
  assert.ok(tokens.identify(secret, tokenOf('ann', TTL_MS + 60_000), 0));
  assert.is(tokens.identify(secret, tokenOf('ann', TTL_MS + 60_001), 0), undefined);
});

test.run();
