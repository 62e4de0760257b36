/**
 * Parses PEM key files saved on any platform, and checks that each key suits the signing algorithm. Errors
 * name the file but never reveal its contents.
 */
import { createPrivateKey, createPublicKey, type KeyObject } from 'node:crypto';
import { type PemBlock, pemBlocks } from '../../certificates/pem.ts';
import { savedText } from '../../foundation/text_file.ts';
import { isSecretMethod } from '../../settings/token_words.ts';
import { invalid } from './key_files.ts';

const MAX_KEYS = 16;
const LEAST_RSA_BITS = 2_048;
const CURVES: Readonly<Record<string, string>> = {
  ES256: 'prime256v1',
  ES384: 'secp384r1',
  ES512: 'secp521r1',
};

/**
 * Parses all public keys in a file, including those in certificates.
 * @throws KvError CONFIG_INVALID
 */
export function publicKeysIn(path: string, bytes: Buffer, method: string): KeyObject[] {
  const blocks = blocksOf(bytes);
  if (blocks.some(({ label }) => label.endsWith('PRIVATE KEY')))
    throw invalid(`${path} holds a private key, where only public ones belong`);
  const keys = blocks.map(({ pem }) => parsed(path, () => createPublicKey(pem)));
  if (keys.length === 0 || keys.length > MAX_KEYS)
    throw invalid(`${path} holds ${keys.length} public keys in PEM, allowed: 1 to ${MAX_KEYS}`);
  for (const key of keys) checkFits(path, key, method);
  return keys;
}

/** @throws KvError CONFIG_INVALID */
export function privateKeyIn(path: string, bytes: Buffer, method: string): KeyObject {
  // Skip other blocks: some tools write EC PARAMETERS before the key.
  const [block, ...more] = blocksOf(bytes).filter(({ label }) => label.endsWith('PRIVATE KEY'));
  if (block === undefined || more.length > 0) throw invalid(`${path} must hold one private key in PEM`);
  const key = parsed(path, () => createPrivateKey(block.pem));
  checkFits(path, key, method);
  return key;
}

/**
 * Returns the HMAC secret. As in etcd, it is the entire content of the file.
 * @throws KvError CONFIG_INVALID
 */
export function secretIn(path: string, bytes: Buffer, method: string): Uint8Array {
  const least = Number(method.slice(2)) / 8;
  if (bytes.length < least) throw invalid(`${path} is too short for ${method}, which needs ${least} bytes`);
  if (blocksOf(bytes).some(({ label }) => !label.endsWith('PRIVATE KEY')))
    throw invalid(`${path} holds a public key: no secret for ${method}`);
  return new Uint8Array(bytes);
}

const blocksOf = (bytes: Buffer): PemBlock[] => pemBlocks(savedText(bytes).replaceAll('\r', ''));

function parsed(path: string, parse: () => KeyObject): KeyObject {
  try {
    return parse();
  } catch {
    // Discard the OpenSSL error: it is unhelpful and might leak part of the key.
    throw invalid(`${path} holds a key that cannot be read: it is damaged, or has a passphrase`);
  }
}

function checkFits(path: string, key: KeyObject, method: string): void {
  const { asymmetricKeyType: type, asymmetricKeyDetails: details } = key;
  const { modulusLength = 0, namedCurve } = details ?? {};
  const wanted = method === 'EdDSA' ? 'ed25519' : (CURVES[method] ?? 'rsa');
  const given = type === 'ec' ? namedCurve : type;
  if (isSecretMethod(method) || given !== wanted)
    throw invalid(`${path} holds a key of the kind ${given}, which does not fit ${method} (${wanted})`);
  if (type === 'rsa' && modulusLength < LEAST_RSA_BITS)
    throw invalid(`${path} holds an RSA key of ${modulusLength} bits, allowed: at least ${LEAST_RSA_BITS}`);
}
