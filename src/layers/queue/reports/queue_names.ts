/** Converts between the name of a queue and the stored prefix of its keys. */
import { decodeTuple, encodeTuple } from '../../../client/requests/tuples.ts';
import { bufferOf } from '../../../foundation/encoding/byte_views.ts';
import { STRING_TAG, stringParts } from '../../../foundation/encoding/tuple_layout.ts';
import { storedKey, userKey } from '../../../kv/model/keyspace.ts';

/** The characters that are shown of a payload. */
export const MAX_PAYLOAD_LENGTH = 2_000;

export interface QueueName {
  readonly name: string;
  /** The prefix of the view that the queue lies in, if any. */
  readonly view?: Uint8Array | undefined;
}

const QUEUE_START = Buffer.from(stringParts(['queue']) + STRING_TAG);
const SECTION = /^(?:active|dead|delayed|line|paused|ready|rules|schedule|value)\0/;
const TAG_BYTE = STRING_TAG.charCodeAt(0);
/** Follows a zero byte within a string. */
const ESCAPED_ZERO = 0xff;

export const prefixOfQueue = (name: string, view: Uint8Array = Buffer.of()): Uint8Array =>
  storedKey(Buffer.concat([view, encodeTuple(['queue', name])]));

/** Yields each way to read a stored key as a view's prefix, a queue's name, and the bytes after those. */
function* readings(stored: Uint8Array): Generator<readonly [QueueName, rest: Buffer]> {
  const key = bufferOf(userKey(stored));
  // A view or a queue may be called "queue", too.
  for (let at = key.indexOf(QUEUE_START); at >= 0; at = key.indexOf(QUEUE_START, at + 1)) {
    let end = key.indexOf(0, at + QUEUE_START.length) + 1;
    while (end > 0 && key[end] === ESCAPED_ZERO) end = key.indexOf(0, end) + 1;
    const name = end > 0 ? decodeTuple(key.subarray(at, end))?.[1] : undefined;
    if (typeof name === 'string' && name !== '')
      yield [{ name, view: at > 0 ? Buffer.from(key.subarray(0, at)) : undefined }, key.subarray(end)];
  }
}

export const nameOfQueue = (prefix: Uint8Array): QueueName | undefined =>
  readings(prefix).find(([, rest]) => rest.length === 0)?.[0];

/** Recognizes the main keys of a queue, below any prefix. */
export const queueOfKey = (stored: Uint8Array): QueueName | undefined =>
  readings(stored).find(([, rest]) => rest[0] === TAG_BYTE && SECTION.test(rest.toString('latin1', 1)))?.[0];

/** Returns undefined for a queue below the prefix of a view, which no route or command can name. */
export function queueOfPrefix(prefix: Uint8Array): string | undefined {
  const queue = nameOfQueue(prefix);
  return queue?.view === undefined ? queue?.name : undefined;
}
