/** Decodes keys to strings for stores opened with `keys: 'utf8'`. */
import { KvError } from '../../foundation/errors.ts';
import { userKey } from '../../kv/model/keyspace.ts';

export interface KeyForm {
  /** Set to `'utf8'` to receive keys as strings. By default they are bytes. */
  readonly keys?: 'utf8' | undefined;
}

/** The character that decoders substitute for invalid UTF-8. */
const REPLACEMENT = '\ufffd';

/**
 * Returns whether keys should be decoded to strings.
 * @throws KvError INVALID_ARGUMENT
 */
export function wantsTextKeys({ keys }: KeyForm): boolean {
  if (keys === undefined) return false;
  if (keys === 'utf8') return true;
  throw new KvError('INVALID_ARGUMENT', `keys is ${JSON.stringify(keys)}, allowed: "utf8"`);
}

/** @throws KvError UNSUPPORTED if the key is not valid UTF-8, because decoding would yield a different key */
export function textKey(stored: Uint8Array): string {
  const key = userKey(stored);
  const bytes = Buffer.from(key.buffer, key.byteOffset, key.length);
  const text = bytes.toString('utf8');
  if (!text.includes(REPLACEMENT) || bytes.equals(Buffer.from(text))) return text;
  throw new KvError(
    'UNSUPPORTED',
    `the key with the bytes ${bytes.toString('hex')} is no text: read it with a store whose keys are bytes`,
  );
}
