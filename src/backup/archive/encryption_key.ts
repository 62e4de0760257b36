/**
 * Loads an archive's encryption key from a file: 32 bytes, either raw, hexadecimal or base64.
 *
 * Invariant: the file's content never appears in messages.
 */
import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { KvError } from '../../foundation/errors.ts';
import { checkPrivateFile } from '../../foundation/private_file.ts';
import { decodeTextFile } from '../../foundation/text_file.ts';

const KEY_BYTES = 32;
export const KEY_ID_BYTES = 8;

export interface EncryptionKey {
  readonly bytes: Uint8Array;
  /** A fingerprint stored in each object. It identifies the key without revealing it. */
  readonly id: Uint8Array;
}

/** @throws KvError CONFIG_INVALID */
export function readEncryptionKey(path: string): EncryptionKey {
  checkPrivateFile(path);
  let content: Buffer;
  try {
    content = readFileSync(path);
  } catch (cause) {
    throw new KvError('CONFIG_INVALID', `${path} can't be read`, { cause, details: { file: path } });
  }
  const bytes = keyBytes(content);
  if (bytes !== undefined) return encryptionKeyOf(bytes);
  const message = `${path} holds no key: it must be 32 bytes in hexadecimal or base64 (make one with: openssl rand -hex 32)`;
  throw new KvError('CONFIG_INVALID', message, { details: { file: path } });
}

/** REQUIRES: the key is 32 bytes long. */
export function encryptionKeyOf(bytes: Uint8Array): EncryptionKey {
  const id = createHash('sha256').update('kvorum archive key id').update(bytes).digest();
  return { bytes, id: id.subarray(0, KEY_ID_BYTES) };
}

function keyBytes(content: Buffer): Uint8Array | undefined {
  const text = decodeTextFile(content).trim();
  if (/^[0-9a-f]{64}$/i.test(text)) return Buffer.from(text, 'hex');
  if (/^[A-Za-z0-9+/_-]{43}=?$/.test(text)) return Buffer.from(text, 'base64');
  return content.length === KEY_BYTES ? content : undefined;
}
