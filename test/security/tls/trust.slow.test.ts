/** Tests whom servers and clients trust: intermediate authorities, revocation lists, and their expiry. */
// needs: openssl
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { connect as connectTls } from 'node:tls';
import * as assert from 'uvu/assert';
import { issueRevocationList } from '../../../src/cli/certificates/revocation.ts';
import type { ConfigInput } from '../../../src/foundation/settings/config.ts';
import { parseAddress } from '../../../src/foundation/streams/address.ts';
import { connect } from '../../../src/index.ts';
import type { TlsOptions } from '../../../src/security/tls/tls_options.ts';
import { type Server, type ServerOptions, startServer } from '../../../src/server/start_server.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { testCertificates } from '../../support/certificates.ts';
import { freePorts } from '../../support/free_ports.ts';
import { failureOf } from '../../support/outcomes.ts';
import { killAll, kvorum, temporaryDirectory } from '../../support/processes.ts';
import { RecordedLogger } from '../../support/recorded_logger.ts';
import { test } from '../../support/suite.ts';
import { until } from '../../support/waiting.ts';

const AUTHORITY = ['basicConstraints=critical,CA:true'];
const NODE = ['subjectAltName=IP:127.0.0.1', 'extendedKeyUsage=serverAuth,clientAuth'];
const folder = temporaryDirectory();
const at = (name: string): string => join(folder, name);
const pem = (name: string): string => readFileSync(at(`${name}.pem`), 'utf8');

function issue(name: string, issuer: string | undefined, extensions: string[], days = 365): void {
  const signer = issuer === undefined ? [] : ['-CA', at(`${issuer}.pem`), '-CAkey', at(`${issuer}.key`)];
  const subject = ['-subj', `/CN=${name.replace('-twin', '')}`, '-days', String(days)];
  const key = [
    '-newkey',
    'ec',
    '-pkeyopt',
    'ec_paramgen_curve:P-256',
    '-nodes',
    '-keyout',
    at(`${name}.key`),
  ];
  const more = extensions.flatMap((one) => (one.startsWith('-') ? [one] : ['-addext', one]));
  const args = ['req', '-x509', '-config', '/dev/null', '-out', at(`${name}.pem`)];
  execFileSync('openssl', [...args, ...subject, ...key, ...signer, ...more], { stdio: 'ignore' });
  chmodSync(at(`${name}.key`), 0o600);
}
function save(name: string, ...texts: string[]): string {
  writeFileSync(at(name), texts.join(''));
  return at(name);
}
const own = (name: string, ...chain: string[]) => ({
  certFile: save(`${name}.chain`, ...[name, ...chain].map(pem)),
  keyFile: at(`${name}.key`),
});
const listOf = (authority: string, revoked: string[], days?: number, nowMs = Date.now()): Promise<string> =>
  issueRevocationList(
    { certificatePem: pem(authority), keyPem: readFileSync(at(`${authority}.key`), 'utf8') },
    revoked.map(pem),
    { nowMs, days },
  );

if (requireBinaries(['openssl']) === undefined) process.exit(0);
issue('root', undefined, AUTHORITY);
for (const name of ['issuing', 'sibling']) issue(name, 'root', AUTHORITY);
for (const name of ['node', 'peer', 'ann', 'bob']) issue(name, 'issuing', NODE);
issue('cousin', 'sibling', NODE);
const caFile = at('issuing.pem');

