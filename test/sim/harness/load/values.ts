/**
 * Workload values. Each is unique, identifies its writer, and reveals corruption.
 *
 *     value := token ':' filler            token := client '.' number '#' bytes
 *
 * Histories store only the token. The filler is derived from the token, so a truncated, mixed or modified
 * value matches no token.
 */

const decoder = new TextDecoder('utf-8', { fatal: false });
const encoder = new TextEncoder();
const { compare } = Buffer;
const COLON = 0x3a;
/** Longer than any token. */
const MAX_TOKEN_BYTES = 200;
/** Number of distinct offsets at which a filler can start. */
const FILLER_OFFSETS = 64 * 1024;
const MAX_FILLER_BYTES = 256 * 1024;
/**
 * Text that compresses as poorly as real values. Each filler is a slice of it, so values are cheap to build
 * and compare.
 */
const FILLER = fillerText(FILLER_OFFSETS + MAX_FILLER_BYTES);

/** Returns the token for a value of `sizeBytes`. The value is larger if the token itself needs more. */
export function valueToken(client: string, number: number, sizeBytes: number): string {
  return `${client}.${number}#${sizeBytes}`;
}

/** Expands a token into the bytes of its value. */
export function valueBytes(token: string): Uint8Array {
  const head = encoder.encode(`${token}:`);
  const filler = fillerOf(token, head.length);
  const bytes = new Uint8Array(head.length + filler.length);
  bytes.set(head);
  bytes.set(filler, head.length);
  return bytes;
}

/** Returns the token of a value. For a corrupt value, returns a description that matches no token. */
export function tokenOf(bytes: Uint8Array): string {
  const colon = bytes.subarray(0, MAX_TOKEN_BYTES).indexOf(COLON);
  if (colon > 0) {
    const token = decoder.decode(bytes.subarray(0, colon));
    if (compare(bytes.subarray(colon + 1), fillerOf(token, colon + 1)) === 0) return token;
  }
  return `damaged value of ${bytes.length} bytes: ${decoder.decode(bytes.subarray(0, 40))}`;
}

/** Returns the bytes that follow the colon, which is at `headBytes - 1`. */
function fillerOf(token: string, headBytes: number): Uint8Array {
  const size = Number(token.slice(token.indexOf('#') + 1));
  if (!Number.isSafeInteger(size) || size <= headBytes) return FILLER.subarray(0, 0);
  let hash = 0x811c9dc5;
  for (let at = 0; at < token.length; at++) hash = Math.imul(hash ^ token.charCodeAt(at), 0x01000193);
  const start = (hash ^ (hash >>> 15)) & (FILLER_OFFSETS - 1);
  return FILLER.subarray(start, start + Math.min(size - headBytes, MAX_FILLER_BYTES));
}

function fillerText(sizeBytes: number): Uint8Array {
  const text = new Uint8Array(sizeBytes);
  let hash = 0x2545f491;
  for (let at = 0; at < sizeBytes; at++) {
    hash = Math.imul(hash ^ (hash >>> 15), 0x2c1b3c6d) + at;
    // Uses 64 characters starting at '0', skipping the colon.
    const digit = (hash >>> 8) & 63;
    text[at] = digit < 10 ? 0x30 + digit : 0x31 + digit;
  }
  return text;
}
