/**
 * Reads certificates and keys from files, and checks that they match before use.
 *
 * PEM files may contain a byte order mark, CRLF line endings and text between blocks. DER certificates are
 * also accepted.
 *
 * Without `crlFile`, the list that `kvorum certs revoke` writes beside `caFile` applies as soon as it exists.
 */
import { constants, createPrivateKey, type KeyObject, X509Certificate } from 'node:crypto';
import { existsSync, readFileSync, statSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { createSecureContext, type SecureContextOptions } from 'node:tls';
import { decodeTextFile } from '../../foundation/encoding/text_file.ts';
import { KvError, messageOf } from '../../foundation/errors.ts';
import { checkPrivateFile } from '../../foundation/process/private_file.ts';
import { type PemBlock, pemBlocks } from '../certificates/pem.ts';
import {
  CRL_FILE_NAME,
  CRL_PEM_LABEL,
  type RevocationList,
  readRevocationList,
} from '../certificates/revocation_list.ts';
import { intermediateAnchors, Revocations } from './trust.ts';

/** Paths of the TLS files. `certFile` and `keyFile` must be both set or both omitted. */
export interface TlsFiles {
  /** The leaf certificate, followed by any intermediate certificates. */
  readonly certFile?: string | undefined;
  readonly keyFile?: string | undefined;
  /** CAs trusted to issue the peer's certificate. Default: the CAs built into Node.js. */
  readonly caFile?: string | undefined;
  /** Certificate revocation lists. */
  readonly crlFile?: string | undefined;
}

export interface TlsMaterial {
  /** The complete options for node:tls. Replacing a context resets any option that is omitted. */
  readonly options: SecureContextOptions;
  /** The first certificate of `certFile`. */
  readonly certificate: X509Certificate | undefined;
  readonly revocations: Revocations;
  /** The file that `revocations` come from. */
  readonly crlFile: string | undefined;
  /** Everything in the files that expires, earliest first. */
  readonly expiries: readonly Expiry[];
}

export interface Expiry {
  readonly what: 'certificate' | 'intermediate certificate' | 'trusted authority' | 'revocation list';
  readonly file: string | undefined;
  readonly subject?: string;
  readonly untilMs: number;
}

/** `kvorum://CLUSTER`. A node, whose certificate may be trusted directly, has its id after that. */
const AUTHORITY_URI = /kvorum:\/\/[^/,]*(?:,|$)/;
const DER_SEQUENCE = 0x30;
const MIN_TLS_VERSION = 'TLSv1.3';
/** Key exchange groups, fastest first. Some systems prefer secp384r1, which doubles the handshake time. */
const KEY_EXCHANGES = 'X25519:P-256:P-384';

/**
 * @param earlier The material in use. A reload may catch files while they are replaced, so it rejects a file
 * that ends within a PEM block, and a revocation list that has disappeared.
 * @throws KvError CONFIG_INVALID, which names the file and what is wrong with it
 */
export function readTlsFiles(files: TlsFiles, earlier?: TlsMaterial): TlsMaterial {
  const { certFile, keyFile, caFile } = files;
  const crlFile = files.crlFile ?? earlier?.crlFile ?? findRevocationList(files);
  const isReload = earlier !== undefined;
  if ((certFile === undefined) !== (keyFile === undefined))
    throw new KvError('CONFIG_INVALID', 'a certificate file and its key file must be set together');
  const cert = certFile === undefined ? undefined : readCertificates(certFile, isReload);
  const [certificate] = cert ?? [];
  const key = keyFile === undefined ? undefined : readPrivateKey(keyFile);
  if (key !== undefined && certificate?.checkPrivateKey(key) === false)
    throw fileError(keyFile!, `does not match the certificate in ${certFile}`);
  const trusted = caFile === undefined ? [] : readCertificates(caFile, isReload);
  const anchors = intermediateAnchors(trusted);
  const lists = crlFile === undefined ? [] : readRevocationLists(crlFile, isReload);
  const needsLists = files.crlFile !== undefined;
  const checksListsItself = needsLists && anchors.length > 0;
  const options: SecureContextOptions = {
    minVersion: MIN_TLS_VERSION,
    ecdhCurve: KEY_EXCHANGES,
    ...(cert && { cert: pemOf(cert) }),
    ...(key && { key: key.export({ type: 'pkcs8', format: 'pem' }) }),
    ...(caFile !== undefined && { ca: [...anchors, ...trusted.map(String)] }),
    ...(needsLists && !checksListsItself && { crl: lists.map(({ pem }) => pem) }),
    // A resumed session has lost the intermediates that the client sent, so they could not be checked.
    ...(checksListsItself && { secureOptions: constants.SSL_OP_NO_TICKET }),
  };
  try {
    createSecureContext(options);
  } catch (cause) {
    const names = [certFile, keyFile, caFile, crlFile].filter((name) => name !== undefined);
    throw new KvError(
      'CONFIG_INVALID',
      `cannot load the TLS files ${names.join(', ')}: ${messageOf(cause)}`,
      { cause },
    );
  }
  const expiries: Expiry[] = [
    ...(cert ?? []).map((one, i) =>
      expiryOf(one, i === 0 ? 'certificate' : 'intermediate certificate', certFile),
    ),
    ...trusted.map((one) => expiryOf(one, 'trusted authority', caFile)),
    ...lists.flatMap(({ untilMs }): Expiry[] =>
      untilMs === undefined ? [] : [{ what: 'revocation list', file: crlFile, untilMs }],
    ),
  ].sort((a, b) => a.untilMs - b.untilMs);
  const revocations = new Revocations(lists, checksListsItself ? trusted : undefined);
  return { options, certificate, revocations, crlFile, expiries };
}

function expiryOf({ subject, validTo }: X509Certificate, what: Expiry['what'], file?: string): Expiry {
  return { what, file, subject, untilMs: Date.parse(validTo) };
}

const defaultCrlFile = ({ caFile }: TlsFiles): string | undefined =>
  caFile === undefined ? undefined : join(dirname(caFile), CRL_FILE_NAME);

/**
 * Refuses a CA of `kvorum certs init` without its list, because a node would accept revoked certificates.
 * @param isFolder By default, such a CA is recognized by its URI, whatever the name of its file.
 * @throws KvError CONFIG_INVALID
 */
export function requireRevocationList(files: TlsFiles, isFolder = false): void {
  const [{ caFile, crlFile }, list] = [files, defaultCrlFile(files)];
  if (caFile === undefined || list === undefined || (crlFile ?? findRevocationList(files)) !== undefined)
    return;
  const isOurs = ({ subjectAltName }: X509Certificate): boolean => AUTHORITY_URI.test(subjectAltName ?? '');
  if (isFolder || readCertificates(caFile, false).some(isOurs))
    throw fileError(
      list,
      `is ${existsSync(list) ? 'no revocation list' : 'missing'}, so revoked certificates would be accepted: copy it from the folder that has ca-key.pem, on Kubernetes into the secret. If nothing was ever revoked, \`kvorum certs revoke\` without a file creates it there`,
    );
}

function findRevocationList(files: TlsFiles): string | undefined {
  const path = defaultCrlFile(files);
  if (path === undefined || !existsSync(path)) return undefined;
  // Another tool may keep revoked certificates under this name.
  const blocks = pemBlocks(decodeTextFile(readTlsFile(path)));
  return blocks.length > 0 && blocks.every(({ label }) => label !== CRL_PEM_LABEL) ? undefined : path;
}

/**
 * Returns a string that changes whenever one of the files does. Follows symlinks, because Kubernetes updates
 * secrets by swapping one.
 */
export function filesVersion(files: TlsFiles): string {
  return [files.certFile, files.keyFile, files.caFile, files.crlFile ?? defaultCrlFile(files)]
    .map((path) => {
      try {
        const stats = path === undefined ? undefined : statSync(path, { throwIfNoEntry: false });
        return stats === undefined ? '-' : `${stats.ino}:${stats.size}:${stats.mtimeMs}`;
      } catch {
        // Reading the file reports the cause.
        return 'unreadable';
      }
    })
    .join();
}

const pemOf = (certificates: readonly X509Certificate[]): string =>
  certificates.map((one) => one.toString()).join('');

function readCertificates(path: string, isReload: boolean): X509Certificate[] {
  const bytes = readTlsFile(path);
  if (bytes[0] === DER_SEQUENCE) return [parseCertificate(path, bytes)];
  const blocks = blocksOf(path, bytes, 'CERTIFICATE', isReload);
  if (blocks.length === 0) throw fileError(path, 'contains no certificate');
  return blocks.map(({ der }) => parseCertificate(path, der));
}

function parseCertificate(path: string, certificate: string | Buffer): X509Certificate {
  try {
    return new X509Certificate(certificate);
  } catch (cause) {
    throw fileError(path, 'contains a malformed certificate', cause);
  }
}

function readPrivateKey(path: string): KeyObject {
  checkPrivateFile(path);
  const text = decodeTextFile(readTlsFile(path));
  if (/ENCRYPTED/.test(text))
    throw fileError(path, 'is encrypted: decrypt it with `openssl pkey -in FILE -out PLAIN`');
  const block = pemBlocks(text).find(({ label }) => label.endsWith('PRIVATE KEY'));
  if (block === undefined) throw fileError(path, 'contains no PEM private key');
  try {
    return createPrivateKey(block.pem);
  } catch {
    // Omit the cause, which may contain key material.
    throw fileError(path, 'contains a malformed private key');
  }
}

function readRevocationLists(path: string, isReload: boolean): (RevocationList & PemBlock)[] {
  const blocks = blocksOf(path, readTlsFile(path), CRL_PEM_LABEL, isReload);
  if (blocks.length === 0) throw fileError(path, 'contains no PEM revocation list');
  try {
    return blocks.map((block) => ({ ...block, ...readRevocationList(block.der) }));
  } catch (cause) {
    throw fileError(path, 'contains a malformed revocation list', cause);
  }
}

function blocksOf(path: string, bytes: Buffer, label: string, mustBeComplete: boolean): PemBlock[] {
  const text = decodeTextFile(bytes);
  const lastBegin = text.lastIndexOf('-----BEGIN ');
  if (mustBeComplete && lastBegin >= 0 && pemBlocks(text.slice(lastBegin)).length === 0)
    throw fileError(path, 'is truncated: its last PEM block has no END line');
  return pemBlocks(text).filter((block) => block.label === label);
}

function readTlsFile(path: string): Buffer {
  try {
    return readFileSync(path);
  } catch (cause) {
    const details = { file: path, reason: 'unreadableFile' };
    throw new KvError('CONFIG_INVALID', `${path} can't be read: ${messageOf(cause)}`, { cause, details });
  }
}

const fileError = (path: string, problem: string, cause?: unknown): KvError =>
  new KvError('CONFIG_INVALID', `${path} ${problem}`, { cause, details: { file: path } });
