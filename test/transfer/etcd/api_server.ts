/** Runs a real kube-apiserver on loopback, and calls it as an administrator. */
import { spawn } from 'node:child_process';
import { generateKeyPairSync } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { request } from 'node:https';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';
import { freePort } from '../../support/free_ports.ts';
import { killOnExit, temporaryDirectory } from '../../support/processes.ts';
import { eventually } from '../../support/waiting.ts';

const TOKEN = 'administrator';
const START_LIMIT_MS = 180_000;
const LOG_TAIL_LENGTH = 2_000;

export interface KubeObject {
  readonly metadata: { readonly name: string; readonly uid: string; readonly resourceVersion: string };
  readonly data?: Record<string, string>;
}

export interface KubeList {
  readonly metadata: { readonly resourceVersion: string };
  readonly items: readonly KubeObject[];
}

export interface ApiServer {
  /** A file for `KUBECONFIG`, with the namespace `default`. */
  readonly kubeconfig: string;
  /** Resolves to the body of the response. Rejects unless the call succeeds. */
  call(method: string, path: string, body?: object): Promise<string>;
  list(path: string): Promise<KubeList>;
  /** Resolves to a list that grows by `TYPE NAME` for each event, and by `closed` at the end. */
  watch(path: string, resourceVersion: string): Promise<readonly string[]>;
  whenReady(): Promise<void>;
  stop(): Promise<void>;
}

export async function startApiServer(
  binary: string,
  store: string,
  more: readonly string[],
): Promise<ApiServer> {
  const folder = temporaryDirectory();
  const [key, tokens] = [join(folder, 'accounts.key'), join(folder, 'tokens.csv')];
  const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
  writeFileSync(key, privateKey.export({ type: 'sec1', format: 'pem' }));
  writeFileSync(tokens, `${TOKEN},admin,1,system:masters\n`);
  const port = await freePort();
  const child = spawn(
    binary,
    [
      ...['--etcd-servers', `http://${store}`, '--cert-dir', folder, '--token-auth-file', tokens],
      // It refuses to advertise loopback, and never connects to this address.
      ...['--bind-address', '127.0.0.1', '--secure-port', String(port), '--advertise-address', '192.0.2.1'],
      ...['--service-account-key-file', key, '--service-account-signing-key-file', key],
      ...['--service-account-issuer', 'test', '--service-cluster-ip-range', '10.96.0.0/24'],
      ...more,
    ],
    { stdio: ['ignore', 'ignore', 'pipe'] },
  );
  killOnExit(child.pid!);
  const exited = once(child, 'exit');
  let log = '';
  child.stderr.on('data', (chunk: Buffer) => {
    log = (log + chunk.toString()).slice(-LOG_TAIL_LENGTH);
  });

  const send = async (method: string, path: string, body?: object): Promise<IncomingMessage> => {
    const headers = { authorization: `Bearer ${TOKEN}`, 'content-type': 'application/json' };
    const ca = readFileSync(join(folder, 'apiserver.crt'));
    const sent = request({ host: '127.0.0.1', port, method, path, headers, ca, agent: false });
    const response = await new Promise<IncomingMessage>((resolve, reject) =>
      sent.on('response', resolve).on('error', reject).end(JSON.stringify(body)),
    );
    if (response.statusCode! >= 300) throw new Error(`${method} ${path}: ${await text(response)}\n${log}`);
    return response;
  };
  const call: ApiServer['call'] = async (...args) => text(await send(...args));
  const kubeconfig = join(folder, 'kubeconfig');
  const cluster = {
    server: `https://127.0.0.1:${port}`,
    'certificate-authority': join(folder, 'apiserver.crt'),
  };
  const access = {
    'current-context': 'test',
    clusters: [{ name: 'test', cluster }],
    contexts: [{ name: 'test', context: { cluster: 'test', user: 'test' } }],
    users: [{ name: 'test', user: { token: TOKEN } }],
  };
  writeFileSync(kubeconfig, JSON.stringify(access), { mode: 0o600 });
  const server: ApiServer = {
    kubeconfig,
    call,
    list: async (path) => JSON.parse(await call('GET', path)),
    async watch(path, resourceVersion) {
      const response = await send('GET', `${path}?watch=true&resourceVersion=${resourceVersion}`);
      const seen: string[] = [];
      createInterface(response)
        .on('line', (line) => {
          const { type, object }: { type: string; object: KubeObject } = JSON.parse(line);
          seen.push(`${type} ${object.metadata.name}`);
        })
        .on('error', () => seen.push('closed'))
        .on('close', () => seen.push('closed'));
      return seen;
    },
    async whenReady() {
      await eventually('kube-apiserver is ready', () => call('GET', '/readyz'), START_LIMIT_MS);
    },
    async stop() {
      // A graceful stop waits a minute for open watches.
      child.kill('SIGKILL');
      await exited;
    },
  };
  await server.whenReady();
  return server;
}
