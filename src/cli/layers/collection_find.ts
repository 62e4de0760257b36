/**
 * `kvorum collection find`: reads an index's entries, so it needs no function of the application.
 *
 * Invariants:
 * - It writes nothing, and reads at one revision.
 * - Without a flag, the value is text unless the index has only another reading of it, as with keys
 *   (key_syntax.ts).
 */
import { internalsOf } from '../../client/internals.ts';
import { parseTuple, tupleIfAny } from '../../client/requests/tuple_syntax.ts';
import { storedValueOf } from '../../client/rich_codec.ts';
import { NO_OPTIONS } from '../../client/store_core.ts';
import { PAGE_RECORDS } from '../../client/store_streams.ts';
import { dateOf } from '../../client/stored_value.ts';
import type { Store } from '../../client/types/store_types.ts';
import { nameOf } from '../../foundation/encoding/byte_views.ts';
import { KvError } from '../../foundation/errors.ts';
import { escapeJson } from '../../foundation/observability/text_lines.ts';
import { CollectionContext, keysOf, scanOf, type Tx } from '../../layers/collections/context.ts';
import { storedEntriesOf } from '../../layers/collections/indexes.ts';
import { bytesOf, type RecordId } from '../../layers/collections/keys.ts';
import type { LiveIndex } from '../../layers/collections/registry.ts';
import { ownerOf } from '../../layers/collections/rules.ts';
import { selects, selectValue } from '../../layers/collections/selection.ts';
import { parseReadTimeMs } from '../../wire/read_time.ts';
import type { KeyFlags } from '../keys/key_syntax.ts';
import { valueJson, valueText } from '../keys/rich_values.ts';
import { EXIT_ABSENT, note, print, printJson } from '../terminal/output.ts';

interface Query extends KeyFlags {
  readonly name: string;
  readonly index: string;
  readonly value: string;
  readonly limit: number;
  readonly json: boolean | undefined;
}
interface Found {
  readonly id: RecordId;
  readonly value: Uint8Array;
}
type Parts = readonly unknown[];

/** Some builds of Node.js lack it. */
const hasTemporal = typeof Temporal !== 'undefined';

/** @throws KvError NOT_FOUND, UNAVAILABLE, INVALID_ARGUMENT */
export async function findRecords(view: Store, query: Query): Promise<void> {
  const context = new CollectionContext(internalsOf(view).core, keysOf(view, query.name));
  const readings = readingsOf(query);
  const [found, notes] = await context.transaction(async (tx) => {
    const index = readyIndex((await context.indexes(tx)).live, query);
    const results: Found[][] = [];
    for (const parts of readings) results.push(await matches(context, tx, index, parts, query.limit + 1));
    const [first = [], other] = results.filter(({ length }) => length > 0);
    const isMarked = index.computable === undefined && (await tx.read(bytesOf(index.pending))) !== undefined;
    const notes = [
      isMarked && 'warning: the application has yet to index some records, so the result may be out of date',
      other && `${query.value} is read as text, but the index has it as another type too: see --help`,
      first.length > query.limit && 'more records have this value: raise --limit',
      first.length === 0 && 'no record has this value',
    ];
    return [first.slice(0, query.limit), notes] as const;
  }, NO_OPTIONS);
  for (const { id, value } of found)
    if (query.json) printJson({ id: id.id, ...valueJson(value) });
    else print(`${escapeJson(id.json)}\t${valueText(value, id.json)}`);
  for (const line of notes) if (line) note(line);
  if (found.length === 0) process.exitCode = EXIT_ABSENT;
}

function readyIndex(live: readonly LiveIndex[], query: Query): LiveIndex {
  const index = live.find(({ name }) => name === query.index);
  if (index?.isReady) return index;
  const what = `index ${JSON.stringify(query.index)} of ${JSON.stringify(query.name)}`;
  if (index)
    throw new KvError('UNAVAILABLE', `the ${what} is not built yet: the application's ready() completes it`);
  const known = live.map(({ name }) => JSON.stringify(name)).join(', ') || 'none';
  throw new KvError('NOT_FOUND', `there is no ${what}; known: ${known}`);
}

/** Returns what the value may mean, with text first. */
function readingsOf({ value, tuple }: Query): Parts[] {
  if (tuple === false) return [[value]];
  const part = tupleIfAny(`[${value}]`);
  const typed = tuple ? parseTuple(value) : (tupleIfAny(value) ?? (part?.length === 1 ? part : undefined));
  // No index holds bytes or NaN, so without the flag 0xff can only be text.
  if (
    !tuple &&
    typed?.some((one) => typeof one === 'object' || (typeof one === 'number' && !Number.isFinite(one)))
  )
    return [[value]];
  const parts = typed ?? [value];
  const dated = parts.map(timeOf);
  const days = dated.map((one) =>
    typeof one === 'string' && one.length === 'YYYY-MM-DD'.length && dateOf(one) && hasTemporal
      ? Temporal.PlainDate.from(one)
      : one,
  );
  const differ = (a: Parts, b: Parts): boolean => a.some((one, at) => one !== b[at]);
  const readings = [!tuple && [value], typed, differ(dated, parts) && dated, differ(days, dated) && days];
  return readings.filter((one) => Array.isArray(one));
}

/** Returns the part itself unless it is a time with its zone. */
function timeOf(part: unknown): unknown {
  if (typeof part !== 'string' || !/^\d{4}-\d\d-\d\d/.test(part)) return part;
  const timeMs = parseReadTimeMs(part);
  if (Number.isNaN(timeMs)) return part;
  const restNs = /:\d\d\.\d{3}(\d{1,6})/.exec(part)?.[1]?.padEnd(6, '0');
  if (restNs === undefined || !hasTemporal) return new Date(timeMs);
  return Temporal.Instant.fromEpochMilliseconds(timeMs).add({ nanoseconds: Number(restNs) });
}

/** Returns each record once. The entries of an index on fields count only if their record implies them. */
async function matches(
  { keys, registry }: CollectionContext,
  tx: Tx,
  index: LiveIndex,
  parts: Parts,
  limit: number,
): Promise<Found[]> {
  const { computable } = index;
  const selection = selectValue(computable ?? registry.computable({ ...index, by: () => undefined }), parts);
  const found = new Map<string, Found>();
  for (let range = selection.whole; ;) {
    const { records, more } = await tx.scan(scanOf(range, PAGE_RECORDS, false), NO_OPTIONS);
    for (const entry of records) {
      const [key, id] = [nameOf(entry.key), ownerOf(entry)];
      if (id === undefined || found.has(id.encoded) || !selects(selection, key, id)) continue;
      const record = await tx.read(bytesOf(keys.record(id)));
      if (!record || (computable && !storedEntriesOf(computable, id, storedValueOf(record)).has(key)))
        continue;
      if (found.set(id.encoded, { id, value: Buffer.from(record.value) }).size === limit) break;
    }
    if (!more || found.size === limit) return [...found.values()];
    range = { start: `${nameOf(records.at(-1)!.key)}\0`, end: range.end };
  }
}
