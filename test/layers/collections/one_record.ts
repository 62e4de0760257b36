/** Sets up a collection with one stored record, for the tests of schemas in `update` and `migrate`. */
import * as assert from 'uvu/assert';
import { open, richCodec } from '../../../src/index.ts';
import { collection, type StandardSchema } from '../../../src/layers/collections.ts';
import { rejects } from '../../support/outcomes.ts';

export type Row = Record<string, unknown>;

/** A collection whose record 1 another program has stored. */
export async function holding(record: unknown, options: object, name = 'rows') {
  const store = await open({ memory: true, codec: richCodec() });
  await collection(store, name).put(1, record);
  const rows = collection<Row>(store, name, options);
  return {
    ...rows,
    store,
    set: (fields: Row) => rows.update(1, (old) => ({ ...old, ...fields })),
    migrated: () => rows.migrate((old) => old).then(() => rows.get(1)),
    async refuses(call: Promise<unknown>, text = 'the option stored') {
      assert.match((await rejects(call, 'SCHEMA_VIOLATION')).message, text);
      assert.equal(await rows.get(1), record);
    },
    [Symbol.asyncDispose]: () => store.close(),
  };
}

/** A Standard Schema of no library. */
export const plainSchema = (convert: (row: Row) => unknown): StandardSchema => ({
  '~standard': { version: 1, vendor: 'own', validate: (row) => ({ value: convert(row as Row) }) },
});
