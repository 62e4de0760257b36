/**
 * Manages the folder of a small CA: the authority, its revocation list, the certificates that it has issued,
 * and the keys that sign tokens and audit logs.
 *
 * Invariants:
 * - `initFolder` never overwrites a file.
 * - Commands import this module lazily, because it loads the X.509 library and its global polyfill.
 */
import { generateKeyPairSync, X509Certificate } from 'node:crypto';
import { existsSync, readdirSync, statSync } from 'node:fs';
import { hostname } from 'node:os';
import { basename, dirname, join } from 'node:path';
import { KvError, messageOf } from '../../foundation/errors.ts';
import { isNatsName } from '../../foundation/streams/address.ts';
import { namesOf } from '../../security/certificates/names.ts';
import { pemBlocks } from '../../security/certificates/pem.ts';
import {
  CRL_FILE_NAME,
  CRL_PEM_LABEL,
  readRevocationList,
} from '../../security/certificates/revocation_list.ts';
import { COMMAND_NAME } from '../command_name.ts';
import { note } from '../terminal/output.ts';
import {
  type CertificateAndKey,
  type CertificateOptions,
  issueCertificate,
  makeAuthority,
} from './authority.ts';
import {
  certificateIn,
  ignoreKeys,
  isForHost,
  kvorumNameOf,
  makeFolder,
  type NewFile,
  readBytes,
  readCertificate,
  SCHEME,
  writeFiles,
} from './certificate_files.ts';
import { authorityFiles, type FilePair, holderFiles, SHARED_NODE, signingFiles } from './folder_layout.ts';
import { issueRevocationList } from './revocation.ts';
import { hostName, isHost } from './valid_names.ts';

const LOCAL_HOSTS = ['localhost', '127.0.0.1', '::1'];

export interface IssuedFiles {
  readonly certificate: string;
  readonly key: string;
  readonly until: string;
}

interface FolderRequest {
  readonly cluster?: string | undefined;
  /** The hosts of all nodes, beside those of this machine. */
  readonly hosts?: readonly string[] | undefined;
  /** How long a new authority is valid. */
  readonly days?: number | undefined;
}

interface InitializedFolder {
  readonly authority: IssuedFiles;
  /** The files that were missing, with their purposes. */
  readonly made: readonly (readonly [files: string[], purpose: string])[];
}

/**
 * Makes whatever a secure cluster needs and the folder lacks.
 * @throws KvError if the request contradicts a file that exists
 */
export async function initFolder(directory: string, request: FolderRequest): Promise<InitializedFolder> {
  const { cluster, days } = request;
  const hosts = [...(request.hosts ?? []), ...localHosts()];
  const [ca, node] = [authorityFiles(directory), holderFiles(directory, 'node', SHARED_NODE)];
  // Reject a bad host before anything is written.
  for (const host of hosts) hostName(host);
  if (exists(ca) && (!existsSync(ca.certFile) || days !== undefined)) throw authorityExistsError(ca);
  if (exists(ca) && cluster !== undefined && cluster !== (kvorumNameOf(ca.certFile)?.cluster ?? 'main'))
    throw authorityExistsError(ca);
  const newHost = exists(node) ? request.hosts?.find((host) => !isForHost(node.certFile, host)) : undefined;
  if (newHost !== undefined)
    throw new KvError(
      'INVALID_ARGUMENT',
      `${node.certFile} already exists but does not cover ${newHost}: replace it with \`${COMMAND_NAME} certs node --dir ${directory} --name ${SHARED_NODE} --host LIST\``,
    );
  const isNew = !exists(ca);
  const made: [string[], string][] = [];
  const make = async (files: string[], purpose: string, write: () => unknown): Promise<void> => {
    if (files.some((file) => existsSync(file))) return;
    await write();
    made.push([files, purpose]);
  };
  await make(Object.values(ca), 'certificate authority (CA)', () =>
    makeAuthorityFiles(directory, cluster ?? 'main', days),
  );
  await make([join(directory, CRL_FILE_NAME)], 'empty revocation list', () => revoke(directory, [], isNew));
  await make(Object.values(node), `all nodes at ${[...new Set(hosts)].join(', ')}`, () =>
    issueForNode(directory, { hosts, name: SHARED_NODE }),
  );
  await make(Object.values(holderFiles(directory, 'client', 'root')), 'the user root', () =>
    issueForClient(directory, 'root', undefined),
  );
  for (const [use, purpose] of [
    ['token', 'signs tokens'],
    ['audit', 'signs audit logs'],
  ] as const) {
    const files = signingFiles(directory, use);
    await make(Object.values(files), purpose, () => makeSigningKey(files));
  }
  return { authority: describe(ca), made };
}

