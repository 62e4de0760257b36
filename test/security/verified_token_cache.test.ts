/** Tests that the cache verifies each token only once and has a bounded size. */
import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import { VerifiedTokenCache } from '../../src/security/verified_token_cache.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';

/**
 * Returns a cache that records its verifications. Tokens expire at 100 ms, and those starting with x are
 * rejected.
 */
function recordingCache(): {
  readonly checks: string[];
  readonly tokens: VerifiedTokenCache<{ expiresAtMs: number }>;
} {
  const checks: string[] = [];
  const tokens = new VerifiedTokenCache(async (token) => {
    checks.push(token);
    await Promise.resolve();
    if (token.startsWith('x')) throw new KvError('UNAUTHENTICATED', 'refused');
    return { expiresAtMs: 100 };
  });
  return { checks, tokens };
}

test('verifies a token once for concurrent callers, and again after expiry or key rotation', async () => {
  const { checks, tokens } = recordingCache();
  const found = await Promise.all(Array.from({ length: 50 }, () => tokens.getOrVerify('a', 1, 0)));
  assert.is(checks.length, 1);
  assert.is(tokens.getOrVerify('a', 1, 99), found[0], 'at once');
  await tokens.getOrVerify('a', 1, 100);
  assert.is(checks.length, 2);
  await tokens.getOrVerify('a', 2, 0);
  assert.is(checks.length, 3);
});

test('does not cache a token verified with keys that were rotated meanwhile', async () => {
  const { checks, tokens } = recordingCache();
  const early = tokens.getOrVerify('a', 1, 0);
  await Promise.all([early, tokens.getOrVerify('a', 2, 0)]);
  assert.is(checks.length, 2);
  assert.not.instance(tokens.getOrVerify('a', 2, 0), Promise);
});

test('does not cache rejected tokens, and limits the size of the token cache', async () => {
  const { checks, tokens } = recordingCache();
  for (let i = 0; i < 2; i++)
    assert.is(await codeOf(async () => tokens.getOrVerify('x', 1, 0)), 'UNAUTHENTICATED');
  assert.is(checks.length, 2);
  assert.is(await codeOf(async () => tokens.getOrVerify('a'.repeat(20_000), 1, 0)), 'UNAUTHENTICATED');
  const many = Array.from({ length: 1_001 }, (_, i) => codeOf(async () => tokens.getOrVerify(`${i}`, 1, 0)));
  assert.is((await Promise.all(many)).filter((code) => code === 'OVERLOADED').length, 1);
  for (let i = 0; i < 10_001; i++) await tokens.getOrVerify(`b${i}`, 1, 0);
  assert.instance(tokens.getOrVerify('0', 1, 0), Promise, 'the oldest has gone');
  assert.not.instance(tokens.getOrVerify('b10000', 1, 0), Promise);
});

test.run();
