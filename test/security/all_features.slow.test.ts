/**
 * Runs every kind of client against three nodes with all security features enabled. No call may fail while
 * the certificates, the CA and the token signing key are rotated.
 */
// needs: etcdctl, curl
import { execFile } from 'node:child_process';
import type { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { connect as connectTls } from 'node:tls';
import { promisify } from 'node:util';
import { Etcd3 } from 'etcd3';
import * as assert from 'uvu/assert';
import type { Store } from '../../src/client/types/store_types.ts';
import { Etcdctl } from '../api/etcd/etcdctl.ts';
import { requireBinaries } from '../support/binaries.ts';
import { scaledBudget } from '../support/budget.ts';
import { killAll, kvorum } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { eventually, sleep } from '../support/waiting.ts';
import { type CertificateFiles, newAuthority, newSigningKey, PASSWORD, SecuredTrio } from './secured_trio.ts';

const run = promisify(execFile);
const binaries = requireBinaries(['etcdctl', 'curl']);
/** A rotation takes seconds, which calls without a pause would fill on every processor. */
const PAUSE_MS = process.env['KVORUM_FULL'] === '1' ? 0 : 50;
let trio: SecuredTrio;

test.before(async () => {
  trio = await SecuredTrio.start();
});
test.after(async () => {
  await trio?.stop();
  await killAll();
});

const etcdClient = ({ certFile, keyFile }: CertificateFiles): Etcd3 =>
  new Etcd3({
    // On Node 26, this client cannot use TLS with an IP address.
    hosts: trio.endpoints.map((one) => `https://localhost:${one.split(':')[1]}`),
    credentials: {
      rootCertificate: readFileSync(trio.caFile),
      certChain: readFileSync(certFile),
      privateKey: readFileSync(keyFile),
    },
    auth: { username: 'app', password: PASSWORD },
  });

/** Makes sequential calls until stopped, and records the failures. */
class LoadLoop {
  readonly failures: string[] = [];
  calls = 0;
  #stopping = false;
  readonly #running: Promise<void>;

  constructor(call: (n: number) => Promise<unknown>) {
    this.#running = this.#run(call);
  }

  async stop(): Promise<void> {
    this.#stopping = true;
    await this.#running;
  }

  async #run(call: (n: number) => Promise<unknown>): Promise<void> {
    while (!this.#stopping) {
      await call(this.calls++).catch((error: unknown) => this.failures.push(String(error)));
      await sleep(PAUSE_MS);
    }
  }
}

async function moreCalls(loads: readonly LoadLoop[], count: number): Promise<void> {
  const passed = loads.map(({ calls }) => calls);
  await eventually('more calls', () =>
    loads.every(({ calls }, i) => calls > passed[i]! + count) ? true : undefined,
  );
}

const writeAndRead =
  (store: Store, name: string) =>
  async (n: number): Promise<void> => {
    await store.put(`app/${name}`, String(n));
    const found = await store.get(`app/${name}`);
    assert.is(Buffer.from(found ?? '').toString(), String(n));
  };

/** Returns the certificate that each node presents to a new client. */
function servedCertificates(files: CertificateFiles): Promise<X509Certificate[]> {
  return Promise.all(
    trio.endpoints.map(async (endpoint) => {
      const [host, port] = endpoint.split(':') as [string, string];
      const [ca, cert, key] = [trio.caFile, files.certFile, files.keyFile].map((path) => readFileSync(path));
      const socket = connectTls({ host, port: Number(port), ca, cert, key });
      await once(socket, 'secureConnect');
      const certificate = socket.getPeerX509Certificate();
      socket.destroy();
      return certificate!;
    }),
  );
}

async function waitForCertificates(what: string, expected: (one: X509Certificate) => boolean): Promise<void> {
  const files = await trio.issueClient('watcher');
  await eventually(what, async () => ((await servedCertificates(files)).every(expected) ? true : undefined));
}

