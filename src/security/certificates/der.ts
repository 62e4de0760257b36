/**
 * Decodes the subset of DER that X.509 needs.
 *
 * Invariant: every length is checked against the bounds of the input.
 */
import { KvError } from '../../foundation/errors.ts';

export const TAG = {
  OCTET_STRING: 0x04,
  UTF8_STRING: 0x0c,
  UTC_TIME: 0x17,
  GENERALIZED_TIME: 0x18,
  BMP_STRING: 0x1e,
  SEQUENCE: 0x30,
} as const;

/** Returns the context-specific tag `[number]`, primitive or constructed. */
export const contextTag = (number: number, constructed: boolean): number =>
  0x80 + (constructed ? 0x20 : 0) + number;

/** The decoder accepts length fields of up to 4 bytes (4 GiB). */
const MAX_LENGTH_BYTES = 4;

/** @throws KvError CORRUPT */
export function parseTime({ tag, content }: Element): number {
  const digits = content.toString('latin1');
  // Two-digit years mean 1950 to 2049.
  const full = tag === TAG.GENERALIZED_TIME ? digits : `${digits < '50' ? '20' : '19'}${digits}`;
  const timeMs = Date.parse(full.replace(/^(....)(..)(..)(..)(..)(..)Z$/, '$1-$2-$3T$4:$5:$6Z'));
  if (Number.isNaN(timeMs)) throw corruptDerError();
  return timeMs;
}

export interface Element {
  readonly tag: number;
  readonly content: Buffer;
  /** The complete encoding, including tag and length. */
  readonly whole: Buffer;
}

/**
 * Parses consecutive DER elements.
 * @throws KvError CORRUPT
 */
export function elementsOf(bytes: Uint8Array): Element[] {
  const all = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
  const elements: Element[] = [];
  for (let at = 0; at < all.length;) {
    const first = all[at + 1] ?? 0;
    const lengthBytes = first < 0x80 ? 0 : first - 0x80;
    const start = at + 2 + lengthBytes;
    if (first === 0x80 || lengthBytes > MAX_LENGTH_BYTES || start > all.length) throw corruptDerError();
    const end = start + (lengthBytes === 0 ? first : all.readUIntBE(at + 2, lengthBytes));
    if (end > all.length) throw corruptDerError();
    elements.push({ tag: all[at]!, content: all.subarray(start, end), whole: all.subarray(at, end) });
    at = end;
  }
  return elements;
}

/**
 * Parses exactly one constructed element and returns its children.
 * @throws KvError CORRUPT
 */
export function childElements(bytes: Uint8Array): Element[] {
  const [outer, ...more] = elementsOf(bytes);
  if (outer === undefined || more.length > 0) throw corruptDerError();
  return elementsOf(outer.content);
}

export const corruptDerError = (): KvError =>
  new KvError('CORRUPT', 'the certificate or revocation list is damaged');
