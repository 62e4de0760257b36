/**
 * The encoding of an archive object: a header, the optionally compressed and encrypted content, and a
 * checksum. A key file holds 32 bytes, either raw, hexadecimal or base64.
 *
 *     object := magic "KVARCH\r\n" version:u16(1) kind:u8 compression:u8 encryption:u8
 *               0:u8 0:u8 0:u8 contentBytes:u64
 *               [keyId:8 nonce:12] body [tag:16] sha256:32
 *     compression := 0 none | 1 gzip        encryption := 0 none | 1 AES-256-GCM
 *
 * Integers are little-endian. Bracketed fields are present only with encryption.
 *
 * Invariants:
 * - The SHA-256 covers all preceding bytes, so corruption is detectable without the key.
 * - The GCM tag also covers the header and the object name, so one object cannot be substituted for another.
 * - A key file's content never appears in messages.
 */

import { createCipheriv, createDecipheriv, createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { promisify } from 'node:util';
import { gunzip, gzip } from 'node:zlib';
import { decodeTextFile } from '../../foundation/encoding/text_file.ts';
import { KvError, messageOf, unreadableFile } from '../../foundation/errors.ts';
import type { Random } from '../../foundation/ports.ts';
import { checkPrivateFile } from '../../foundation/process/private_file.ts';
import { spelled } from '../../foundation/wording/spelling.ts';
import { ByteReader, ByteWriter } from '../../wire/bytes/varint.ts';
import { damagedObject } from './archive_format.ts';

const MAGIC = Buffer.from('KVARCH\r\n', 'latin1');
const VERSION = 1;
const HEADER_BYTES = 24;
const NONCE_BYTES = 12;
const TAG_BYTES = 16;
const DIGEST_BYTES = 32;
/** Far larger than any real object. A greater length indicates corruption. */
const MAX_CONTENT_BYTES = 1024 * 1024 * 1024;

export const KIND_LOG = 1;
export const KIND_SNAPSHOT = 2;
export const KIND_PART = 3;
export type ObjectKind = typeof KIND_LOG | typeof KIND_SNAPSHOT | typeof KIND_PART;

const compress = promisify(gzip);
const decompress = promisify(gunzip);
/** zlib waits for the event loop after each chunk of output, and its default chunk has only 16 KiB. */
const zlibChunkBytes = (contentBytes: number): number => Math.min(1024 + contentBytes, 1024 * 1024);

export interface SealOptions {
  readonly compress: boolean;
  readonly key?: EncryptionKey | undefined;
  /** Generates encryption nonces. Must be the secure generator from real_ports.ts. */
  readonly random: Random;
}

/**
 * @param name The name under which the object will be stored.
 * @param content May change as soon as the call returns.
 */
export async function sealObject(
  name: string,
  kind: ObjectKind,
  content: Uint8Array,
  { compress: isCompressed, key, random }: SealOptions,
): Promise<Uint8Array> {
  const body = isCompressed
    ? await compress(new Uint8Array(content), { level: 6, chunkSize: zlibChunkBytes(content.length) })
    : content;
  const head = new ByteWriter(HEADER_BYTES + KEY_ID_BYTES + NONCE_BYTES).raw(MAGIC).u16(VERSION).u8(kind);
  head.u8(isCompressed ? 1 : 0).u8(key === undefined ? 0 : 1);
  head.u8(0).u16(0).u64(content.length);
  if (key === undefined) return withDigest([head.finish(), body]);
  const nonce = random.bytes(NONCE_BYTES);
  const header = head.raw(key.id).raw(nonce).finish();
  const cipher = createCipheriv('aes-256-gcm', key.bytes, nonce).setAAD(associatedData(header, name));
  return withDigest([header, cipher.update(body), cipher.final(), cipher.getAuthTag()]);
}

/** REQUIRES: `openObject` has accepted the bytes. */
export const isEncrypted = (bytes: Uint8Array): boolean => bytes[MAGIC.length + 4] === 1;

/**
 * Verifies, decrypts and decompresses an object, and returns its content.
 * @throws KvError CORRUPT, UNSUPPORTED_VERSION, CONFIG_INVALID (missing or wrong key)
 */
export async function openObject(
  name: string,
  kind: ObjectKind,
  bytes: Uint8Array,
  key: EncryptionKey | undefined,
): Promise<Uint8Array> {
  if (bytes.length < HEADER_BYTES + DIGEST_BYTES || MAGIC.compare(bytes, 0, MAGIC.length) !== 0)
    throw damagedObject(name, 'not an archive object');
  const end = bytes.length - DIGEST_BYTES;
  const digest = createHash('sha256').update(bytes.subarray(0, end)).digest();
  if (digest.compare(bytes, end) !== 0) throw damagedObject(name, 'checksum mismatch');
  const reader = new ByteReader(bytes, MAGIC.length, end);
  const version = reader.u16();
  const [foundKind, compression, encryption] = [reader.u8(), reader.u8(), reader.u8()];
  if (version !== VERSION || compression > 1 || encryption > 1)
    throw new KvError('UNSUPPORTED_VERSION', `${name} was written by a later release of Kvorum`);
  if (foundKind !== kind) throw damagedObject(name, "the object's type does not match its name");
  reader.skip(3);
  const contentBytes = reader.u64();
  if (contentBytes > MAX_CONTENT_BYTES) throw damagedObject(name, 'length mismatch');
  const body = encryption === 1 ? decrypt(name, reader, key) : reader.rest();
  const content = compression === 1 ? await unzip(name, body, contentBytes) : body;
  if (content.length !== contentBytes) throw damagedObject(name, 'length mismatch');
  return content;
}

function decrypt(name: string, reader: ByteReader, key: EncryptionKey | undefined): Uint8Array {
  if (reader.remaining < KEY_ID_BYTES + NONCE_BYTES + TAG_BYTES)
    throw damagedObject(name, 'the object is truncated');
  if (key === undefined)
    throw new KvError(
      'CONFIG_INVALID',
      `${name} is encrypted: give the key that the backup was made with (${spelled('backup.encryptKeyFile', '--encrypt-key-file')})`,
    );
  const keyId = reader.view(KEY_ID_BYTES);
  if (Buffer.compare(keyId, key.id) !== 0)
    throw new KvError('CONFIG_INVALID', `${name} is encrypted with another key than the one given`);
  const nonce = reader.view(NONCE_BYTES);
  const header = reader.bytes.subarray(0, reader.offset);
  const body = reader.view(reader.remaining - TAG_BYTES);
  const decipher = createDecipheriv('aes-256-gcm', key.bytes, nonce, { authTagLength: TAG_BYTES })
    .setAAD(associatedData(header, name))
    .setAuthTag(reader.rest());
  try {
    return Buffer.concat([decipher.update(body), decipher.final()]);
  } catch {
    throw damagedObject(name, 'decryption failed: the object was modified or renamed');
  }
}

async function unzip(name: string, body: Uint8Array, contentBytes: number): Promise<Uint8Array> {
  try {
    return await decompress(body, {
      maxOutputLength: Math.max(1, contentBytes),
      chunkSize: zlibChunkBytes(contentBytes),
    });
  } catch (cause) {
    throw damagedObject(name, `it can't be decompressed (${messageOf(cause)})`);
  }
}

const associatedData = (header: Uint8Array, name: string): Buffer =>
  Buffer.concat([header, Buffer.from(name)]);

function withDigest(parts: readonly Uint8Array[]): Uint8Array {
  const hash = createHash('sha256');
  for (const part of parts) hash.update(part);
  return Buffer.concat([...parts, hash.digest()]);
}

const KEY_BYTES = 32;
const KEY_ID_BYTES = 8;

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
    throw unreadableFile(path, cause);
  }
  const bytes = keyBytes(content);
  if (bytes !== undefined) return encryptionKeyOf(bytes);
  const message = `${path} contains no valid key: it must be 32 bytes in hexadecimal or base64 (generate one with: openssl rand -hex 32)`;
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
