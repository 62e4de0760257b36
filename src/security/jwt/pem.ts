/**
 * Parses PEM key files saved on any platform, and checks that each key suits the signing algorithm. Errors
 * name the file but never reveal its contents.
 */
import { createPrivateKey, createPublicKey, type KeyObject } from 'node:crypto';
import { isHmacMethod } from '../../foundation/settings/token_setting.ts';
import { decodeTextFile } from '../../foundation/text_file.ts';
import { type PemBlock, pemBlocks } from '../certificates/pem.ts';
import { configError } from './key_files.ts';

const MAX_KEYS = 16;
const MIN_RSA_BITS = 2_048;
const CURVES: Readonly<Record<string, string>> = {
  ES256: 'prime256v1',
  ES384: 'secp384r1',
  ES512: 'secp521r1',
};

/**
 * Parses all public keys in a file, including those in certificates.
 * @throws KvError CONFIG_INVALID
 */
export function parsePublicKeys(path: string, bytes: Buffer, method: string): KeyObject[] {
  const blocks = blocksOf(bytes);
  if (blocks.some(({ label }) => label.endsWith('PRIVATE KEY')))
    throw configError(`${path} holds a private key, where only public ones belong`);
  const keys = blocks.map(({ pem }) => parseKey(path, () => createPublicKey(pem)));
  if (keys.length === 0 || keys.length > MAX_KEYS)
    throw configError(`${path} holds ${keys.length} public keys in PEM, allowed: 1 to ${MAX_KEYS}`);
  for (const key of keys) checkKeyType(path, key, method);
  return keys;
}

/** @throws KvError CONFIG_INVALID */
export function parsePrivateKey(path: string, bytes: Buffer, method: string): KeyObject {
  // Skip other blocks: some tools write EC PARAMETERS before the key.
  const [block, ...more] = blocksOf(bytes).filter(({ label }) => label.endsWith('PRIVATE KEY'));
  if (block === undefined || more.length > 0) throw configError(`${path} must hold one private key in PEM`);
  const key = parseKey(path, () => createPrivateKey(block.pem));
  checkKeyType(path, key, method);
  return key;
}

/**
 * Returns the HMAC secret. As in etcd, it is the entire content of the file.
 * @throws KvError CONFIG_INVALID
 */
export function parseHmacSecret(path: string, bytes: Buffer, method: string): Uint8Array {
  const minBytes = Number(method.slice(2)) / 8;
  if (bytes.length < minBytes)
    throw configError(`${path} is too short for ${method}, which needs ${minBytes} bytes`);
  if (blocksOf(bytes).some(({ label }) => !label.endsWith('PRIVATE KEY')))
    throw configError(`${path} holds a public key: no secret for ${method}`);
  return new Uint8Array(bytes);
}

const blocksOf = (bytes: Buffer): PemBlock[] => pemBlocks(decodeTextFile(bytes));

function parseKey(path: string, parse: () => KeyObject): KeyObject {
  try {
    return parse();
  } catch {
    // Discard the OpenSSL error: it is unhelpful and might leak part of the key.
    throw configError(`${path} holds a key that cannot be read: it is damaged, or has a passphrase`);
  }
}

function checkKeyType(path: string, key: KeyObject, method: string): void {
  const { asymmetricKeyType: type, asymmetricKeyDetails: details } = key;
  const { modulusLength = 0, namedCurve } = details ?? {};
  const expected = method === 'EdDSA' ? 'ed25519' : (CURVES[method] ?? 'rsa');
  const actual = type === 'ec' ? namedCurve : type;
  if (isHmacMethod(method) || actual !== expected)
    throw configError(
      `${path} holds a key of the kind ${actual}, which does not fit ${method} (${expected})`,
    );
  if (type === 'rsa' && modulusLength < MIN_RSA_BITS)
    throw configError(`${path} holds an RSA key of ${modulusLength} bits, allowed: at least ${MIN_RSA_BITS}`);
}
