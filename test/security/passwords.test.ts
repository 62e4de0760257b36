/** Tests password hashes: format, verification and computational cost. */

import crypto from 'node:crypto';
import { syncBuiltinESMExports } from 'node:module';
import * as assert from 'uvu/assert';
import { MAX_PASSWORD_BYTES, SALT_BYTES, ScryptPasswords } from '../../src/security/passwords.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';

const salt = new Uint8Array(SALT_BYTES).fill(9);
const cheapScrypt = new ScryptPasswords({ logN: 2 });

test('verifies a password against its hash, even one made with other cost parameters', async () => {
  const hash = await cheapScrypt.hash('correct horse', salt);
  assert.is(hash.length, 52);
  assert.equal([...hash.subarray(0, 4)], [1, 2, 8, 1]);
  assert.is(await cheapScrypt.verify('correct horse', hash), true);
  assert.is(await cheapScrypt.verify('correct horsf', hash), false);
  assert.is(await cheapScrypt.verify('', hash), false);
  assert.is(await new ScryptPasswords({ logN: 3, onThisThread: true }).verify('correct horse', hash), true);
  const empty = await cheapScrypt.hash('', salt);
  assert.is(await cheapScrypt.verify('', empty), true);
  assert.is(await cheapScrypt.verify('x', empty), false);
  assert.is.not(Buffer.from(hash).includes('correct'), true);
});

test('rejects a password when the stored hash is missing or malformed', async () => {
  const hash = await cheapScrypt.hash('p', salt);
  for (const wrong of [undefined, new Uint8Array(0), hash.subarray(1), new Uint8Array(52)])
    assert.is(await cheapScrypt.verify('p', wrong), false);
  for (const [at, value] of [
    [0, 2],
    [1, 0],
    [1, 18],
    [2, 17],
    [3, 5],
  ] as const) {
    const spoilt = new Uint8Array(hash);
    spoilt[at] = value;
    assert.is(await cheapScrypt.verify('p', spoilt), false, `byte ${at} is ${value}`);
  }
});

test('refuses to hash a password above the size limit, and treats it as wrong at login', async () => {
  const most = 'ä'.repeat(MAX_PASSWORD_BYTES / 2);
  assert.is(await cheapScrypt.verify(most, await cheapScrypt.hash(most, salt)), true);
  assert.is(await codeOf(cheapScrypt.hash(`${most}x`, salt)), 'INVALID_ARGUMENT');
  assert.is(await cheapScrypt.verify(`${most}x`, await cheapScrypt.hash('', salt)), false);
});

test('treats a password with a trailing NUL byte as a different password', async () => {
  const hash = await cheapScrypt.hash('p', salt);
  assert.is(await cheapScrypt.verify('p\0', hash), false);
  assert.is(await codeOf(cheapScrypt.hash('p\0', salt)), 'INVALID_ARGUMENT');
});

test('does the same hashing work for an unknown user as for a wrong password', async () => {
  const passwords = new ScryptPasswords({ logN: 5, onThisThread: true });
  const hash = await passwords.hash('p', salt);
  const { scryptSync } = crypto;
  const work: unknown[] = [];
  crypto.scryptSync = (password, usedSalt, keyBytes, cost) => {
    work.push([password, keyBytes, cost?.N, cost?.r, cost?.p]);
    return scryptSync(password, usedSalt, keyBytes, cost);
  };
  syncBuiltinESMExports();
  try {
    for (const stored of [hash, undefined]) {
      await passwords.verify('wrong', stored);
      assert.equal(work.splice(0), [['wrong', 32, 2 ** 5, 8, 1]]);
    }
  } finally {
    crypto.scryptSync = scryptSync;
    syncBuiltinESMExports();
  }
});

test('rejects password checks above the queue limit, and recovers after the flood', async () => {
  const hash = await cheapScrypt.hash('p', salt);
  const answers = await Promise.all(Array.from({ length: 200 }, () => codeOf(cheapScrypt.verify('q', hash))));
  assert.is(answers.filter((answer) => answer === 'OVERLOADED').length, 200 - 130);
  assert.is(await cheapScrypt.verify('p', hash), true);
});

test.run();
