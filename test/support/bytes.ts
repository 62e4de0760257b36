/** Converts between strings and bytes. */
const encoder = new TextEncoder();
const decoder = new TextDecoder();

export function bytes(value: string): Uint8Array {
  return encoder.encode(value);
}

/** Decodes UTF-8. A missing value stays undefined. */
export function text(value: Uint8Array): string;
export function text(value: Uint8Array | undefined): string | undefined;
export function text(value: Uint8Array | undefined): string | undefined {
  return value === undefined ? undefined : decoder.decode(value);
}

export function base64(value: string | Uint8Array): string {
  return Buffer.from(value).toString('base64');
}
