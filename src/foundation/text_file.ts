/** Decodes text files in UTF-8 or UTF-16. */

/** Detects the encoding from the byte order mark and strips the mark. Defaults to UTF-8. */
export function decodeTextFile(bytes: Uint8Array): string {
  const [first, second] = bytes;
  if (first === 0xff && second === 0xfe) return new TextDecoder('utf-16le').decode(bytes);
  if (first === 0xfe && second === 0xff)
    return new TextDecoder('utf-16le').decode(Buffer.from(bytes).swap16());
  return new TextDecoder().decode(bytes);
}
