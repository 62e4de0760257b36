/**
 * Strict base64 decoding for text requests. Accepts the URL-safe alphabet, optional padding and line breaks.
 */
import { KvError } from '../foundation/errors.ts';

/** No character fits two neighbouring parts, or a long wrong text would take quadratic time. */
const BASE64 = /^[A-Za-z0-9+/_\r\n-]*={0,2}$/;
const PADDING_AND_SPACE = /[=\s]+/g;

/**
 * Validates before decoding, because Node's decoder skips invalid characters and would yield bytes that the
 * client did not intend.
 * @param name the field name for the error message
 * @throws KvError INVALID_ARGUMENT
 */
export function decodeBase64(name: string, text: string): Buffer {
  // A single digit after the last complete group cannot encode a byte.
  if (!BASE64.test(text.trimEnd()) || text.replace(PADDING_AND_SPACE, '').length % 4 === 1)
    throw new KvError('INVALID_ARGUMENT', `${name}: invalid base64`);
  return Buffer.from(text, 'base64');
}
