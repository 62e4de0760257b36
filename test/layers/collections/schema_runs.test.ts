/** Records every value that a schema receives: only the caller's values and the stored record, each once. */
import * as assert from 'uvu/assert';
import * as v from 'valibot';
import { z } from 'zod';
import { test } from '../../support/suite.ts';
import { holding, type Row } from './one_record.ts';

const withTotal = <T extends { count: number }>(row: T) => ({ ...row, total: 2 * row.count });
const LIBRARIES = {
  zod: (note: (row: unknown) => unknown) =>
    z.preprocess(
      note,
      z
        .object({
          count: z.int(),
          password: z.string().optional(),
          tags: z.array(z.object({ name: z.string() })),
        })
        .transform(withTotal),
    ),
  Valibot: (note: (row: unknown) => unknown) =>
    v.pipe(
      v.unknown(),
      v.transform(note),
      v.object({
        count: v.number(),
        password: v.optional(v.string()),
        tags: v.array(v.object({ name: v.string() })),
      }),
      v.transform(withTotal),
    ),
};
const KNOWN = { count: 1, total: 2, tags: [{ name: 'a' }] };
const LATER = { ...KNOWN, tags: [{ name: 'a', later: 1 }], later: 2 };
const raised = (old: Row | undefined): Row => ({ ...old, count: 2 });

function recorder() {
  const seen: unknown[] = [];
  const note = (row: unknown): unknown => {
    seen.push(structuredClone(row));
    return row;
  };
  return { seen, note };
}

for (const [library, make] of Object.entries(LIBRARIES))
  for (const option of ['schema', 'stored']) {
    for (const call of ['update', 'transaction', 'migrate'])
      test(`${call} runs ${option} on the result and on the stored record, with ${library}`, async () => {
        const { seen, note } = recorder();
        const record = call === 'migrate' ? KNOWN : LATER;
        await using rows = await holding(record, { [option]: make(note) });
        if (call === 'transaction') await rows.store.transaction((tx) => rows.in(tx).update(1, raised));
        else await (call === 'update' ? rows.update(1, raised) : rows.migrate(raised));
        assert.equal(seen, [raised(record), record]);
        assert.equal(await rows.get(1), { ...record, count: 2, total: 4 });
      });

    test(`runs ${option} once for each value that replaces nothing, with ${library}`, async () => {
      const { seen, note } = recorder();
      await using rows = await holding(KNOWN, { [option]: make(note) });
      const values = [1, 2, 3, 4, 5].map((count) => ({ count, total: 2 * count, tags: [] }));
      await rows.update(1, () => values[0]);
      await rows.update(2, () => values[1]);
      await rows.put(3, values[2]!);
      await rows.store.transaction((tx) => rows.in(tx).put(4, values[3]!));
      await rows.putMany([{ id: 5, value: values[4]! }]);
      assert.equal(seen.splice(0), values);
      await rows.getMany([1, 2]);
      await rows.deleteMany([4, 5]);
      assert.equal(seen, []);
      await rows.check({ schema: true });
      assert.equal(seen, values.slice(0, 3));
    });
  }

test('runs an asynchronous schema of zod once, after the first call has shown that it is one', async () => {
  const { seen, note } = recorder();
  const schema = z.object({ count: z.int() }).refine(async (row) => note(row));
  await using rows = await holding({ count: 1, later: 1 }, { schema });
  await rows.put(2, { count: 5 });
  seen.length = 0;
  await rows.put(2, { count: 6 });
  assert.equal(await rows.update(1, raised), { count: 2, later: 1 });
  assert.equal(seen, [{ count: 6 }, { count: 2 }, { count: 1 }]);
});

test.run();
