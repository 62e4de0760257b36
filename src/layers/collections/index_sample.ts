/**
 * Notices a changed `by`. The store does not know the function, so a few records are compared with the index.
 *
 * Invariant: a record, its mark and its entries are read from one snapshot, so writers cause no false alarm.
 */
import { storedValueOf } from '../../client/rich_codec.ts';
import { NO_OPTIONS } from '../../client/store_core.ts';
import { nameOf } from '../../client/transactions/write_buffer.ts';
import { hasCode } from '../../foundation/errors.ts';
import { below } from '../../foundation/tuple_layout.ts';
import { Warnings } from '../../foundation/warnings.ts';
import type { CollectionContext, Tx } from './context.ts';
import { storedEntriesOf } from './indexes.ts';
import { bytesOf, idAfter, type RecordId } from './keys.ts';
import { ownerOf } from './rules.ts';

/** From each end of the records, and of the index. */
const KEYS_PER_END = 8;
const ENTRIES_PER_RECORD = 8;
const warnings = new Warnings('KVORUM_CHANGED_INDEX');

export async function warnOfChangedIndex(context: CollectionContext, name: string): Promise<void> {
  const { keys } = context;
  const prefix = keys.key('index', name);
  if (warnings.isSilent(prefix)) return;
  try {
    const [records, entries] = await Promise.all([endsOf(context, keys.records), endsOf(context, prefix)]);
    const compare = () =>
      context.transaction((tx) => misfits(context, tx, name, records, entries), NO_OPTIONS);
    const first = await compare();
    if (first.size === 0) return;
    // A record may have expired between the reads of it and of its entry.
    const [, id] = [...(await compare())].find(([version]) => first.has(version)) ?? [];
    if (id === undefined) return;
    warnings.warnOnce(
      prefix,
      `the index ${name} of ${keys.name} does not match what by returns for the record ${id.json}, so finds ` +
        'may miss records: if by has changed, give the index a new name; otherwise run check({ repair: true })',
    );
  } catch (error) {
    // The index is ready, and a quota on reads must not stop the program from starting.
    if (!hasCode(error, 'RATE_LIMITED')) throw error;
  }
}

async function endsOf(context: CollectionContext, prefix: string): Promise<Uint8Array[]> {
  const page = (reverse: boolean) => context.list(below(prefix), KEYS_PER_END, NO_OPTIONS, reverse);
  const { records, more } = await page(false);
  return [...records, ...(more ? (await page(true)).records : [])].map(({ key }) => key);
}

/** Returns the records that lack an entry, or have one that they do not imply, by their revision and id. */
async function misfits(
  context: CollectionContext,
  tx: Tx,
  name: string,
  records: readonly Uint8Array[],
  entries: readonly Uint8Array[],
): Promise<Map<string, RecordId>> {
  const found = new Map<string, RecordId>();
  const index = (await context.indexes(tx)).live.find((one) => one.name === name);
  if (!index?.isReady || !index.isDeclared) return found;
  const read = (key: string) => tx.read(bytesOf(key));
  const compare = async (id: RecordId | undefined, entry?: string): Promise<void> => {
    if (id === undefined) return;
    const [record, mark] = await Promise.all([
      read(context.keys.record(id)),
      read(index.pending + id.encoded),
    ]);
    if (record === undefined || mark !== undefined) return;
    const implied = storedEntriesOf(index.computable!, id, storedValueOf(record));
    const stored = await Promise.all([...implied.keys()].slice(0, ENTRIES_PER_RECORD).map(read));
    const isLacking = stored.some((one) => ownerOf(one)?.encoded !== id.encoded);
    if (isLacking || (entry !== undefined && !implied.has(entry)))
      found.set(`${record.modRevision} ${id.json}`, id);
  };
  await Promise.all([
    ...records.map((key) => compare(idAfter(context.keys.records, key))),
    ...entries.map(async (key) => {
      const entry = await tx.read(key);
      // An entry with an expiry may have outlived an earlier record with the same id.
      await compare(ownerOf(entry), entry?.expiresAtMs === 0 ? nameOf(key) : undefined);
    }),
  ]);
  return found;
}
