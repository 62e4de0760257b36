/**
 * Bounds the number of values in a request. Two bytes can encode an object, so a limit in bytes alone
 * would let one request fill the heap.
 */
import { KvError } from '../../foundation/errors.ts';

/** The limit of operations applies to each of a transaction's comparisons and two branches. */
const ITEMS_PER_OPERATION = 3;
const VALUES_PER_ITEM = 10;
/** Other requests have lists too, so a low limit on transactions must not apply to them. */
const MIN_OPERATIONS = 10_000;
/** Exceeds what the deepest valid transaction needs, and keeps recursive schemas within the stack. */
const MAX_JSON_DEPTH = 100;
const [QUOTE, COMMA, BACKSLASH, LINE_FEED] = [0x22, 0x2c, 0x5c, 0x0a];
/** With this bit set, square brackets equal braces. */
const [BRACE_BIT, OPENING, CLOSING] = [0x20, 0x7b, 0x7d];

interface TxnLimits {
  readonly maxTxnOperations: number;
}

/** The limit of list items in a binary command. */
export function maxCommandItems(limits?: TxnLimits): number {
  return ITEMS_PER_OPERATION * Math.max(limits?.maxTxnOperations ?? 0, MIN_OPERATIONS);
}

/** The limit of fields and list items in JSON or protobuf. */
export const maxRequestValues = (limits?: TxnLimits): number => VALUES_PER_ITEM * maxCommandItems(limits);

export const tooManyValues = (): KvError =>
  new KvError(
    'TOO_MANY_OPERATIONS',
    'the request has more operations or fields than limits.maxTxnOperations allows: split it',
  );

/**
 * Counts the values of JSON text, or of one JSON text per line, without parsing or allocating.
 * @throws KvError TOO_MANY_OPERATIONS, INVALID_ARGUMENT
 */
export function measureJson(bytes: Uint8Array, maxValues: number): void {
  let values = 0;
  let depth = 0;
  for (let at = 0; at < bytes.length; at++) {
    const byte = bytes[at]!;
    if (byte === QUOTE) {
      for (at++; at < bytes.length && bytes[at] !== QUOTE; at++) if (bytes[at] === BACKSLASH) at++;
    } else if ((byte | BRACE_BIT) === CLOSING) depth = Math.max(0, depth - 1);
    else if ((byte | BRACE_BIT) === OPENING && ++depth > MAX_JSON_DEPTH)
      throw new KvError('INVALID_ARGUMENT', `the body has more than ${MAX_JSON_DEPTH} levels`);
    const beginsValue =
      byte === COMMA || (byte | BRACE_BIT) === OPENING || (byte === LINE_FEED && depth === 0);
    if (beginsValue && ++values > maxValues) throw tooManyValues();
  }
}