const exists = ({ certFile, keyFile }: FilePair): boolean => existsSync(certFile) || existsSync(keyFile);

const localHosts = (): string[] => [...LOCAL_HOSTS, ...[hostname()].filter(isHost)];

const authorityExistsError = ({ certFile, keyFile }: FilePair): KvError =>
  new KvError(
    'INVALID_ARGUMENT',
    `${existsSync(certFile) ? certFile : keyFile} already exists, and a CA is never overwritten; use --dir FOLDER to create another`,
  );

function makeSigningKey(files: FilePair): void {
  const { publicKey, privateKey } = generateKeyPairSync('ec', {
    namedCurve: 'P-256',
    publicKeyEncoding: { type: 'spki', format: 'pem' },
    privateKeyEncoding: { type: 'pkcs8', format: 'pem' },
  });
  save(files, { certificatePem: publicKey, keyPem: privateKey }, false);
}

async function makeAuthorityFiles(
  directory: string,
  cluster: string,
  days: number | undefined,
): Promise<void> {
  const nowMs = Date.now();
  const issued = await makeAuthority({
    // The date distinguishes this CA from a later replacement.
    name: `${checkCluster(cluster).slice(0, 40)} authority ${new Date(nowMs).toISOString().slice(0, 10)}`,
    uris: [SCHEME + cluster],
    days,
    nowMs,
  });
  makeFolder(directory);
  save(authorityFiles(directory), issued, false);
}

interface NodeRequest {
  readonly id?: number | undefined;
  readonly hosts?: readonly string[] | undefined;
  /** The name used for the files. Defaults to the id, then to the first host. */
  readonly name?: string | undefined;
  /** Overrides the cluster name in the CA certificate. */
  readonly cluster?: string | undefined;
  readonly days?: number | undefined;
}

export async function issueForNode(
  directory: string,
  request: NodeRequest,
): Promise<IssuedFiles & { readonly names: readonly string[] }> {
  const authority = readAuthority(directory);
  const cluster = checkCluster(
    request.cluster ?? kvorumNameOf(authorityFiles(directory).certFile)?.cluster ?? 'main',
  );
  const { id, days, hosts = localHosts() } = request;
  const uri = id === undefined ? SCHEME + cluster : `${SCHEME}${cluster}/${id}`;
  const name = request.name ?? id?.toString() ?? hosts[0] ?? '';
  const unique = [...new Set(hosts)];
  const commonName = `node-${name}`.slice(0, 64);
  const issued = await issue(authority, holderFiles(directory, 'node', name), {
    commonName,
    usage: 'node',
    hosts: unique,
    uris: [uri],
    days,
  });
  return { ...issued, names: [...unique, uri] };
}

/** @param name The user name, which must be a valid common name. */
export async function issueForClient(
  directory: string,
  name: string,
  days: number | undefined,
): Promise<IssuedFiles> {
  const authority = readAuthority(directory);
  return await issue(authority, holderFiles(directory, 'client', name), {
    commonName: name,
    usage: 'client',
    days,
  });
}

interface Revoked {
  readonly list: string;
  /** All entries of the list. */
  readonly count: number;
  readonly certificates: readonly {
    readonly name: string;
    readonly serial: string;
    readonly isNew: boolean;
  }[];
}

