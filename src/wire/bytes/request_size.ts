/**
 * Bounds the number of values in a request. Two bytes can encode an object, so a limit in bytes alone
 * would let one request fill the heap.
 */
import { KvError } from '../../foundation/errors.ts';
import { BRACE_BIT, CLOSING, COLON, COMMA, endOfString, OPENING, QUOTE } from './json_outline.ts';

/** The limit of operations applies to each of a transaction's comparisons and two branches. */
const ITEMS_PER_OPERATION = 3;
export const VALUES_PER_ITEM = 10;
/** Other requests have lists too, so a low limit on transactions must not apply to them. */
const MIN_OPERATIONS = 10_000;
/** Exceeds what the deepest valid transaction needs, and keeps recursive schemas within the stack. */
const MAX_JSON_DEPTH = 100;
/** No request needs as many. A field of an object with far more costs microseconds to parse and to list. */
const MAX_OBJECT_FIELDS = 1_024;
/** A number with this many digits, or with an exponent, may not fit in a double. */
const LONG_NUMBER_DIGITS = 16;
const [LINE_FEED, POINT, ZERO, NINE, LOWER_E] = [0x0a, 0x2e, 0x30, 0x39, 0x65];
const LOWER_CASE_BIT = 0x20;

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

/** The fields so far of each open object, by depth. */
const fieldCounts = new Uint16Array(MAX_JSON_DEPTH + 1);

/**
 * Counts the values of JSON text, or of one JSON text per line, without parsing or allocating. Returns
 * whether it has a number that a double may not hold exactly.
 * @throws KvError TOO_MANY_OPERATIONS, INVALID_ARGUMENT
 */
export function measureJson(bytes: Uint8Array, maxValues: number): boolean {
  let values = 0;
  let depth = 0;
  let digits = 0;
  let hasLongNumber = false;
  for (let at = 0; at < bytes.length; at++) {
    const byte = bytes[at]!;
    if (byte >= ZERO && byte <= NINE) {
      if (++digits === LONG_NUMBER_DIGITS) hasLongNumber = true;
      continue;
    }
    if (digits > 0 && byte !== POINT) {
      if ((byte | LOWER_CASE_BIT) === LOWER_E) hasLongNumber = true;
      digits = 0;
    }
    if (byte === QUOTE) at = endOfString(bytes, at);
    else if ((byte | BRACE_BIT) === CLOSING) depth = Math.max(0, depth - 1);
    else if ((byte | BRACE_BIT) === OPENING) {
      if (++depth > MAX_JSON_DEPTH)
        throw new KvError('INVALID_ARGUMENT', `JSON body nesting exceeds ${MAX_JSON_DEPTH} levels`);
      fieldCounts[depth] = 0;
    } else if (byte === COLON && depth > 0 && ++fieldCounts[depth]! > MAX_OBJECT_FIELDS)
      throw new KvError(
        'INVALID_ARGUMENT',
        `an object in the body has more than ${MAX_OBJECT_FIELDS} fields: remove the unknown fields`,
      );
    const beginsValue =
      byte === COMMA || (byte | BRACE_BIT) === OPENING || (byte === LINE_FEED && depth === 0);
    if (beginsValue && ++values > maxValues) throw tooManyValues();
  }
  return hasLongNumber;
}
