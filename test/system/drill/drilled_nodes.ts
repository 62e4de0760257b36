/**
 * The three nodes of a drill. Each is a process with its own directory, fixed ports and a release. They move
 * from plaintext through mixed mode to TLS only.
 */
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import {
  type CertificateAndKey,
  issueCertificate,
  makeAuthority,
} from '../../../src/cli/certificates/authority.ts';
import type { MemberOptions } from '../../support/process_cluster.ts';
import { type ServedCluster, servedCluster } from '../../support/processes.ts';

const HOST = '127.0.0.1';
const START_LIMIT_MS = 60_000;
export const IDS = [1, 2, 3] as const;

/**
 * TLS mode: `off` is plaintext only, `both` accepts either during the migration, and `require` is TLS only.
 */
export type TlsMode = 'off' | 'both' | 'require';

export interface StartOptions extends Pick<MemberOptions, 'main' | 'bootstrap'> {
  readonly security: TlsMode;
}

export interface CertificateFiles {
  readonly certFile: string;
  readonly keyFile: string;
}

export class DrilledNodes {
  readonly cluster: ServedCluster;
  readonly directory: string;
  readonly endpoints: readonly string[];
  readonly caFile: string;
  readonly #authority: CertificateAndKey;

  private constructor(cluster: ServedCluster, authority: CertificateAndKey) {
    this.#authority = authority;
    this.cluster = cluster;
    this.directory = cluster.directory;
    this.endpoints = cluster.endpoints;
    this.caFile = join(this.directory, 'ca.pem');
    writeFileSync(this.caFile, this.#authority.certificatePem);
  }

  static async create(): Promise<DrilledNodes> {
    const authority = await makeAuthority({ name: 'drill', nowMs: Date.now() });
    return new DrilledNodes(await servedCluster(IDS.length, START_LIMIT_MS), authority);
  }

  dataOf(place: number): string {
    return this.cluster.member(place).data;
  }

  auditOf(place: number): string {
    return join(this.directory, `audit-${place}`);
  }

  /** Starts the node in one of the three slots and waits until it listens. */
  async start(place: number, { security, ...options }: StartOptions): Promise<void> {
    mkdirSync(this.dataOf(place), { recursive: true, mode: 0o700 });
    await this.cluster.start(place, { ...options, config: await this.#config(place, security) });
  }

  /** Simulates the loss of a machine and its disk. */
  async destroyNode(place: number): Promise<void> {
    await this.cluster.stop(place, 'SIGKILL');
    for (const path of [this.dataOf(place), this.auditOf(place)])
      rmSync(path, { recursive: true, force: true });
  }

  /** Issues a client certificate for a user. */
  clientFiles(user: string): Promise<CertificateFiles> {
    return this.#issue(`client-${user}`, { commonName: user, usage: 'client' });
  }

  /** Returns the CLI flags for connecting to the nodes as `user`. */
  async flagsOf(user: string): Promise<string[]> {
    const { certFile, keyFile } = await this.clientFiles(user);
    const endpoints = ['--endpoints', this.endpoints.join()];
    return [...endpoints, '--cacert', this.caFile, '--cert', certFile, '--key', keyFile];
  }

  /** Returns the flags with which a new node joins through the node in slot `through`. */
  async joinArgs(through: number): Promise<string[]> {
    const { certFile, keyFile } = await this.clientFiles('root');
    return [
      ...['--join', this.endpoints[through - 1]!],
      ...['--cacert', this.caFile, '--cert', certFile, '--key', keyFile],
    ];
  }

  async #config(place: number, security: TlsMode): Promise<Record<string, unknown>> {
    if (security === 'off') return {};
    // A replacement node gets a new id, so the certificate names only the host.
    const { certFile, keyFile } = await this.#issue(`node-${place}`, {
      commonName: `node-${place}`,
      usage: 'node',
      hosts: [HOST, 'localhost'],
    });
    const files = { certFile, keyFile, trustedCaFile: this.caFile, mode: security };
    return { tls: files, peerTls: files, audit: { directory: this.auditOf(place) } };
  }

  async #issue(
    name: string,
    options: Omit<Parameters<typeof issueCertificate>[1], 'nowMs'>,
  ): Promise<CertificateFiles> {
    const made = await issueCertificate(this.#authority, { ...options, nowMs: Date.now() });
    const [certFile, keyFile] = [
      join(this.directory, `${name}.pem`),
      join(this.directory, `${name}-key.pem`),
    ];
    writeFileSync(certFile, made.certificatePem);
    writeFileSync(keyFile, made.keyPem, { mode: 0o600 });
    return { certFile, keyFile };
  }
}