/** Adds certificates to the revocation list. With no files, reissues the list with its existing entries. */
export async function revoke(
  directory: string,
  files: readonly string[],
  isNewAuthority = false,
): Promise<Revoked> {
  const authority = readAuthority(directory);
  const list = join(directory, CRL_FILE_NAME);
  const earlier = existsSync(list) ? readBytes(list).toString() : undefined;
  const pems = files.map(readCertificate);
  const text = await issueRevocationList(authority, pems, { nowMs: Date.now(), earlier });
  const before = earlier === undefined ? [] : serialsOf(earlier);
  writeFiles([{ path: list, text }], true);
  if (earlier === undefined && !isNewAuthority)
    note(
      `kvorum: ${list} was missing and has been recreated: previously revoked certificates are valid again`,
    );
  const serials = serialsOf(text);
  for (const file of files)
    for (const serial of replacedSerials(directory, basename(file)))
      if (!serials.includes(serial))
        note(`an earlier certificate is not revoked: ${join(directory, basename(file))}.${serial}`);
  const certificates = pems.map((pem) => {
    const { raw, serialNumber: serial } = new X509Certificate(pem);
    return { name: namesOf(raw).commonName ?? '', serial, isNew: !before.includes(serial) };
  });
  return { list, count: serials.length, certificates };
}

const serialsOf = (list: string): readonly string[] =>
  readRevocationList(pemBlocks(list).find(({ label }) => label === CRL_PEM_LABEL)!.der).serials;

function readAuthority(directory: string): CertificateAndKey {
  const files = authorityFiles(directory);
  if (!exists(files))
    throw new KvError(
      'NOT_FOUND',
      `no CA found in ${directory}: create one with \`${COMMAND_NAME} certs init\`, or pass its directory with --dir`,
    );
  return { certificatePem: readCertificate(files.certFile), keyPem: readBytes(files.keyFile).toString() };
}

function checkCluster(cluster: string): string {
  if (isNatsName(cluster)) return cluster;
  throw new KvError(
    'INVALID_ARGUMENT',
    `the cluster is ${JSON.stringify(cluster)}, allowed: up to 64 of A-Z a-z 0-9 _ -`,
  );
}

async function issue(
  authority: CertificateAndKey,
  files: FilePair,
  options: Omit<CertificateOptions, 'nowMs'>,
): Promise<IssuedFiles> {
  const issued = await issueCertificate(authority, { ...options, nowMs: Date.now() });
  const kept = copyOf(files.certFile);
  save(files, issued, true, kept);
  for (const { path } of kept) note(`the earlier certificate stays valid unless it is revoked: ${path}`);
  return describe(files);
}

/** Returns a copy of a certificate under the name FILE.SERIAL, because revoking needs the file. */
function copyOf(certFile: string): NewFile[] {
  if (statSync(certFile, { throwIfNoEntry: false })?.isFile() !== true) return [];
  try {
    const earlier = certificateIn(certFile);
    return [{ path: `${certFile}.${earlier.serialNumber}`, text: earlier.toString() }];
  } catch (error) {
    // Issuing again is the remedy for a damaged file.
    note(`cannot keep a copy of the earlier certificate: ${messageOf(error)}`);
    return [];
  }
}

/** Returns the serial numbers of the copies that `issue` has kept of a file. */
function replacedSerials(directory: string, fileName: string): string[] {
  const start = `${fileName}.`;
  return readdirSync(directory)
    .filter((name) => name.startsWith(start) && /^[0-9A-F]+$/.test(name.slice(start.length)))
    .map((name) => name.slice(start.length));
}

function save(
  { certFile, keyFile }: FilePair,
  issued: CertificateAndKey,
  mayReplace: boolean,
  copies: readonly NewFile[] = [],
): void {
  ignoreKeys(dirname(keyFile));
  writeFiles(
    [
      { path: keyFile, text: issued.keyPem, secret: true },
      ...copies,
      { path: certFile, text: issued.certificatePem },
    ],
    mayReplace,
  );
}

const describe = ({ certFile, keyFile }: FilePair): IssuedFiles => ({
  certificate: certFile,
  key: keyFile,
  until: new Date(certificateIn(certFile).validTo).toISOString(),
});
