/** Compares the queue's own loops over keys with the tuple codec. */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { encodeTuple } from '../../src/client/requests/tuples.ts';
import { QueueKeys, timeOfId, turnOf } from '../../src/layer_rules/queue/job_keys.ts';
import { test } from '../support/suite.ts';

const keys = new QueueKeys(encodeTuple(['queue', 'mails']));
const below = (text: string) => Buffer.concat([keys.prefix, Buffer.from(text, 'latin1')]);

test('writes and reads the parts of a key as the tuple codec does', () => {
  const part = fc.oneof(fc.string(), fc.string({ unit: 'grapheme' }), fc.constant('a\ufffd'));
  const property = fc.property(fc.array(part, { minLength: 1, maxLength: 4 }), (rest) => {
    const key = keys.key(['line', ...rest]);
    assert.equal([...key], [...encodeTuple(['queue', 'mails', 'line', ...rest])]);
    assert.equal(keys.partsOf(key), ['line', ...rest]);
    assert.is(keys.groupInLine(key), rest.length > 1 ? rest[0] : undefined);
  });
  fc.assert(property, { seed: 1, numRuns: 300 });
});

test('finds no parts in a key that is cut short or is no UTF-8', () => {
  for (const text of ['', '\x02ready', '\x02ready\0\x02', '\x02ready\0\x02id', '\x02ready\0\x02\xc3(\0'])
    assert.equal(keys.partsOf(below(text)), [], JSON.stringify(text));
});

test('reads the time of each generated id, whatever was asked before', () => {
  const idAt = (ms: number) => `${turnOf(ms, 7)}abcdefghijkl`;
  const ids = [idAt(5), idAt(5), 'own', idAt(1.8e12), 'own', 'own', idAt(5)];
  assert.equal(ids.map(timeOfId), [5, 5, undefined, 1.8e12, undefined, undefined, 5]);
});

test.run();
