/** Keys as text, for stores that were asked for them. */
import { KvError } from '../../errors.ts';
import { userKey } from '../../kv/model/keyspace.ts';

export interface KeyForm {
  /** How keys are read: `'utf8'` as text; without it as bytes. */
  readonly keys?: 'utf8' | undefined;
}

/** What a decoder puts in place of bytes that are no text. */
const REPLACEMENT = '\ufffd';

/** Whether keys are to be read as text. @throws KvError INVALID_ARGUMENT */
export function wantsTextKeys({ keys }: KeyForm): boolean {
  if (keys === undefined) return false;
  if (keys === 'utf8') return true;
  throw new KvError('INVALID_ARGUMENT', `keys is ${JSON.stringify(keys)}, allowed: "utf8"`);
}

/** @throws KvError UNSUPPORTED: another key would be shown in its place */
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
