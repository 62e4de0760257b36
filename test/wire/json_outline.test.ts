/** Tests the search for the end of a JSON string, which is native in long strings. */
import * as fc from 'fast-check';
import { endOfString } from '../../src/wire/bytes/json_outline.ts';
import { test } from '../support/suite.ts';

test('finds the closing quote of any string, and none in a cut one', async () => {
  const piece = fc.oneof(
    fc.constantFrom('"', '\\', '\\\\', '\\"', '\n', 'é'),
    fc.integer({ min: 250, max: 260 }).map((length) => 'x'.repeat(length)),
  );
  await fc.assert(
    fc.property(fc.array(piece), (pieces) => {
      const text = JSON.stringify(pieces.join(''));
      const [bytes, end] = [new TextEncoder().encode(`[${text},"next"]`), Buffer.byteLength(text)];
      return endOfString(bytes, 1) === end && endOfString(bytes.subarray(0, end), 1) >= end;
    }),
    { numRuns: 500 },
  );
});

test.run();
