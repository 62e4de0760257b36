/**
 * A three-node cluster with all security features: mutual TLS for clients and peers, users and permissions,
 * JWT and an audit log. Certificates, CAs and keys are files that a test can replace.
 */

import { generateKeyPairSync, type KeyObject } from 'node:crypto';
import { appendFileSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import {
  type CertificateAndKey,
  issueCertificate,
  makeAuthority,
} from '../../src/cli/certificates/authority.ts';
import { connect } from '../../src/client/connect.ts';
import type { ConnectOptions } from '../../src/client/connect_with.ts';
import type { Store } from '../../src/client/types/store_types.ts';
import { enableRootAndApp } from '../support/accounts.ts';
import type { NodeOptions } from '../support/process_cluster.ts';
import { type ServedCluster, servedCluster, temporaryDirectory } from '../support/processes.ts';
import { eventually } from '../support/waiting.ts';

const IDS = [1, 2, 3] as const;
const HOST = '127.0.0.1';
export const PASSWORD = 'correct horse';
const TOKEN_TTL_SECONDS = 5;
/** Generous, because other tests may load the machine. */
const CALL_TIMEOUT_MS = 20_000;

export interface CertificateFiles {
  readonly certFile: string;
  readonly keyFile: string;
}

interface TrioOptions {
  readonly clientCertAuth?: 'optional' | 'yes';
  readonly tokenTtlSeconds?: number;
}

export class SecuredTrio {
  readonly directory = temporaryDirectory();
  readonly endpoints: readonly string[];
  readonly caFile = join(this.directory, 'ca.pem');
  readonly jwtFile = join(this.directory, 'jwt.pem');
  readonly jwtKeyFile = join(this.directory, 'jwt-key.pem');
  readonly #cluster: ServedCluster;
  #authority: CertificateAndKey;

  private constructor(cluster: ServedCluster, authority: CertificateAndKey) {
    this.#cluster = cluster;
    this.endpoints = cluster.endpoints;
    this.#authority = authority;
    this.trust([this.#authority]);
    this.useSigningKey(newSigningKey());
  }

  static async start(options: TrioOptions = {}): Promise<SecuredTrio> {
    const trio = new SecuredTrio(await servedCluster(IDS.length), await newAuthority('first'));
    for (const id of IDS) await trio.issueNode(id);
    await trio.#cluster.startAll(({ id, data }) => trio.#prepareNode(id, data, options));
    const root = await trio.connect('root');
    await enableRootAndApp(root, PASSWORD);
    await root.close();
    return trio;
  }

  auditDirectory(id: number): string {
    return join(this.directory, `audit-${id}`);
  }

  get authority(): CertificateAndKey {
    return this.#authority;
  }

  /** Signs future certificates with another CA, which must already be trusted. */
  useAuthority(authority: CertificateAndKey): void {
    this.#authority = authority;
  }

  /** Makes nodes and clients trust exactly these CAs. */
  trust(authorities: readonly CertificateAndKey[]): void {
    writeFileSync(this.caFile, authorities.map(({ certificatePem }) => certificatePem).join(''));
  }

  async issueNode(id: number): Promise<void> {
    const uris = [`kvorum://main/${id}`];
    await this.#issue(`node-${id}`, {
      commonName: `node-${id}`,
      usage: 'node',
      hosts: [HOST, 'localhost'],
      uris,
    });
  }

  issueClient(user: string): Promise<CertificateFiles> {
    return this.#issue(`client-${user}`, { commonName: user, usage: 'client' });
  }

  /**
   * Signs new tokens with this key. Tokens signed with earlier keys stay valid until `trustOnly` is called.
   */
  useSigningKey(key: SigningKey): void {
    appendFileSync(this.jwtFile, key.publicPem);
    writeFileSync(this.jwtKeyFile, key.privatePem, { mode: 0o600 });
  }

  trustOnly(key: SigningKey): void {
    writeFileSync(this.jwtFile, key.publicPem);
  }

  /**
   * Connects with a client certificate for `user`. Pass the password in `more` once authentication is
   * enabled.
   */
  async connect(user: string, more: Partial<ConnectOptions> = {}): Promise<Store> {
    const { endpoints, caFile } = this;
    const tls = { caFile, ...(await this.issueClient(user)) };
    return eventually('a store', () => connect({ endpoints, tls, timeoutMs: CALL_TIMEOUT_MS, ...more }));
  }

  async stop(): Promise<void> {
    await this.#cluster.stopAll();
  }

  #prepareNode(id: number, data: string, options: TrioOptions): NodeOptions {
    const { clientCertAuth = 'yes', tokenTtlSeconds = TOKEN_TTL_SECONDS } = options;
    const [certFile, keyFile] = [this.#path(`node-${id}`), this.#path(`node-${id}-key`)];
    const files = { certFile, keyFile, trustedCaFile: this.caFile };
    mkdirSync(data, { recursive: true, mode: 0o700 });
    return {
      config: {
        tls: { ...files, clientCertAuth },
        peerTls: files,
        auth: {
          token: `jwt,pub-key=${this.jwtFile},priv-key=${this.jwtKeyFile},sign-method=ES256,ttl=${tokenTtlSeconds}s`,
        },
        audit: { directory: this.auditDirectory(id) },
      },
      args: ['--etcd-listen', 'none'],
    };
  }

  #path(name: string): string {
    return join(this.directory, `${name}.pem`);
  }

  async #issue(
    name: string,
    options: Omit<Parameters<typeof issueCertificate>[1], 'nowMs'>,
  ): Promise<CertificateFiles> {
    const made = await issueCertificate(this.#authority, { ...options, nowMs: Date.now() });
    const [certFile, keyFile] = [this.#path(name), this.#path(`${name}-key`)];
    writeFileSync(certFile, made.certificatePem);
    writeFileSync(keyFile, made.keyPem, { mode: 0o600 });
    return { certFile, keyFile };
  }
}

export const newAuthority = (name: string): Promise<CertificateAndKey> =>
  makeAuthority({ name, nowMs: Date.now() });

export interface SigningKey {
  readonly publicPem: string;
  readonly privatePem: string;
}

export function newSigningKey(): SigningKey {
  const { publicKey, privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
  const pem = (key: KeyObject, type: 'spki' | 'pkcs8'): string => key.export({ type, format: 'pem' });
  return { publicPem: pem(publicKey, 'spki'), privatePem: pem(privateKey, 'pkcs8') };
}

/**
 * Creates the users root and app, and enables authentication. The user app may read and write under `app/`.
 */
