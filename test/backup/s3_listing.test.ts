/** Tests that an incomplete S3 listing does not pass for a complete one. */
import * as assert from 'uvu/assert';
import { parseListing } from '../../src/backup/targets/aws_http.ts';
import { KvError } from '../../src/foundation/errors.ts';
import { test } from '../support/suite.ts';

const TRUNCATED = '<ListBucketResult><IsTruncated>true</IsTruncated>';
const withToken = (token: string): string =>
  `${TRUNCATED}<NextContinuationToken>${token}</NextContinuationToken></ListBucketResult>`;

for (const [what, xml] of [
  ['has no continuation token', `${TRUNCATED}</ListBucketResult>`],
  ['has an empty token', withToken('')],
  ['repeats the token of the request', withToken('sent')],
  ['is cut off', '<ListBucketResult><Contents><Key>a</Key></Contents>'],
] as const)
  test(`fails when an incomplete S3 listing ${what}`, () =>
    assert.throws(
      () => parseListing(xml, '', 'sent'),
      (error: unknown) => error instanceof KvError && error.code === 'PROTOCOL',
    ));

test.run();
