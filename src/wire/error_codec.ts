/**
 * Wire encoding of a KvError, shared by the client and peer protocols.
 *
 *     error := code:u16 flags:u8 message:string detailCount:varint { name:string value:string }
 *     flags    1 retryable (informative: the code implies it), 2 maybeApplied
 *
 * Detail values are JSON-encoded, so numbers and booleans keep their types.
 */
import { errorCodeOf, errorNumber, KvError, messageOf } from '../foundation/errors.ts';
import { type ByteReader, type ByteWriter, malformed } from './bytes/varint.ts';

const FLAG_RETRYABLE = 1;
const FLAG_MAYBE_APPLIED = 2;
const MAX_DETAILS = 64;

export function encodeError(writer: ByteWriter, error: KvError): void {
  writer.u16(errorNumber(error.code));
  writer.u8((error.retryable ? FLAG_RETRYABLE : 0) | (error.maybeApplied ? FLAG_MAYBE_APPLIED : 0));
  encodeDetails(writer.string(error.message), error.details);
}

export function encodeDetails(writer: ByteWriter, all: KvError['details']): void {
  const details = Object.entries(all).slice(0, MAX_DETAILS);
  writer.varint(details.length);
  for (const [name, value] of details) writer.string(name).string(JSON.stringify(toJsonSafe(value)));
}

/**
 * Converts non-finite numbers to strings. JSON would turn them into null, and the receiver would reject the
 * whole error.
 */
function toJsonSafe(value: string | number | boolean): string | number | boolean {
  return typeof value === 'number' && !Number.isFinite(value) ? String(value) : value;
}

/** @throws KvError PROTOCOL on malformed input. */
export function decodeError(reader: ByteReader): KvError {
  const code = errorCodeOf(reader.u16());
  const flags = reader.u8();
  const message = reader.string();
  const details = decodeDetails(reader);
  return new KvError(code, message, { maybeApplied: (flags & FLAG_MAYBE_APPLIED) !== 0, details });
}

export function decodeDetails(reader: ByteReader): KvError['details'] {
  const count = reader.varintUpTo(MAX_DETAILS, 'number of details');
  const details: Record<string, string | number | boolean> = {};
  for (let i = 0; i < count; i++) {
    const name = reader.string();
    details[name] = detailValue(reader.string());
  }
  return details;
}

function detailValue(text: string): string | number | boolean {
  let value: unknown;
  try {
    value = JSON.parse(text);
  } catch (cause) {
    throw new KvError('PROTOCOL', 'malformed bytes: an error detail is not JSON', { cause });
  }
  if (typeof value === 'string' || typeof value === 'number' || typeof value === 'boolean') return value;
  throw malformed('an error detail is not a string, number or boolean');
}

/** Converts any thrown value to a KvError. Unexpected errors become INTERNAL. */
export function asKvError(error: unknown): KvError {
  if (error instanceof KvError) return error;
  const text = messageOf(error);
  return new KvError('INTERNAL', text, { cause: error });
}
