/**
 * Reads certificates and keys from files, and checks that they match before use.
 *
 * PEM files may contain a byte order mark, CRLF line endings and text between blocks. DER certificates are
 * also accepted.
 */
import { createPrivateKey, type KeyObject, X509Certificate } from 'node:crypto';
import { readFileSync, statSync } from 'node:fs';
import { createSecureContext, type SecureContextOptions } from 'node:tls';
import { pemBlocks } from '../certificates/pem.ts';
import { KvError, messageOf } from '../errors.ts';
import { checkPrivateFile } from '../foundation/private_file.ts';
import { decodeTextFile } from '../foundation/text_file.ts';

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
}

const DER_SEQUENCE = 0x30;
export const MIN_TLS_VERSION = 'TLSv1.3';
/** Key exchange groups, fastest first. Some systems prefer secp384r1, which doubles the handshake time. */
const KEY_EXCHANGES = 'X25519:P-256:P-384';

/** @throws KvError CONFIG_INVALID, which names the file and what is wrong with it */
export function readTlsFiles({ certFile, keyFile, caFile, crlFile }: TlsFiles): TlsMaterial {
  if ((certFile === undefined) !== (keyFile === undefined))
    throw new KvError('CONFIG_INVALID', 'a certificate and its key go together: one of the files is not set');
  const cert = certFile === undefined ? undefined : readCertificates(certFile);
  const [certificate] = cert ?? [];
  const key = keyFile === undefined ? undefined : readPrivateKey(keyFile);
  if (key !== undefined && certificate?.checkPrivateKey(key) === false)
    throw fileError(keyFile!, `is not the key of the certificate in ${certFile}`);
  const options: SecureContextOptions = {
    minVersion: MIN_TLS_VERSION,
    ecdhCurve: KEY_EXCHANGES,
    ...(cert && { cert: pemOf(cert) }),
    ...(key && { key: key.export({ type: 'pkcs8', format: 'pem' }) }),
    ...(caFile !== undefined && { ca: readCertificates(caFile).map((one) => one.toString()) }),
    ...(crlFile !== undefined && { crl: readRevocationLists(crlFile) }),
  };
  try {
    createSecureContext(options);
  } catch (cause) {
    const names = [certFile, keyFile, caFile, crlFile].filter((name) => name !== undefined);
    throw new KvError('CONFIG_INVALID', `TLS refuses ${names.join(', ')}: ${messageOf(cause)}`, { cause });
  }
  return { options, certificate };
}

/**
 * Returns a string that changes whenever one of the files does. Follows symlinks, because Kubernetes updates
 * secrets by swapping one.
 */
export function filesVersion(files: TlsFiles): string {
  const paths = [files.certFile, files.keyFile, files.caFile, files.crlFile];
  return paths
    .map((path) => {
      const stats = path === undefined ? undefined : statSync(path, { throwIfNoEntry: false });
      return stats === undefined ? '-' : `${stats.ino}:${stats.size}:${stats.mtimeMs}`;
    })
    .join();
}

const pemOf = (certificates: readonly X509Certificate[]): string =>
  certificates.map((one) => one.toString()).join('');

function readCertificates(path: string): X509Certificate[] {
  const bytes = readTlsFile(path);
  if (bytes[0] === DER_SEQUENCE) return [parseCertificate(path, bytes)];
  const blocks = pemBlocks(decodeTextFile(bytes)).filter(({ label }) => label === 'CERTIFICATE');
  if (blocks.length === 0) throw fileError(path, 'holds no certificate');
  return blocks.map(({ der }) => parseCertificate(path, der));
}

function parseCertificate(path: string, certificate: string | Buffer): X509Certificate {
  try {
    return new X509Certificate(certificate);
  } catch (cause) {
    throw fileError(path, 'holds a certificate that is damaged', cause);
  }
}

function readPrivateKey(path: string): KeyObject {
  checkPrivateFile(path);
  const text = decodeTextFile(readTlsFile(path));
  if (/ENCRYPTED/.test(text))
    throw fileError(
      path,
      'is encrypted: `openssl pkey -in FILE -out PLAIN` writes a key that a server can read',
    );
  const block = pemBlocks(text).find(({ label }) => label.endsWith('PRIVATE KEY'));
  if (block === undefined) throw fileError(path, 'holds no private key in PEM');
  try {
    return createPrivateKey(block.pem);
  } catch {
    // Omit the cause, which may contain key material.
    throw fileError(path, 'holds a private key that is damaged');
  }
}

function readRevocationLists(path: string): string[] {
  const blocks = pemBlocks(decodeTextFile(readTlsFile(path))).filter(({ label }) => label === 'X509 CRL');
  if (blocks.length === 0) throw fileError(path, 'holds no revocation list in PEM');
  return blocks.map(({ pem }) => pem);
}

function readTlsFile(path: string): Buffer {
  try {
    return readFileSync(path);
  } catch (cause) {
    throw fileError(path, `can't be read: ${messageOf(cause)}`, cause);
  }
}

const fileError = (path: string, problem: string, cause?: unknown): KvError =>
  new KvError('CONFIG_INVALID', `${path} ${problem}`, { cause, details: { file: path } });
