/**
 * The line format and hash chain of the audit log (docs/reference/audit_format.md), and the signatures of
 * its heads.
 *
 *     line := '{"sequence":' N ',' fields ',"hash":"' HASH '"}' LF
 *     HASH := SHA-256(hash of the previous line, as text; the line up to ',"hash":')
 *
 * Invariants:
 * - A line has at most `MAX_LINE_BYTES`, which bounds a reader's memory per line.
 * - The signed text contains the log format and the record's hash and sequence number, so a signature cannot
 *   be reused for anything else.
 */
import {
  createHash,
  createPrivateKey,
  createPublicKey,
  hash,
  type KeyObject,
  sign,
  verify,
} from 'node:crypto';
import { KvError } from '../../foundation/errors.ts';

/** Serves as the previous hash for the very first record. */
export const FIRST_HASH = '0'.repeat(64);
export const MAX_LINE_BYTES = 64 * 1024;

const LINE_SUFFIX_LENGTH = ',"hash":""}'.length + FIRST_HASH.length;
const LINE_PREFIX = /^\{"sequence":(\d{1,15}),/;
const LINE_SUFFIX = /^,"hash":"([0-9a-f]{64})"\}$/;

export interface ChainedRecord {
  readonly sequence: number;
  readonly hash: string;
}

/** Builds a log line and its hash. `fields` is a JSON object without its braces. */
export function chainedLine(
  sequence: number,
  fields: string,
  previousHash: string,
): { readonly line: string; readonly hash: string } {
  // Hashing flattens this string, so the line is cut from it instead of being joined again.
  const hashed = `${previousHash}{"sequence":${sequence},${fields}`;
  const lineHash = hash('sha256', hashed);
  return { line: `${hashed.slice(previousHash.length)},"hash":"${lineHash}"}\n`, hash: lineHash };
}

/**
 * Parses the sequence number and hash from a line without its LF. Returns undefined if the line is not an
 * audit record.
 */
export function parseRecord(line: Buffer): ChainedRecord | undefined {
  const sequence = LINE_PREFIX.exec(line.toString('latin1', 0, 32))?.[1];
  const lineHash = LINE_SUFFIX.exec(
    line.toString('latin1', Math.max(0, line.length - LINE_SUFFIX_LENGTH)),
  )?.[1];
  return sequence === undefined || lineHash === undefined
    ? undefined
    : { sequence: Number(sequence), hash: lineHash };
}

/** Computes the expected hash of a line that follows the record with `previousHash`. */
export function expectedLineHash(previousHash: string, line: Buffer): string {
  return hash('sha256', Buffer.concat([Buffer.from(previousHash), line.subarray(0, -LINE_SUFFIX_LENGTH)]));
}

/** Formats a chain head for display and for `kvorum audit verify --head`. */
export const headText = ({ hash, sequence }: ChainedRecord): string => `${hash}:${sequence}`;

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
  throw new KvError(code, `${source} must contain ${wanted} (EC or Ed25519) in unencrypted PEM`);
}

const keyNameOf = (key: KeyObject): string =>
  createHash('sha256')
    .update(key.export({ type: 'spki', format: 'der' }))
    .digest('hex')
    .slice(0, 16);
