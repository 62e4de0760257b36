/** PageItems behaves like the async generator that it replaces, for any sequence of calls. */

import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { ScanHold } from '../../src/client/scan_holds.ts';
import { PageItems } from '../../src/client/store_streams.ts';
import { test } from '../support/suite.ts';

type Pages = AsyncGenerator<number[], void, undefined>;

function convert(item: number): number {
  if (item === 0) throw 'not converted';
  return -item;
}

async function* model(pages: Pages): AsyncGenerator<number, void, undefined> {
  for await (const page of pages) for (const item of page) yield convert(item);
}

test('a paged iterator gives the same results, errors and cleanup with or without awaiting next()', async () => {
  const pages = fc.array(fc.option(fc.array(fc.nat(20), { maxLength: 3 }), { freq: 12 }));
  const call = fc.oneof({ arbitrary: fc.constant('next'), weight: 10 }, fc.constantFrom('return', 'throw'));
  const property = fc.property(pages, fc.array(fc.tuple(call, fc.boolean())), async (given, calls) => {
    const play = async (make: typeof model) => {
      let closed = false;
      async function* source(): Pages {
        try {
          for (const page of given) yield page ?? Promise.reject('not fetched');
        } finally {
          closed = true;
        }
      }
      const items = make(source());
      const outcomes = [];
      for (const [name, awaits] of calls) {
        const step =
          name === 'next' ? items.next() : name === 'return' ? items.return() : items.throw('thrown');
        outcomes.push(Promise.allSettled([step]));
        if (awaits) await outcomes.at(-1);
      }
      return [await Promise.all(outcomes), closed];
    };
    assert.equal(
      await play(
        (source) => new PageItems(source, new ScanHold(() => assert.unreachable() as never), convert),
      ),
      await play(model),
    );
  });
  await fc.assert(property, { numRuns: 1_000 });
});

test.run();
