/**
 * Refuses a plain write to the keys of a collection (docs/internals/formats/collection.md), which would
 * bypass its schema and leave its indexes wrong.
 *
 * A view may put a collection below any prefix, but an application's own keys may contain "collection" too.
 * So below a prefix, only the sections that a collection uses count.
 */
import { invalidArgument } from '../../foundation/errors.ts';
import type { Operation } from '../../kv/model/command.ts';
import { COLLECTION_START, mayBeInCollection } from './key_range.ts';

/** A string part, in which 0xff follows each zero byte. The zero byte that ends it is not captured. */
const NAME = String.raw`((?:[^\0]|\0\xff)*)\0`;
const SECTION = String.raw`\x02(?:record|index|indexes|pending|backfill|migration)\0`;
/** Neither matches the bounds of a whole collection, which have 0x00 or 0xff after the name. */
const AT_ROOT = new RegExp(String.raw`^${COLLECTION_START}${NAME}[^\0\xff]`);
const BELOW_PREFIX = new RegExp(COLLECTION_START + NAME + SECTION);

/**
 * @param stored A key, or a bound of a range to delete.
 * @throws KvError INVALID_ARGUMENT if it lies within a collection
 */
export function refuseCollectionKey(stored: Uint8Array): void {
  if (!mayBeInCollection(stored)) return;
  const text = Buffer.from(stored).toString('latin1', 1);
  const name = (AT_ROOT.exec(text) ?? BELOW_PREFIX.exec(text))?.[1];
  if (name === undefined) return;
  const collection = Buffer.from(name.replaceAll('\0\xff', '\0'), 'latin1').toString();
  throw invalidArgument(
    `this write would bypass the schema and the indexes of the collection ${JSON.stringify(collection)}: ` +
      'write through the collection, or pass raw: true and then run its check({ repair: true })',
  );
}

/**
 * A range that covers only whole collections passes, because it leaves nothing inconsistent.
 * @throws KvError INVALID_ARGUMENT
 */
export function refuseCollectionWrites(operations: readonly Operation[]): void {
  for (const operation of operations) {
    if (operation.type === 'txn') {
      refuseCollectionWrites(operation.success);
      refuseCollectionWrites(operation.failure);
    } else if (operation.type !== 'range') {
      refuseCollectionKey(operation.key);
      if (operation.type === 'delete' && operation.end !== undefined) refuseCollectionKey(operation.end);
    }
  }
}
