/**
 * Signs and verifies the heads of the audit log's hash chain.
 *
 * Invariant: the signed text contains the log format and the record's hash and sequence number, so a
 * signature cannot be reused for anything else.
 */
import { createHash, createPrivateKey, createPublicKey, type KeyObject, sign, verify } from 'node:crypto';
import { KvError } from '../../foundation/errors.ts';
import { type ChainedRecord, headText } from './chain.ts';

const KEY_TYPES: readonly (string | undefined)[] = ['ec', 'ed25519'];

const signedText = (head: ChainedRecord): Buffer => Buffer.from(`kvorum audit head 1:${headText(head)}`);

/** EC keys need a digest algorithm. Ed25519 hashes internally. */
const digestOf = (key: KeyObject): string | null => (key.asymmetricKeyType === 'ec' ? 'sha256' : null);

export class HeadSigner {
  /** Identifies the key: a prefix of the SHA-256 of the public key (SPKI, DER). */
  readonly keyName: string;
  readonly #key: KeyObject;

  /** @throws KvError CONFIG_INVALID */
  constructor(pem: string | Buffer, source: string) {
    this.#key = keyFrom(() => createPrivateKey(pem), `${source} (audit.signKeyFile)`, 'a private key');
    this.keyName = keyNameOf(createPublicKey(this.#key));
  }

  sign(head: ChainedRecord): string {
    return sign(digestOf(this.#key), signedText(head), this.#key).toString('base64');
  }
}

export class HeadVerifier {
  readonly keyName: string;
  readonly #key: KeyObject;

  /**
   * @param pem A public key or a certificate.
   * @throws KvError INVALID_ARGUMENT
   */
  constructor(pem: string | Buffer, source: string) {
    this.#key = keyFrom(() => createPublicKey(pem), source, 'a public key', 'INVALID_ARGUMENT');
    this.keyName = keyNameOf(this.#key);
  }

  verifySignature(head: ChainedRecord, signature: string): boolean {
    return verify(digestOf(this.#key), signedText(head), this.#key, Buffer.from(signature, 'base64'));
  }
}

function keyFrom(
  read: () => KeyObject,
  source: string,
  wanted: string,
  code: 'CONFIG_INVALID' | 'INVALID_ARGUMENT' = 'CONFIG_INVALID',
): KeyObject {
  let key: KeyObject | undefined;
  try {
    key = read();
  } catch {
    // Drop OpenSSL's error: it is unhelpful and may leak part of the file.
  }
  if (key !== undefined && KEY_TYPES.includes(key.asymmetricKeyType)) return key;
  throw new KvError(code, `${source} does not hold ${wanted} in PEM, EC or Ed25519, without a passphrase`);
}

const keyNameOf = (key: KeyObject): string =>
  createHash('sha256')
    .update(key.export({ type: 'spki', format: 'der' }))
    .digest('hex')
    .slice(0, 16);
