/**
 * `kvorum du`: the sizes of the folders and keys directly below a prefix.
 *
 * Invariant: it reads each key once, and holds about twice the rows that it prints. The keys of a folder
 * follow each other, so a folder's row is complete when the next one begins.
 */
import type { Command } from 'commander';
import { folderLength } from '../../client/requests/folders.ts';
import { encodeTuple, isTuple } from '../../client/requests/tuples.ts';
import type { AnyKey, Store } from '../../client/types/store_types.ts';
import { bufferOf } from '../../foundation/encoding/byte_views.ts';
import { tupleUnlessText } from '../../foundation/encoding/tuple_format.ts';
import { invalidArgument } from '../../foundation/errors.ts';
import { formatBytes } from '../../foundation/wording/format_bytes.ts';
import { type GlobalOptions, positiveInteger, withStore } from '../endpoints.ts';
import { displayBytes, print, printJson, table } from '../terminal/output.ts';
import { type KeyFlags, keyIn, readableKey, shownTuple, TEXT_OPTION, TUPLE_OPTION } from './key_syntax.ts';

interface Flags extends KeyFlags {
  readonly limit: string;
  readonly delimiter: string;
}
interface Size {
  bytes: number;
  keys: number;
}
interface Place {
  readonly kind: string;
  readonly key: Buffer;
  /** The name of a collection, queue or log. */
  readonly name?: string;
}
type Row = Place & Size;

const LAYERS: readonly unknown[] = ['collection', 'queue', 'log'];

export function addDu(program: Command): void {
  program
    .command('du')
    .description('show which folders, collections, queues, logs and keys take the space, largest first')
    .argument('[prefix]', 'key prefix')
    .option('--limit <n>', 'maximum number of rows', '20')
    .option('--delimiter <text>', 'what ends a folder in a text key', '/')
    .option(...TUPLE_OPTION)
    .option(...TEXT_OPTION)
    .addHelpText(
      'after',
      `
It counts the bytes of the present keys and values, with a collection's indexes, and reads them all to do so.
The size on disk differs, because of history, the Raft log and compression.

Examples:
  kvorum du
  kvorum du users/ --limit 5
  kvorum du '["collection", "users"]'   its records beside its indexes`,
    )
    .action((typed: string | undefined, flags: Flags) => {
      const globals = program.opts<GlobalOptions>();
      const limit = positiveInteger('--limit', flags.limit);
      if (flags.delimiter === '') throw invalidArgument('--delimiter is empty, allowed: text such as / or :');
      return withStore(globals, async (store) => {
        const prefix = typed ? await keyIn(store, typed, { ...flags, prefix: true }, 'reads') : '';
        const { rows, total } = await measure(store, prefix, Buffer.from(flags.delimiter), limit);
        const rest = (field: keyof Size): number =>
          rows.reduce((left, row) => left - row[field], total[field]);
        const others = { bytes: rest('bytes'), keys: rest('keys') };
        if (globals.json) {
          const items = rows.map((row) => ({
            ...row,
            key: shownTuple(row.key, flags) ?? displayBytes(row.key),
          }));
          return printJson({ ...total, items, others });
        }
        const cells = ({ bytes, keys }: Size, ...more: string[]): string[] => [
          formatBytes(bytes),
          `${keys}`,
          ...more,
        ];
        const lines = rows.map((row) => cells(row, row.kind, readableKey(row.key)));
        if (others.keys > 0) lines.push(cells(others, 'others'));
        print(table([['size', 'keys', 'kind', 'name'], ...lines, cells(total, 'total')]));
      });
    });
}

async function measure(
  store: Store,
  prefix: AnyKey,
  delimiter: Buffer,
  limit: number,
): Promise<{ readonly rows: Row[]; readonly total: Size }> {
  const from = isTuple(prefix) ? encodeTuple(prefix).length : Buffer.byteLength(prefix);
  const total = { bytes: 0, keys: 0 };
  const rows: Row[] = [];
  const keepLargest = (): unknown => rows.sort((a, b) => b.bytes - a.bytes).splice(limit);
  // One for each kind, because the keys of a folder such as ["log"] may surround the logs.
  const open = new Map<string, Row>();
  for await (const { key, value } of store.scan({ prefix })) {
    const place = placeOf(bufferOf(key), from, delimiter);
    let row = open.get(place.kind);
    if (!row?.key.equals(place.key)) {
      if (row !== undefined && rows.push(row) >= 2 * limit) keepLargest();
      // A copy, because the key would keep its whole page in memory.
      row = { ...place, key: Buffer.from(place.key), bytes: 0, keys: 0 };
      open.set(place.kind, row);
    }
    for (const size of [row, total]) {
      size.bytes += key.length + value.length;
      size.keys++;
    }
  }
  rows.push(...open.values());
  keepLargest();
  return { rows, total };
}

/** Returns the row of a key. The collections, queues and logs get one each, instead of one for each kind. */
function placeOf(key: Buffer, from: number, delimiter: Buffer): Place {
  const length = folderLength(key, from, delimiter);
  if (length === undefined) return { kind: 'key', key };
  const parts = tupleUnlessText(key) ?? [];
  const at = parts.findIndex((part) => LAYERS.includes(part));
  const [kind, name] = parts.slice(at);
  if (at >= 0 && typeof name === 'string' && parts.length > at + 2) {
    const [above, own] = [at, at + 2].map((count) => encodeTuple(parts.slice(0, count)).length);
    if (above! <= from && from < own!) return { kind: String(kind), key: key.subarray(0, own), name };
  }
  return { kind: 'folder', key: key.subarray(0, length) };
}
