/**
 * Encodes and decodes the subset of DER that X.509 needs.
 *
 * Invariants:
 * - The output is canonical DER.
 * - The decoder checks every length against the bounds of its input.
 */
import { KvError } from '../../foundation/errors.ts';

export const TAG = {
  BOOLEAN: 0x01,
  INTEGER: 0x02,
  BIT_STRING: 0x03,
  OCTET_STRING: 0x04,
  OBJECT_ID: 0x06,
  UTF8_STRING: 0x0c,
  UTC_TIME: 0x17,
  GENERALIZED_TIME: 0x18,
  BMP_STRING: 0x1e,
  SEQUENCE: 0x30,
  SET: 0x31,
} as const;

/** Returns the context-specific tag `[number]`, primitive or constructed. */
export const contextTag = (number: number, constructed: boolean): number =>
  0x80 + (constructed ? 0x20 : 0) + number;

/** The decoder accepts length fields of up to 4 bytes (4 GiB). */
const MAX_LENGTH_BYTES = 4;

export function element(tag: number, ...contents: readonly Uint8Array[]): Buffer {
  const content = Buffer.concat(contents);
  if (content.length < 0x80) return Buffer.concat([Buffer.from([tag, content.length]), content]);
  const length = bigEndian(BigInt(content.length));
  return Buffer.concat([Buffer.from([tag, 0x80 + length.length]), length, content]);
}

export const sequence = (...items: readonly Uint8Array[]): Buffer => element(TAG.SEQUENCE, ...items);

export const octetString = (...contents: readonly Uint8Array[]): Buffer =>
  element(TAG.OCTET_STRING, ...contents);

/** @param unusedBits The number of padding bits in the last byte. */
export const bitString = (bytes: Uint8Array, unusedBits = 0): Buffer =>
  element(TAG.BIT_STRING, Buffer.from([unusedBits]), bytes);

export const TRUE = element(TAG.BOOLEAN, Buffer.from([0xff]));

/** REQUIRES: `value` is not negative. */
export function integer(value: bigint): Buffer {
  const bytes = bigEndian(value);
  // Prepend a zero byte if the top bit is set, which would otherwise mean a negative number.
  return bytes[0]! < 0x80 ? element(TAG.INTEGER, bytes) : element(TAG.INTEGER, Buffer.from([0]), bytes);
}

function bigEndian(value: bigint): Buffer {
  const digits = value.toString(16);
  return Buffer.from(digits.padStart(digits.length + (digits.length % 2), '0'), 'hex');
}

/** @param dotted for example `2.5.29.14` */
export function objectId(dotted: string): Buffer {
  const [first = 0, second = 0, ...rest] = dotted.split('.').map(Number);
  return element(TAG.OBJECT_ID, Buffer.from([first * 40 + second, ...rest.flatMap(base128)]));
}

function base128(value: number): number[] {
  const bytes = [value % 128];
  for (let left = Math.floor(value / 128); left > 0; left = Math.floor(left / 128))
    bytes.unshift(0x80 + (left % 128));
  return bytes;
}

/**
 * Encodes a time in whole seconds. X.509 uses two-digit years before 2050 and four-digit years from then on.
 */
export function time(timeMs: number): Buffer {
  const digits = `${new Date(timeMs).toISOString().slice(0, 19).replaceAll(/[-:T]/g, '')}Z`;
  return digits < '2050'
    ? element(TAG.UTC_TIME, Buffer.from(digits.slice(2)))
    : element(TAG.GENERALIZED_TIME, Buffer.from(digits));
}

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
  for (let at = 0; at < all.length; ) {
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
