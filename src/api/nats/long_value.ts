/**
 * Takes a long `value` out of a JSON message before it is parsed. Without escapes its bytes are the value,
 * whereas parsing would make two strings of its size, which only a full collection frees.
 */
import { isUtf8 } from 'node:buffer';
import { bufferOf } from '../../foundation/encoding/byte_views.ts';
import { BACKSLASH, OPENING, QUOTE } from '../../wire/bytes/json_outline.ts';

const MIN_BYTES = 16 * 1024;
const NAME = '"value":';
const SPACE = 0x20;

/** Returns the value, and the message with an empty one. Undefined means that it must be parsed whole. */
export function cutLongValue(message: Uint8Array): { rest: Buffer; value: Buffer } | undefined {
  if (message.length < MIN_BYTES) return undefined;
  const bytes = bufferOf(message);
  const nameAt = bytes.indexOf(NAME);
  const opening = nameAt + NAME.length + Number(bytes[nameAt + NAME.length] === SPACE);
  if (nameAt < 0 || bytes[opening] !== QUOTE) return undefined;
  const closing = bytes.indexOf(QUOTE, opening + 1);
  if (closing - opening < MIN_BYTES) return undefined;
  const value = bytes.subarray(opening + 1, closing);
  const rest = Buffer.concat([bytes.subarray(0, opening + 1), bytes.subarray(closing)]);
  const isOnlyValue =
    rest.lastIndexOf(OPENING) === 0 && rest.indexOf('"value"') === rest.lastIndexOf('"value"');
  if (!isOnlyValue || bytes.includes(BACKSLASH) || !isUtf8(value) || hasControlByte(value)) return undefined;
  return { rest, value };
}

/** Tests four bytes at once: subtracting 0x20 from a smaller byte sets its top bit. REQUIRES: four bytes. */
function hasControlByte(bytes: Buffer): boolean {
  const skipped = -bytes.byteOffset & 3;
  const words = new Int32Array(bytes.buffer, bytes.byteOffset + skipped, (bytes.length - skipped) >>> 2);
  const below = (word: number): number => (word - 0x20202020) & ~word;
  let found = below(bytes.readInt32LE(0)) | below(bytes.readInt32LE(bytes.length - 4));
  for (let at = 0; at < words.length; at++) found |= below(words[at]!);
  return (found & 0x80808080) !== 0;
}
