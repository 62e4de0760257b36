/** Decodes text files as editors and shells save them: in UTF-8 or UTF-16, with any line ends. */

/** Returns the text without a byte order mark, and with LF as its only line end. */
export function decodeTextFile(bytes: Uint8Array): string {
  return decode(bytes).replace(/\r\n?/g, '\n');
}

/** UTF-16 without a byte order mark shows in the zero byte of its first character. */
function decode(bytes: Uint8Array): string {
  const [first, second] = bytes;
  if (bytes.length % 2 === 0) {
    const utf16 = new TextDecoder('utf-16le');
    if ((first === 0xff && second === 0xfe) || second === 0) return utf16.decode(bytes);
    if ((first === 0xfe && second === 0xff) || first === 0) return utf16.decode(Buffer.from(bytes).swap16());
  }
  return new TextDecoder().decode(bytes);
}
