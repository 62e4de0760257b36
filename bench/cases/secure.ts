/**
 * Measures security overhead. One three-node cluster uses mutual TLS for peers and clients, access control,
 * JWT and an audit log. The baseline cluster uses none of them. Also measures the CPU time of a mutual TLS
 * handshake.
 *
 * Both clusters share the client process, keys, values and concurrency, and are measured alternately.
 */
import { generateKeyPairSync, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { connect as connectTls, createSecureContext, type SecureContext } from 'node:tls';
import { fileURLToPath } from 'node:url';
import { connect } from 'kvorum';
import {
  type CertificateAndKey,
  issueCertificate,
  makeAuthority,
} from '../../src/cli/certificates/authority.ts';
import { readTlsFiles } from '../../src/security/tls/tls_files.ts';
import { compareInterleaved } from '../harness/interleaved.ts';
import { median } from '../harness/latency.ts';
import { makeKeys, makeValues, type Operation } from '../harness/load.ts';
import { cpuTimeMs, eventually, forkChild, freePorts, stopChild } from '../harness/processes.ts';
import type { BenchOptions, Emit } from '../harness/result.ts';
import { type KvorumCluster, startKvorum } from '../peers/kvorum_cluster.ts';
import { MANY_CALLERS } from './cluster.ts';

const KEYS = 10_000;
const CONNECTIONS = 300;
const CONNECTION_ROUNDS = 3;
const START_TIMEOUT_MS = 30_000;
const TLS_SERVER = fileURLToPath(new URL('../peers/tls_server.js', import.meta.url));
const HOST = '127.0.0.1';
const PASSWORD = randomBytes(12).toString('hex');
const keys = makeKeys(KEYS);
const values = makeValues(randomBytes);

interface Certificate {
  readonly caFile: string;
  readonly certFile: string;
  readonly keyFile: string;
}

interface Secrets {
  /** Client certificate of the user `bench`. */
  readonly client: Certificate;
  /** Server certificate of the bare `node:tls` baseline. */
  readonly node: Certificate;
  flagsOf(id: number): readonly string[];
}

export async function run(emit: Emit, options: BenchOptions): Promise<void> {
  const secrets = await makeSecrets(join(options.directory, 'secrets'));
  const plain = await startKvorum(options);
  const secure = await startKvorum(options, {
    flagsOf: secrets.flagsOf,
    client: { tls: secrets.client },
  }).catch(async (error: unknown) => {
    await plain.stop();
    throw error;
  });
  try {
    await enableAuth(secure);
    const store = await connect({ ...secure.options, user: 'bench', password: PASSWORD });
    try {
      const note = '1 KiB values, three nodes, fsync; with mutual TLS, rights, JWT and audit, and without';
      const put =
        (to: KvorumCluster['store']): Operation =>
        (n) =>
          to.put(keys[n % KEYS]!, values[n % values.length]!);
      await compareInterleaved(emit, options, 'writes', `secure put ${MANY_CALLERS}`, note, [
        ['kvorum', put(store)],
        ['kvorum plain', put(plain.store)],
      ]);
      const get =
        (from: KvorumCluster['store']): Operation =>
        (n) =>
          from.get(keys[n % KEYS]!);
      await compareInterleaved(emit, options, 'reads', `secure get linearizable ${MANY_CALLERS}`, note, [
        ['kvorum', get(store)],
        ['kvorum plain', get(plain.store)],
      ]);
    } finally {
      await store.close();
    }
    await measureConnections(emit, secure, secrets);
  } finally {
    await Promise.all([plain.stop(), secure.stop()]);
  }
}

/**
 * Measures the client and server CPU time of sequential full handshakes, against a bare `node:tls` server.
 */
async function measureConnections(emit: Emit, secure: KvorumCluster, secrets: Secrets): Promise<void> {
  const note = 'a new connection with mutual TLS, both ends together';
  const [port = 0] = await freePorts(1);
  const { caFile, certFile, keyFile } = secrets.node;
  const bare = forkChild(TLS_SERVER, [String(port), caFile, certFile, keyFile]);
  try {
    // Reuse one secure context, as Kvorum's client does.
    const secureContext = createSecureContext(readTlsFiles(secrets.client).options);
    const [endpoint = ''] = secure.options.endpoints;
    const servers: readonly [string, number, number][] = [
      ['kvorum', Number(endpoint.split(':').at(-1)), secure.pids[0] ?? 0],
      ['node:tls', port, bare.pid ?? 0],
    ];
    for (const [, to] of servers)
      await eventually(START_TIMEOUT_MS, () => connectTimes(CONNECTIONS / 10, to, secureContext));
    const totalCpuMs = servers.map((): number[] => []);
    const serverCpuMs = servers.map((): number[] => []);
    for (let round = 0; round < CONNECTION_ROUNDS; round++) {
      for (const [i, [, to, pid]] of servers.entries()) {
        const serverBefore = cpuTimeMs(pid);
        const before = serverBefore + cpuTimeMs(process.pid);
        await connectTimes(CONNECTIONS, to, secureContext);
        totalCpuMs[i]!.push(cpuTimeMs(pid) + cpuTimeMs(process.pid) - before);
        serverCpuMs[i]!.push(cpuTimeMs(pid) - serverBefore);
      }
    }
    for (const [i, [peer]] of servers.entries())
      emit({ peer, case: 'secure connection', cpuMs: median(totalCpuMs[i]!) / CONNECTIONS, note });
    for (const [i, [peer]] of servers.entries())
      emit({ peer, case: 'secure connection, server', cpuMs: median(serverCpuMs[i]!) / CONNECTIONS });
  } finally {
    await stopChild(bare);
  }
}

async function connectTimes(times: number, port: number, secureContext: SecureContext): Promise<void> {
  for (let i = 0; i < times; i++) {
    const socket = connectTls({ host: HOST, port, secureContext });
    await once(socket, 'secureConnect');
    socket.end();
    socket.resume();
    await once(socket, 'close');
  }
}

async function makeSecrets(directory: string): Promise<Secrets> {
  mkdirSync(directory, { recursive: true, mode: 0o700 });
  const nowMs = Date.now();
  const authority = await makeAuthority({ name: 'bench', nowMs });
  const save = (name: string, text: string): string => {
    const path = join(directory, name);
    writeFileSync(path, text, { mode: 0o600 });
    return path;
  };
  const saveCertAndKey = (name: string, { certificatePem, keyPem }: CertificateAndKey) => ({
    certFile: save(`${name}.pem`, certificatePem),
    keyFile: save(`${name}-key.pem`, keyPem),
  });
  const caFile = save('ca.pem', authority.certificatePem);
  const { privateKey, publicKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
  const publicFile = save('jwt.pem', publicKey.export({ type: 'spki', format: 'pem' }).toString());
  const privateFile = save('jwt-key.pem', privateKey.export({ type: 'pkcs8', format: 'pem' }).toString());
  const client = await issueCertificate(authority, { commonName: 'bench', usage: 'client', nowMs });
  const bare = await issueCertificate(authority, { commonName: 'bare', usage: 'node', hosts: [HOST], nowMs });
  const nodes = await Promise.all(
    [1, 2, 3].map((id) =>
      issueCertificate(authority, {
        commonName: `node-${id}`,
        usage: 'node',
        hosts: [HOST],
        uris: [`kvorum://main/${id}`],
        nowMs,
      }),
    ),
  );
  return {
    client: { caFile, ...saveCertAndKey('client', client) },
    node: { caFile, ...saveCertAndKey('bare', bare) },
    flagsOf(id) {
      const { certFile, keyFile } = saveCertAndKey(`node-${id}`, nodes[id - 1]!);
      const token = `jwt,pub-key=${publicFile},priv-key=${privateFile},sign-method=ES256,ttl=10m`;
      return [
        ...['--cert-file', certFile, '--key-file', keyFile, '--trusted-ca-file', caFile],
        ...['--peer-cert-file', certFile, '--peer-key-file', keyFile, '--peer-trusted-ca-file', caFile],
        ...['--auth-token', token, '--audit-dir', join(directory, `audit-${id}`)],
      ];
    },
  };
}

async function enableAuth({ store: { auth } }: KvorumCluster): Promise<void> {
  await auth.addUser('root', PASSWORD);
  await auth.grantRole('root', 'root');
  await auth.addRole('bench');
  await auth.grant('bench', 'readwrite', { prefix: '' });
  await auth.addUser('bench', PASSWORD);
  await auth.grantRole('bench', 'bench');
  await auth.enable();
}
