/**
 * Tests TLS between nodes. A peer with a missing or wrong certificate receives an error and is disconnected.
 */
import { connect as connectPlain } from 'node:net';
import { connect } from 'node:tls';
import { FIRST_PROBE_ID } from '../../../transports/peer_handshake.ts';
import { type CertificateFiles, testCertificates } from '../../support/certificates.ts';
import { killAll } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { sendRawHttp } from '../../system/bad_input/clients/http_bytes.ts';
import { exchangeBytes, FAKE_PEER_ID, hello } from '../../system/bad_input/clients/peer_bytes.ts';
import { checkRows, type Row } from '../../system/bad_input/rows.ts';
import { Target } from '../../system/bad_input/target.ts';

const DAY_MS = 86_400_000;
const REFUSED = 'UNAUTHENTICATED, closed';

const trustedCerts = await testCertificates();
const untrustedCerts = await testCertificates();
const { ca, node, client, server, revoked } = trustedCerts;
const HOSTS = ['127.0.0.1'];
const issueNodeCert = (uri: string, more: object = {}): Promise<CertificateFiles> =>
  trustedCerts.issue(uri.replaceAll(/\W+/g, '-'), { usage: 'node', hosts: HOSTS, uris: [uri], ...more });
const expired = await issueNodeCert(`kvorum://main/${FAKE_PEER_ID}`, {
  nowMs: Date.now() - 30 * DAY_MS,
  days: 1,
});

const CERTIFICATES: readonly Row<CertificateFiles | undefined>[] = [
  ['the right certificate', await issueNodeCert(`kvorum://main/${FAKE_PEER_ID}`), 'welcome, served'],
  ['no certificate', undefined, REFUSED],
  ['that of another node', await issueNodeCert('kvorum://main/6'), REFUSED],
  ['that of the node which is asked', node, REFUSED],
  ['that of a node of another cluster', await issueNodeCert(`kvorum://other/${FAKE_PEER_ID}`), REFUSED],
  [
    'that of a cluster whose name begins alike',
    await issueNodeCert(`kvorum://mainland/${FAKE_PEER_ID}`),
    REFUSED,
  ],
  ['that of a node whose id begins alike', await issueNodeCert(`kvorum://main/${FAKE_PEER_ID}0`), REFUSED],
  [
    'that of the same node from another authority',
    await untrustedCerts.issue('other', {
      usage: 'node',
      hosts: HOSTS,
      uris: [`kvorum://main/${FAKE_PEER_ID}`],
    }),
    REFUSED,
  ],
  ['that of a user', client, REFUSED],
  ['that of a server for clients', server, REFUSED],
  ['one that was revoked', revoked, REFUSED],
  ['one that has expired', expired, REFUSED],
  ['the authority itself', ca, REFUSED],
];

let target: Target;
test.before(async () => {
  const env = {
    KVORUM_PEER_TLS_CERT_FILE: node.certificate,
    KVORUM_PEER_TLS_KEY_FILE: node.key,
    KVORUM_PEER_TLS_TRUSTED_CA_FILE: ca.certificate,
    KVORUM_PEER_TLS_CRL_FILE: trustedCerts.revocationList,
  };
  target = await Target.start({ env });
});

test('accepts only valid node certificates on the peer port', async () => {
  const [host = '', port] = target.peers.split(':');
  await checkRows(CERTIFICATES, (shown) => {
    const own = shown && { cert: shown.certificatePem, key: shown.keyPem };
    const socket = connect({ host, port: Number(port), rejectUnauthorized: false, ...own });
    return exchangeBytes(socket, hello(target.cluster));
  });
});

test('rejects a joining node that presents a user certificate', async () => {
  const [host = '', port] = target.peers.split(':');
  const greeting = hello(target.cluster, { from: FIRST_PROBE_ID + 7 });
  const own = { cert: client.certificatePem, key: client.keyPem };
  await checkRows([['a greeting', greeting, REFUSED]], (bytes) =>
    exchangeBytes(connect({ host, port: Number(port), rejectUnauthorized: false, ...own }), bytes),
  );
});

test('rejects plaintext connections on a TLS peer port', async () => {
  const [host, port] = target.peers.split(':');
  await checkRows([['a greeting', hello(target.cluster), REFUSED]], (bytes) =>
    exchangeBytes(connectPlain(Number(port), host), bytes),
  );
  await checkRows([['a request of HTTP', 'GET / HTTP/1.1\r\n\r\n', 'closed']], (bytes) =>
    sendRawHttp(target.peers, bytes),
  );
});

test('keeps its data and serves clients after invalid peer certificates', async () => target.checkUnharmed());

test.after(async () => {
  trustedCerts.remove();
  untrustedCerts.remove();
  await killAll();
});
test.run();
