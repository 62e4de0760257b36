/**
 * Binary encoding of a range's filter, sort and output options. Used in commands (operation_codec.ts) and
 * requests (client_codec.ts).
 *
 *     selection := what:u8 sort:u8 [limit] [minModRevision] [maxModRevision] [minCreateRevision]
 *                  [maxCreateRevision]     (varints)
 *     what      := 1 keysOnly, 2 countOnly, 4 counted
 *                  8, 16, 32, 64, 128: presence of each optional number, in order
 *     sort      := target + 16 * order
 *                  target: 0 key, 1 version, 2 createRevision, 3 modRevision, 4 value
 *                  order: 0 none, 1 ascend, 2 descend
 *
 * Invariant: optional numbers are omitted when 0.
 */

import type { RangeSelection, SortOrder, SortTarget } from '../../kv/model/command.ts';
import { type ByteReader, type ByteWriter, malformed } from '../bytes/varint.ts';
import type { RangeRequest, ReadOptions } from '../messages/messages.ts';

const TARGETS: readonly SortTarget[] = ['key', 'version', 'createRevision', 'modRevision', 'value'];
const ORDERS: readonly SortOrder[] = ['none', 'ascend', 'descend'];
const KEYS_ONLY = 1;
const COUNT_ONLY = 2;
const COUNTED = 4;
/** Presence bit of the first optional number. The others use the next higher bits. */
const FIRST_PRESENCE_BIT = 8;

/** The default selection: all keys and values in key order, without a total count. */
export const PLAIN_SELECTION: RangeSelection = Object.freeze({
  limit: 0,
  sortTarget: 'key',
  sortOrder: 'none',
  keysOnly: false,
  countOnly: false,
  counted: false,
  minModRevision: 0,
  maxModRevision: 0,
  minCreateRevision: 0,
  maxCreateRevision: 0,
});

/**
 * Returns whether the selection differs from the default only in `limit`, `keysOnly` or descending key order.
 */
export function isPlainSelection(selection: RangeSelection): boolean {
  return (
    selection.sortTarget === 'key' &&
    selection.sortOrder !== 'ascend' &&
    !selection.countOnly &&
    !selection.counted &&
    selection.minModRevision === 0 &&
    selection.maxModRevision === 0 &&
    selection.minCreateRevision === 0 &&
    selection.maxCreateRevision === 0
  );
}

export function writeSelection(writer: ByteWriter, selection: RangeSelection): void {
  const numbers = [
    selection.limit,
    selection.minModRevision,
    selection.maxModRevision,
    selection.minCreateRevision,
    selection.maxCreateRevision,
  ];
  let flags = 0;
  if (selection.keysOnly) flags |= KEYS_ONLY;
  if (selection.countOnly) flags |= COUNT_ONLY;
  if (selection.counted) flags |= COUNTED;
  for (const [at, number] of numbers.entries()) if (number !== 0) flags |= FIRST_PRESENCE_BIT << at;
  writer.u8(flags).u8(TARGETS.indexOf(selection.sortTarget) | (ORDERS.indexOf(selection.sortOrder) << 4));
  for (const number of numbers) if (number !== 0) writer.varint(number);
}

/** @throws KvError PROTOCOL */
export function readSelection(reader: ByteReader): RangeSelection {
  const flags = reader.u8();
  const sort = reader.u8();
  const sortTarget = TARGETS[sort & 0xf];
  const sortOrder = ORDERS[sort >> 4];
  if (sortTarget === undefined || sortOrder === undefined) throw malformed(`invalid sort option ${sort}`);
  return {
    limit: readOptionalNumber(reader, flags, 0),
    sortTarget,
    sortOrder,
    keysOnly: (flags & KEYS_ONLY) !== 0,
    countOnly: (flags & COUNT_ONLY) !== 0,
    counted: (flags & COUNTED) !== 0,
    minModRevision: readOptionalNumber(reader, flags, 1),
    maxModRevision: readOptionalNumber(reader, flags, 2),
    minCreateRevision: readOptionalNumber(reader, flags, 3),
    maxCreateRevision: readOptionalNumber(reader, flags, 4),
  };
}

function readOptionalNumber(reader: ByteReader, flags: number, at: number): number {
  if ((flags & (FIRST_PRESENCE_BIT << at)) === 0) return 0;
  const number = reader.varint();
  if (number === 0) throw malformed('non-canonical encoding: optional field is present but 0');
  return number;
}

export function rangeRequestOf(
  key: Uint8Array,
  end: Uint8Array | undefined,
  view: RangeSelection,
  { level, minRevision, revision, atTimeMs }: ReadOptions,
  maxBytes: number,
): RangeRequest {
  // Spreads would take longer than a short read.
  return {
    key,
    end,
    limit: view.limit,
    sortTarget: view.sortTarget,
    sortOrder: view.sortOrder,
    keysOnly: view.keysOnly,
    countOnly: view.countOnly,
    counted: view.counted,
    minModRevision: view.minModRevision,
    maxModRevision: view.maxModRevision,
    minCreateRevision: view.minCreateRevision,
    maxCreateRevision: view.maxCreateRevision,
    level,
    minRevision,
    revision,
    atTimeMs,
    maxBytes,
  };
}
