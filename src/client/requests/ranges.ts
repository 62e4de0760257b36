/**
 * Validates and builds range requests for the public store, and decodes their results.
 *
 * Invariant: an empty range is still sent, because the response carries a revision.
 */
import { invalidArgument } from '../../errors.ts';
import type { RangeSelection, SortOrder, SortTarget } from '../../kv/model/command.ts';
import { USER_SPACE_START } from '../../kv/model/keyspace.ts';
import type { StoredRecord } from '../../record.ts';
import type { RangeRequest, ReadOptions } from '../../wire/messages/messages.ts';
import type {
  KeyEntry,
  KeySelection,
  RangeOptions,
  RangeView,
  ReadCallOptions,
} from '../types/store_types.ts';
import { keysOf, type SelectedKeys } from './key_range.ts';
import { checkRevision, type EntryCodec, entryOf, keyOnlyEntryOf } from './operations.ts';

const SORT_TARGETS: readonly SortTarget[] = ['key', 'version', 'createRevision', 'modRevision', 'value'];
const NO_KEYS: SelectedKeys = { key: USER_SPACE_START, end: USER_SPACE_START };

/** @throws KvError INVALID_ARGUMENT */
export function readOptionsOf(options: ReadCallOptions, seenRevision: number): ReadOptions {
  const level = options.level ?? 'linearizable';
  const revision = checkRevision(options.revision, 'revision');
  const { atTimeMs } = options;
  if (atTimeMs !== undefined) {
    if (!Number.isSafeInteger(atTimeMs) || atTimeMs < 0)
      throw invalidArgument(`atTimeMs is ${atTimeMs}, allowed: whole milliseconds from 0`);
    if (options.revision !== undefined) throw invalidArgument('a read names either a revision or a time');
  }
  return { level, minRevision: level === 'sequential' ? seenRevision : 0, revision, atTimeMs };
}

/** @throws KvError INVALID_ARGUMENT, KEY_TOO_LARGE */
export function rangeRequest(options: RangeOptions, maxKeyBytes: number, seenRevision: number): RangeRequest {
  return {
    ...selectedKeys(options, maxKeyBytes),
    ...selectionOf(options),
    ...readOptionsOf(options, seenRevision),
    maxBytes: 0,
  };
}

/**
 * Resolves a selection to a key or a possibly empty range.
 * @throws KvError INVALID_ARGUMENT, KEY_TOO_LARGE
 */
export function selectedKeys(selection: KeySelection, maxKeyBytes: number): SelectedKeys {
  return keysOf(selection, maxKeyBytes) ?? NO_KEYS;
}

/** @throws KvError INVALID_ARGUMENT */
export function selectionOf(view: RangeView): RangeSelection {
  const { sortTarget = 'key', limit } = view;
  if (!SORT_TARGETS.includes(sortTarget))
    throw invalidArgument(`sortTarget is ${String(sortTarget)}, allowed: ${SORT_TARGETS.join(', ')}`);
  if (limit !== undefined && (!Number.isSafeInteger(limit) || limit < 1))
    throw invalidArgument(`limit is ${limit}, allowed: whole numbers from 1`);
  return {
    limit: limit ?? 0,
    sortTarget,
    sortOrder: sortOrderOf(view, sortTarget),
    keysOnly: view.keysOnly ?? false,
    countOnly: view.countOnly ?? false,
    counted: view.counted ?? view.withTotal ?? false,
    minModRevision: checkRevision(view.minModRevision, 'minModRevision'),
    maxModRevision: checkRevision(view.maxModRevision, 'maxModRevision'),
    minCreateRevision: checkRevision(view.minCreateRevision, 'minCreateRevision'),
    maxCreateRevision: checkRevision(view.maxCreateRevision, 'maxCreateRevision'),
  };
}

/** Keys are stored in order, so ascending key order needs no sort. */
function sortOrderOf({ sortOrder = 'ascend' }: RangeView, target: SortTarget): SortOrder {
  if (sortOrder !== 'ascend' && sortOrder !== 'descend')
    throw invalidArgument(`sortOrder is ${String(sortOrder)}, allowed: ascend, descend`);
  return target === 'key' && sortOrder === 'ascend' ? 'none' : sortOrder;
}

/** Converts stored records to public entries, omitting values if `keysOnly` is set. */
export function entriesOf<Out, K>(
  records: readonly StoredRecord[],
  keysOnly: boolean,
  form: EntryCodec<never, Out, K>,
): KeyEntry<Out | undefined, K>[] {
  return records.map((record) => (keysOnly ? keyOnlyEntryOf(record, form) : entryOf(record, form)));
}
