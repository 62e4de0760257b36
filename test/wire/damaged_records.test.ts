/** Tests that the readers of stored and received records take any JSON without a TypeError. */
import * as assert from 'uvu/assert';
import { recordText } from '../../src/cli/admin/audit_command.ts';
import { encodeTuple } from '../../src/client/requests/tuples.ts';
import { activeRecordOf } from '../../src/layer_rules/queue/job_keys.ts';
import { lapsedClaimsOf } from '../../src/layer_rules/queue/job_notes.ts';
import { jobKeyOf } from '../../src/layer_rules/queue/job_of_key.ts';
import { mongoIdOf } from '../../src/transfer/files/other_tools.ts';
import { test } from '../support/suite.ts';

/** Converting it to text or a number throws. */
const ODD = { toString: 0, valueOf: 0 };

test('takes a claim with fields of the wrong type for one that has run out', () => {
  for (const name of ['until', 'attempt', 'slot', 'by', 'priority', 'since', 'turn', 'visibilityMs'])
    for (const field of [ODD, [ODD, ODD], null])
      assert.equal(activeRecordOf({ [name]: field }), activeRecordOf(undefined));
});

test('drops a lapsed claim with parts of the wrong type', () => {
  assert.equal(
    lapsedClaimsOf([
      [ODD, ODD, ODD],
      [1, 'worker', 2],
    ]),
    [[1, 'worker', 2]],
  );
});

test('recognizes a slot that names no job', () => {
  assert.is(jobKeyOf(encodeTuple(['queue', 'q', 'slot', '0']), JSON.stringify(ODD))?.section, 'slot');
});

test('shows an audit line with fields of the wrong type', () => {
  const line = { time: ODD, user: ODD, door: ODD, operation: ODD, result: ODD, keys: [ODD] };
  for (const event of ['call', ODD])
    assert.match(recordText({ ...line, event, ranges: [null, { from: ODD, to: ODD }] }), JSON.stringify(ODD));
});

test("takes a binary id of MongoDB's with a damaged type for no id", () => {
  assert.is(mongoIdOf({ $binary: { base64: 'ABEiM0RVRneImaq7zN3u/w==', subType: ODD } }), undefined);
});

test.run();
