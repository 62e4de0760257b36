/** Decodes text files as editors and shells save them: in UTF-8, or in UTF-16 with a byte order mark. */
import { legacyHookDecode } from '@exodus/bytes/encoding-lite.js';

/** Says what is wrong with a text that has zero bytes. */
export const NOT_UTF8 = 'has zero bytes, as UTF-16 without a byte order mark does: save it as UTF-8';

/** Returns the text without a byte order mark, and with LF as its only line end. */
export function decodeTextFile(bytes: Uint8Array): string {
  return legacyHookDecode(bytes).replace(/\r\n?/g, '\n');
}
