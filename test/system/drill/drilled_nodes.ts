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
} from '../../../src/security/certificates/authority.ts';
import { freePorts } from '../../support/free_ports.ts';
import { Command, temporaryDirectory } from '../../support/processes.ts';

const HOST = '127.0.0.1';
const START_LIMIT_MS = 60_000;
export const IDS = [1, 2, 3] as const;

/**
 * TLS mode: `off` is plaintext only, `both` accepts either during the migration, and `require` is TLS only.
 */
export type TlsMode = 'off' | 'both' | 'require';

export interface StartOptions {
  readonly security: TlsMode;
  /** Path to the CLI entry point of another release. */
  readonly main?: string | undefined;
  /**
   * Replaces the initial member list: `--join HOST:PORT`, or empty for a data directory that is already
   * initialized.
   */
  readonly args?: readonly string[];
}

export interface CertificateFiles {
  readonly certFile: string;
  readonly keyFile: string;
}

export class DrilledNodes {
  readonly directory = temporaryDirectory();
  readonly endpoints: readonly string[];
  readonly caFile = join(this.directory, 'ca.pem');
  readonly #ports: readonly number[];
  readonly #authority: CertificateAndKey = makeAuthority({ name: 'drill', nowMs: Date.now() });
  readonly #running = new Map<number, Command>();

  private constructor(ports: readonly number[]) {
    this.#ports = ports;
    this.endpoints = IDS.map((id) => `${HOST}:${ports[id - 1]}`);
    writeFileSync(this.caFile, this.#authority.certificatePem);
  }

  static async create(): Promise<DrilledNodes> {
    return new DrilledNodes(await freePorts(2 * IDS.length));
  }

  dataOf(place: number): string {
    return join(this.directory, `node-${place}`, 'data');
  }

  auditOf(place: number): string {
    return join(this.directory, `node-${place}`, 'audit');
  }

  /** Starts the node in one of the three slots and waits until it listens. */
  async start(
    place: number,
    { security, main, args = this.#initialClusterArgs() }: StartOptions,
  ): Promise<void> {
    const data = this.dataOf(place);
    mkdirSync(data, { recursive: true, mode: 0o700 });
    const config = join(this.directory, `node-${place}`, 'config.json');
    writeFileSync(config, JSON.stringify(this.#config(place, security)));
    const [client, peer] = [this.#ports[place - 1]!, this.#ports[place + 2]!];
    const addresses = ['--listen', `${HOST}:${client}`, '--peer-listen', `${HOST}:${peer}`];
    const flags = ['serve', '--data', data, ...addresses, '--config', config, ...args];
    if (args.length > 0 && args[0] === '--cluster') flags.push('--id', String(place));
    const command = new Command(flags, { main });
    this.#running.set(place, command);
    await command.line(/"event":"listening"/, START_LIMIT_MS);
  }

  async stop(place: number): Promise<void> {
    await this.#running.get(place)?.stop();
    this.#running.delete(place);
  }

  async stopAll(): Promise<void> {
    await Promise.all([...this.#running.keys()].map((place) => this.stop(place)));
  }

  /** Simulates the loss of a machine and its disk. */
  async destroyNode(place: number): Promise<void> {
    await this.#running.get(place)?.stop('SIGKILL');
    this.#running.delete(place);
    rmSync(join(this.directory, `node-${place}`), { recursive: true, force: true });
  }

  /** Issues a client certificate for a user. */
  clientFiles(user: string): CertificateFiles {
    return this.#issue(`client-${user}`, { commonName: user, usage: 'client' });
  }

  /** Returns the CLI flags for connecting to the nodes as `user`. */
  flagsOf(user: string): string[] {
    const { certFile, keyFile } = this.clientFiles(user);
    const endpoints = ['--endpoints', this.endpoints.join()];
    return [...endpoints, '--cacert', this.caFile, '--cert', certFile, '--key', keyFile];
  }

  /** Returns the flags with which a new node joins through the node in slot `through`. */
  joinArgs(through: number): string[] {
    const { certFile, keyFile } = this.clientFiles('root');
    return [
      ...['--join', this.endpoints[through - 1]!],
      ...['--cacert', this.caFile, '--cert', certFile, '--key', keyFile],
    ];
  }

  #initialClusterArgs(): string[] {
    const list = IDS.map((id) => `${id}=${HOST}:${this.#ports[id + 2]}/${this.endpoints[id - 1]}`);
    return ['--cluster', list.join()];
  }

  #config(place: number, security: TlsMode): Record<string, unknown> {
    if (security === 'off') return {};
    // A replacement node gets a new id, so the certificate names only the host.
    const { certFile, keyFile } = this.#issue(`node-${place}`, {
      commonName: `node-${place}`,
      usage: 'node',
      hosts: [HOST, 'localhost'],
    });
    const files = { certFile, keyFile, trustedCaFile: this.caFile, mode: security };
    return { tls: files, peerTls: files, audit: { directory: this.auditOf(place) } };
  }

  #issue(name: string, options: Omit<Parameters<typeof issueCertificate>[1], 'nowMs'>): CertificateFiles {
    const made = issueCertificate(this.#authority, { ...options, nowMs: Date.now() });
    const [certFile, keyFile] = [
      join(this.directory, `${name}.pem`),
      join(this.directory, `${name}-key.pem`),
    ];
    writeFileSync(certFile, made.certificatePem);
    writeFileSync(keyFile, made.keyPem, { mode: 0o600 });
    return { certFile, keyFile };
  }
}
