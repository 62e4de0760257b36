/** Splits keys into folders: a text key after a delimiter, and a tuple between its parts. */

import { tupleUnlessText } from '../../foundation/encoding/tuple_format.ts';
import { encodeTuple } from './tuples.ts';

/** Returns the length of the key's folder below a prefix of length `from`, if it has one. */
export function folderLength(key: Buffer, from: number, delimiter: Buffer): number | undefined {
  const tuple = tupleUnlessText(key);
  if (tuple === undefined) {
    const at = key.indexOf(delimiter, from);
    return at < 0 ? undefined : at + delimiter.length;
  }
  let length = 0;
  for (const part of tuple.slice(0, -1)) {
    length += encodeTuple([part]).length;
    if (length > from) return length;
  }
  return undefined;
}
