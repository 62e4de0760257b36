/** Error codes are part of the wire protocol: their numbers must be unique and map back to the same code. */

import { runInNewContext } from 'node:vm';
import * as assert from 'uvu/assert';
import {
  asError,
  ERROR_CODES,
  type ErrorCode,
  errorCodeOf,
  errorNumber,
  isError,
  KvError,
  messageOf,
} from '../../src/foundation/errors.ts';
import { test } from '../support/suite.ts';

test('every error code has a unique number that maps back to it', () => {
  const codes = Object.keys(ERROR_CODES) as ErrorCode[];
  assert.is(new Set(codes.map(errorNumber)).size, codes.length);
  for (const code of codes) assert.is(errorCodeOf(errorNumber(code)), code);
});

test('decodes an unknown error number as INTERNAL', () => {
  assert.is(errorCodeOf(65_000), 'INTERNAL');
});

test('an error carries its code, whether it is retryable, and whether it may have been applied', () => {
  const error = new KvError('TIMEOUT', 'no answer', { maybeApplied: true, details: { limitMs: 5 } });
  assert.is(error.code, 'TIMEOUT');
  assert.is(error.retryable, true);
  assert.is(error.maybeApplied, true);
  assert.equal(error.details, { limitMs: 5 });
  assert.is(new KvError('COMPACTED', 'gone').retryable, false);
});

test('recognizes errors from another JavaScript realm or another copy of the package', async () => {
  const foreign: unknown = runInNewContext(
    'Object.assign(new TypeError("no such file"), { code: "ENOENT" })',
  );
  assert.is(foreign instanceof Error, false);
  assert.ok(isError(foreign));
  assert.is(messageOf(foreign), 'no such file');
  assert.is(asError(foreign), foreign);
  assert.not(isError({ message: 'looks like one' }));
  const copy: typeof import('../../src/foundation/errors.ts') = await import(
    `../../src/foundation/errors.js?${'copy'}`
  );
  assert.is.not(copy.KvError, KvError);
  assert.instance(new copy.KvError('TIMEOUT', 'late'), KvError);
  assert.not.instance(new Error('other'), KvError);
});

test.run();
