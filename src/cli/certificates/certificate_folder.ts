/**
 * Manages the directory of a development CA: `ca.pem`, `ca-key.pem`, `revoked.pem`, and a pair of files for
 * each certificate.
 *
 * Invariants:
 * - An existing CA is never overwritten.
 * - A user-supplied name cannot escape the directory.
 * - Two names never map to the same file, even on a case-insensitive file system.
 */
import { createHash, X509Certificate } from 'node:crypto';
import { existsSync } from 'node:fs';
import { hostname } from 'node:os';
import { join } from 'node:path';
import {
  type CertificateAndKey,
  type CertificateOptions,
  issueCertificate,
  makeAuthority,
} from '../../certificates/authority.ts';
import { isHost, namesOf } from '../../certificates/names.ts';
import { pemBlocks } from '../../certificates/pem.ts';
import { issueRevocationList, readRevocationList } from '../../certificates/revocation_list.ts';
import { KvError } from '../../errors.ts';
import { isNatsName } from '../../foundation/address.ts';
import { COMMAND_NAME } from '../command_name.ts';
import { makeFolder, readBytes, readCertificate, writeFiles } from './certificate_files.ts';

/** Node certificates carry the URI `kvorum://CLUSTER/ID`. The CA certificate carries `kvorum://CLUSTER`. */
const SCHEME = 'kvorum://';
const LOCAL_HOSTS = ['localhost', '127.0.0.1', '::1'];
const MAX_PLAIN_NAME_LENGTH = 64;

export interface IssuedFiles {
  readonly certificate: string;
  readonly key: string;
  readonly until: string;
}

/** @throws KvError if the CA certificate or key already exists */
export function initAuthority(directory: string, cluster: string, days: number | undefined): IssuedFiles {
  const [certificate, key] = authorityPaths(directory);
  for (const path of [certificate, key])
    if (existsSync(path))
      throw new KvError(
        'INVALID_ARGUMENT',
        `${path} is there already, and an authority is never overwritten. For another one: --dir FOLDER`,
      );
  const nowMs = Date.now();
  const issued = makeAuthority({
    // The date distinguishes this CA from a later replacement.
    name: `${checkCluster(cluster).slice(0, 40)} authority ${new Date(nowMs).toISOString().slice(0, 10)}`,
    uris: [SCHEME + cluster],
    days,
    nowMs,
  });
  makeFolder(directory);
  return save(certificate, key, issued, false);
}

export interface NodeRequest {
  readonly id: number | undefined;
  readonly hosts: readonly string[] | undefined;
  /** The name used for the files. Defaults to the id, then to the first host. */
  readonly name: string | undefined;
  /** Overrides the cluster name in the CA certificate. */
  readonly cluster: string | undefined;
  readonly days: number | undefined;
}

export function issueForNode(
  directory: string,
  request: NodeRequest,
): IssuedFiles & { readonly names: readonly string[] } {
  const authority = readAuthority(directory);
  const cluster = checkCluster(request.cluster ?? clusterOf(authority) ?? 'main');
  const { id, days, hosts = [...LOCAL_HOSTS, ...[hostname()].filter(isHost)] } = request;
  const uri = id === undefined ? SCHEME + cluster : `${SCHEME}${cluster}/${id}`;
  const name = request.name ?? id?.toString() ?? hosts[0] ?? '';
  const unique = [...new Set(hosts)];
  const commonName = `node-${name}`.slice(0, 64);
  const issued = issue(directory, authority, `node-${fileNameOf(name)}`, {
    commonName,
    usage: 'node',
    hosts: unique,
    uris: [uri],
    days,
  });
  return { ...issued, names: [...unique, uri] };
}

/** @param name The user name, which must be a valid common name. */
export function issueForClient(directory: string, name: string, days: number | undefined): IssuedFiles {
  const authority = readAuthority(directory);
  return issue(directory, authority, `client-${fileNameOf(name)}`, {
    commonName: name,
    usage: 'client',
    days,
  });
}

/** Adds certificates to the revocation list. With no files, reissues the list with its existing entries. */
export function revoke(
  directory: string,
  files: readonly string[],
): { readonly list: string; readonly count: number } {
  const authority = readAuthority(directory);
  const list = join(directory, 'revoked.pem');
  const earlier = existsSync(list) ? readBytes(list).toString() : undefined;
  const text = issueRevocationList(authority, files.map(readCertificate), { nowMs: Date.now(), earlier });
  writeFiles([{ path: list, text }], true);
  return { list, count: readRevocationList(pemBlocks(text)[0]!.der).serials.length };
}

const authorityPaths = (directory: string): [string, string] => [
  join(directory, 'ca.pem'),
  join(directory, 'ca-key.pem'),
];

function readAuthority(directory: string): CertificateAndKey {
  const [certificate, key] = authorityPaths(directory);
  if (!existsSync(certificate) && !existsSync(key))
    throw new KvError(
      'NOT_FOUND',
      `there is no authority in ${directory}: make one with \`${COMMAND_NAME} certs init\`, or name its folder with --dir`,
    );
  return { certificatePem: readCertificate(certificate), keyPem: readBytes(key).toString() };
}

function clusterOf({ certificatePem }: CertificateAndKey): string | undefined {
  const { uris } = namesOf(new X509Certificate(certificatePem).raw);
  return uris.find((uri) => uri.startsWith(SCHEME))?.slice(SCHEME.length);
}

function checkCluster(cluster: string): string {
  if (isNatsName(cluster)) return cluster;
  throw new KvError(
    'INVALID_ARGUMENT',
    `the cluster is ${JSON.stringify(cluster)}, allowed: up to 64 of A-Z a-z 0-9 _ -`,
  );
}

function issue(
  directory: string,
  authority: CertificateAndKey,
  fileName: string,
  options: Omit<CertificateOptions, 'nowMs'>,
): IssuedFiles {
  const issued = issueCertificate(authority, { ...options, nowMs: Date.now() });
  return save(join(directory, `${fileName}.pem`), join(directory, `${fileName}-key.pem`), issued, true);
}

function save(certificate: string, key: string, issued: CertificateAndKey, mayReplace: boolean): IssuedFiles {
  writeFiles(
    [
      { path: key, text: issued.keyPem, secret: true },
      { path: certificate, text: issued.certificatePem },
    ],
    mayReplace,
  );
  return {
    certificate,
    key,
    until: new Date(new X509Certificate(issued.certificatePem).validTo).toISOString(),
  };
}

/**
 * Returns a simple lowercase name unchanged, and appends a hash to any other. A name ending in `-key` also
 * gets a hash, because it could collide with another name's key file.
 */
function fileNameOf(name: string): string {
  const plain = name.replaceAll(/[^A-Za-z0-9._@-]/g, '_').slice(0, MAX_PLAIN_NAME_LENGTH);
  if (plain === name && plain === plain.toLowerCase() && !/^$|-key$/.test(plain)) return plain;
  return `${plain}-${createHash('sha256').update(name).digest('hex').slice(0, 12)}`;
}