if (binaries !== undefined) {
  test('a secured cluster serves etcdctl, the etcd3 npm client, curl, the CLI and the library', async () => {
    const files = await trio.issueClient('app');
    const { certFile, keyFile } = files;
    const flags = ['--cacert', trio.caFile, '--cert', certFile, '--key', keyFile];
    const urls = trio.endpoints.map((one) => `https://${one}`);
    const etcdctl = new Etcdctl(binaries.etcdctl, urls, [...flags, '--user', `app:${PASSWORD}`]);
    assert.equal(await etcdctl.lines(['put', 'app/etcdctl', 'a']), ['OK']);
    assert.match(await etcdctl.failure(['put', 'elsewhere', 'a']), 'permission denied');
    // Without a password, the client certificate identifies the user.
    const named = new Etcdctl(binaries.etcdctl, urls, flags);
    assert.equal(await named.lines(['get', 'app/etcdctl', '--print-value-only']), ['a']);

    const npm = etcdClient(files);
    await npm.put('app/npm').value('b');
    assert.is(await npm.get('app/npm').string(), 'b');
    npm.close();

    const curl = async (...args: string[]): Promise<string> =>
      (await run('curl', ['-sS', '--fail-with-body', ...flags, ...args])).stdout;
    const login = await curl('-u', `app:${PASSWORD}`, '-X', 'POST', `${urls[0]}/v1/login`);
    const bearer = ['-H', `Authorization: Bearer ${JSON.parse(login).token}`];
    await curl(...bearer, '-X', 'PUT', '--data-binary', 'c', `${urls[1]}/v1/kv/app/curl`);
    const read = ['-H', 'Accept: application/octet-stream', `${urls[2]}/v1/kv/app/curl`];
    assert.is(await curl(...bearer, ...read), 'c');
    assert.is(await curl(...read), 'c');

    const env = { KVORUM_ENDPOINTS: trio.endpoints.join(), KVORUM_USER: 'app', KVORUM_PASSWORD: PASSWORD };
    const { status, stdout, stderr } = await kvorum([...flags, 'get', 'app/npm'], { env });
    assert.is(status, 0, stderr);
    assert.is(stdout.trim(), 'b');
  });

  test('rotates certificates, the CA and the signing key under load', async () => {
    const byPassword = await trio.connect('app', { user: 'app', password: PASSWORD });
    const byCertificate = await trio.connect('app');
    let npm = etcdClient(await trio.issueClient('app'));
    const npmClients = [npm];
    // This client does not reload its certificate files, so a new one takes over when they change.
    const replaceNpm = async (): Promise<void> => {
      npm = etcdClient(await trio.issueClient('app'));
      npmClients.push(npm);
      await moreCalls(loads, 1);
    };
    const loads = [
      new LoadLoop(writeAndRead(byPassword, 'password')),
      new LoadLoop(writeAndRead(byCertificate, 'certificate')),
      new LoadLoop(async (n) => {
        await npm.put('app/npm').value(n);
        assert.is(await npm.get('app/npm').number(), n);
      }),
    ];
    const first = trio.authority;
    const second = await newAuthority('second');

    // Rotate the node certificates under the same CA.
    const [before] = await servedCertificates(await trio.issueClient('watcher'));
    for (const id of [1, 2, 3]) await trio.issueNode(id);
    await waitForCertificates('new certificates', (one) => one.serialNumber !== before?.serialNumber);

    // Rotate the token signing key.
    const key = newSigningKey();
    trio.useSigningKey(key);
    const endMs = Date.now() + 6_000;
    await eventually('the tokens of the first key to end', () => (Date.now() > endMs ? true : undefined));
    trio.trustOnly(key);

    // Rotate the CA: trust both, reissue all certificates from the new one, then remove the old one.
    trio.trust([first, second]);
    await replaceNpm();
    trio.useAuthority(second);
    for (const id of [1, 2, 3]) await trio.issueNode(id);
    await trio.issueClient('app');
    await waitForCertificates('certificates of the new authority', (one) => one.issuer.includes('second'));
    await replaceNpm();
    trio.trust([second]);
    await replaceNpm();
    await moreCalls(loads, scaledBudget(50));

    await Promise.all(loads.map((load) => load.stop()));
    assert.equal(
      loads.flatMap(({ failures }) => failures),
      [],
    );
    for (const client of npmClients) client.close();
    await Promise.all([byPassword.close(), byCertificate.close()]);
  });

  test('the audit logs of a secured cluster are complete and contain no secrets', async () => {
    for (const id of [1, 2, 3]) {
      const { status, stdout, stderr } = await kvorum(['audit', 'verify', trio.auditDirectory(id)]);
      assert.is(status, 0, `${stdout}${stderr}`);
    }
  });
}

test.run();
