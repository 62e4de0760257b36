/** Tests how requests share the heap, and how JSON is measured without parsing it. */
import * as assert from 'uvu/assert';
import { withHeapShare } from '../../../src/api/rest/routing/heap_share.ts';
import { heapLimitBytes } from '../../../src/storage/process_memory.ts';
import { countJsonParts, spanOfField } from '../../../src/wire/bytes/json_outline.ts';
import { test } from '../../suite.ts';

const ALL_BYTES = Math.floor(heapLimitBytes() / 4);
const outcomeOf = (bytes: number): Promise<string> =>
  withHeapShare('', async (hold) => hold('value', bytes)).then(
    () => 'held',
    ({ code }) => code,
  );

test('refuses a large request only while another holds the heap, and never a small one', async () => {
  await withHeapShare('', async (hold) => {
    for (const _ of [1, 2]) hold('value', ALL_BYTES);
    assert.equal([await outcomeOf(1_000_000), await outcomeOf(1_000)], ['RATE_LIMITED', 'held']);
  });
  assert.equal([await outcomeOf(ALL_BYTES + 1), await outcomeOf(ALL_BYTES)], ['REQUEST_TOO_LARGE', 'held']);
});

test('finds a field of the outermost object when strings and inner objects look like it', () => {
  const found = (text: string): string | undefined => {
    const span = spanOfField(Buffer.from(text), 'p');
    return span && text.slice(...span);
  };
  for (const p of [1, 'p', '",}\\', { p: [1, { q: '}' }], r: 2 }, []])
    for (const object of [{ p }, { a: { p: 0 }, b: 'p', c: '"p":', p, d: 1 }])
      assert.is(found(JSON.stringify(object)), JSON.stringify(p));
  for (const text of ['', '["p",1]', '{"a":{"p":1}}', '{"p":[1', '{"p":"']) assert.is(found(text), undefined);
  assert.is(countJsonParts(Buffer.from('{"a":[1,"{,\\":"]}')), 4);
});

test.run();