async function start(config: ConfigInput, more: Partial<ServerOptions> = {}) {
  const logger = new RecordedLogger();
  const server = { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' };
  const node = await startServer({
    path: temporaryDirectory(),
    config: { ...config, server },
    logger,
    ...more,
  });
  return Object.assign(node, { logger, [Symbol.asyncDispose]: () => node.stop() });
}
async function put({ clientAddress }: Server, tls: TlsOptions): Promise<void> {
  await using store = await connect({ endpoints: [clientAddress], tls, timeoutMs: 20_000 });
  await store.put('key', 'value');
}
const refusalOf = async (node: Server, tls: TlsOptions): Promise<string> =>
  (await failureOf(put(node, tls))).message;

test('trusts an intermediate CA, but not its siblings, when the root is not in the CA file', async () => {
  const files = { ...own('node'), trustedCaFile: caFile };
  await using node = await start({ tls: files, peerTls: files });
  await put(node, { ...own('ann'), caFile });
  await put(node, { ...own('bob', 'issuing', 'root'), ca: pem('issuing') });
  const flags = ['--cacert', caFile, '--cert', at('ann.pem'), '--key', at('ann.key')];
  assert.match((await kvorum(['get', 'key', '--endpoints', node.clientAddress, ...flags])).stdout, 'value');
  assert.match(await refusalOf(node, { ...own('cousin', 'sibling'), caFile }), /rejected .*"cousin"/);
  assert.match(await refusalOf(node, { ...own('ann'), caFile: at('sibling.pem') }), /is not trusted/);
  const joinAs = { tls: { ...own('peer'), caFile } };
  await using peer = await start(
    { peerTls: { ...own('peer'), trustedCaFile: caFile } },
    { join: node.clientAddress, joinAs },
  );
  await peer.whenLed(20_000);
});

test("applies the CRLs below an intermediate CA without needing the root's CRL", async () => {
  issue('team', 'issuing', AUTHORITY);
  issue('member', 'team', NODE);
  const crlFile = save('lists', await listOf('issuing', ['bob', 'team']), await listOf('team', []));
  const trustedCaFile = save('two', pem('issuing'), pem('sibling'));
  await using node = await start({ tls: { ...own('node'), trustedCaFile, crlFile } });
  await put(node, { ...own('ann', 'issuing', 'root'), caFile });
  assert.match(await refusalOf(node, { ...own('bob'), caFile }), 'CERT_REVOKED');
  assert.match(await refusalOf(node, { ...own('member', 'team'), caFile }), 'CERT_REVOKED');
  assert.match(await refusalOf(node, { ...own('cousin'), caFile }), 'UNABLE_TO_GET_CRL');
  save('lists', await listOf('issuing', [], 1, Date.now() - 2 * 86_400_000));
  await until(() => node.logger.messagesAt('warn').includes('the revocation list has expired'), 'a reload');
  assert.match(await refusalOf(node, { ...own('ann'), caFile }), 'CRL_HAS_EXPIRED');
});

test("rejects an intermediate CA revoked by the root's CRL, even when both are trusted", async () => {
  const crlFile = save('lists', await listOf('issuing', []), await listOf('root', ['issuing']));
  const trustedCaFile = save('both', pem('issuing'), pem('root'));
  await using node = await start({ tls: { ...own('node'), trustedCaFile, crlFile } });
  assert.match(await refusalOf(node, { ...own('ann'), caFile }), 'CERT_REVOKED');
});

test('accepts a revoked serial number when another CA with the same name issued it', async () => {
  issue('issuing-twin', 'root', AUTHORITY);
  issue('old', 'issuing', [...NODE, '-set_serial=7']);
  issue('new', 'issuing-twin', [...NODE, '-set_serial=7']);
  const crlFile = save('lists', await listOf('issuing', ['old']), await listOf('issuing-twin', []));
  const trustedCaFile = save('twins', pem('issuing'), pem('issuing-twin'));
  await using node = await start({ tls: { ...own('node'), trustedCaFile, crlFile } });
  await put(node, { ...own('new'), caFile });
  assert.match(await refusalOf(node, { ...own('old'), caFile }), 'CERT_REVOKED');
});

test('disconnects revoked clients and peers when revoked.pem appears next to the CA file', async () => {
  const { ca, node: first, client, revocationList, issue: issueOne, remove } = await testCertificates();
  rmSync(revocationList);
  const second = await issueOne('node-2', { usage: 'node', hosts: ['127.0.0.1'] });
  const filesOf = ({ certificate, key }: typeof ca) => ({ certFile: certificate, keyFile: key });
  const tlsOf = (one: typeof ca) => ({ ...filesOf(one), caFile: ca.certificate });
  const files = { ...filesOf(first), trustedCaFile: ca.certificate };
  await using node = await start({ tls: files, peerTls: files });
  const peerFiles = { ...filesOf(second), trustedCaFile: ca.certificate };
  await using peer = await start(
    { tls: peerFiles, peerTls: peerFiles },
    { join: node.clientAddress, joinAs: { tls: tlsOf(client) }, learner: true },
  );
  await peer.whenLed(20_000);
  // This client is in the middle of a request, so a request to reconnect does not reach it.
  const { certificatePem: cert, keyPem: key } = client;
  const socket = connectTls({ ...parseAddress(node.clientAddress), ca: ca.certificatePem, cert, key });
  socket.on('error', () => socket.destroy()).resume();
  await once(socket, 'secureConnect');
  socket.write('PUT /v1/kv/a HTTP/1.1\r\nhost: localhost\r\ncontent-length: 9\r\n\r\n1');

  writeFileSync(
    revocationList,
    await issueRevocationList(ca, [cert, second.certificatePem], { nowMs: Date.now() }),
  );
  const logOf = ({ logger }: typeof node): string => JSON.stringify(logger.lines);
  await until(() => socket.closed && /its certificate was revoked/.test(logOf(node)), 'the client is out');
  await until(() => /node 2 presented [^"]*which is revoked/.test(logOf(node)), 'the peer is out', 20_000);
  await until(() => /other nodes will refuse this node[^"]*revoked/.test(logOf(peer)), 'the peer knows');
  assert.match(await refusalOf(node, tlsOf(client)), '"ann": CERT_REVOKED');
  const other = tlsOf(await issueOne('eve', {}));
  await put(node, other);
  assert.match(await refusalOf(peer, other), "the node's certificate is revoked");

  rmSync(revocationList);
  await until(() => /revoked\.pem can't be read/.test(logOf(node)), 'the loss is logged');
  assert.match(await refusalOf(node, tlsOf(client)), '"ann": CERT_REVOKED');
  remove();
});

test("warns about and exports the earliest expiry, even when it is not the node certificate's", async () => {
  issue('ending', 'root', AUTHORITY, 2);
  issue('lasting', 'ending', NODE);
  const crlFile = save('lists', await listOf('issuing', [], 2));
  const cases: [string, ConfigInput][] = [
    ['intermediate certificate', { tls: own('lasting', 'ending') }],
    ['trusted authority', { peerTls: { ...own('node'), trustedCaFile: at('ending.pem') } }],
    ['revocation list', { tls: { ...own('node'), trustedCaFile: caFile, crlFile } }],
  ];
  for (const [what, config] of cases) {
    const listen = `127.0.0.1:${(await freePorts(1))[0]}`;
    await using node = await start({ ...config, probes: { listen, drainMs: 0 } });
    assert.ok(node.logger.messagesAt('warn').includes(`the ${what} expires soon`), what);
    const metrics = await (await fetch(`http://${listen}/metrics`)).text();
    const [, seconds] = /^kvorum_certificate_expiry_time_seconds\S+ (\d+)$/m.exec(metrics) ?? [];
    assert.is(Math.round((Number(seconds) - Date.now() / 1_000) / 86_400), 2, what);
  }
});

test.after(killAll);
test.run();
