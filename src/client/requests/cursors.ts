/**
 * The cursors of `page`.
 *
 *     cursor := base64url(check:u32be suffix)
 *
 * `suffix` is the page's last key without the bytes that both bounds share. `check` hashes the key with the
 * bounds and the order, so a cursor that is cut or belongs to another range is rejected.
 *
 * Invariant: even a forged cursor selects only keys within the bounds.
 */
import { invalidArgument } from '../../foundation/errors.ts';
import { keyAfter } from '../../foundation/record.ts';
import { hashKey, rangeContains } from '../../kv/model/keyspace.ts';
import type { RangeRequest } from '../../wire/messages/messages.ts';

const CHECK_BYTES = 4;

function sharedBytes({ key: start, end = start }: RangeRequest): Uint8Array {
  let length = 0;
  while (length < start.length && start[length] === end[length]) length++;
  return start.subarray(0, length);
}

export function cursorAfter(range: RangeRequest, lastKey: Uint8Array): string {
  const { key: start, end = start, sortOrder } = range;
  const check = Buffer.alloc(CHECK_BYTES);
  check.writeInt32BE(hashKey(Buffer.concat([start, end, Buffer.from(sortOrder), lastKey])));
  return Buffer.concat([check, lastKey.subarray(sharedBytes(range).length)]).toString('base64url');
}

/**
 * Narrows a range to the keys after a cursor. Null and '', as a URL's missing parameter gives, are no cursor.
 * @throws KvError INVALID_ARGUMENT
 */
export function continuedRequest(range: RangeRequest, cursor: string | null | undefined): RangeRequest {
  if ((cursor ?? '') === '') return range;
  const suffix = Buffer.from(String(cursor), 'base64url').subarray(CHECK_BYTES);
  const lastKey = Buffer.concat([sharedBytes(range), suffix]);
  if (cursorAfter(range, lastKey) !== cursor || !rangeContains(range.key, range.end, lastKey))
    throw invalidArgument('invalid cursor: it is damaged, or comes from a page with other bounds or order');
  return range.sortOrder === 'descend' ? { ...range, end: lastKey } : { ...range, key: keyAfter(lastKey) };
}
