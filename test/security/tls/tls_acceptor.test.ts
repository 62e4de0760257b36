/** Tests accepting TLS and plaintext connections on the same port. */
import { once } from 'node:events';
import { type AddressInfo, connect as connectPlain, createServer, type Socket } from 'node:net';
import { type ConnectionOptions, connect, TLSSocket } from 'node:tls';
import * as assert from 'uvu/assert';
import { silentLogger } from '../../../src/foundation/observability/logger.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import { TlsAcceptor } from '../../../src/security/tls/tls_acceptor.ts';
import { TlsCredentials } from '../../../src/security/tls/tls_credentials.ts';
import { testCertificates } from '../../support/certificates.ts';
import { test } from '../../support/suite.ts';

const certificates = await testCertificates();
const { ca, server } = certificates;
const credentials = new TlsCredentials({
  files: { certFile: server.certificate, keyFile: server.key, caFile: ca.certificate },
  ports: realPorts(),
  logger: silentLogger,
});
const rejections: string[] = [];
let acceptsPlaintext = true;
const accept = (stream: Socket, taken: Socket): void => {
  const way = stream instanceof TLSSocket ? `tls ${stream.alpnProtocol}` : `plain ${stream === taken}`;
  stream.on('data', (bytes) => stream.end(`${way} ${bytes}`));
};
const acceptorOf = (plain: boolean): TlsAcceptor =>
  new TlsAcceptor({
    credentials,
    clientCertificates: 'no',
    acceptsPlain: plain,
    handshakeTimeoutMs: 1_000,
    protocols: ['h2', 'http/1.1'],
    accept,
    onRejected: (reason) => rejections.push(reason),
  });
const [both, only] = [acceptorOf(true), acceptorOf(false)];
const listener = createServer((socket) => (acceptsPlaintext ? both : only).handleConnection(socket));
listener.listen(0, '127.0.0.1');
await once(listener, 'listening');
const { port } = listener.address() as AddressInfo;

async function roundTrip(socket: Socket): Promise<string> {
  let text = '';
  socket.on('data', (bytes) => {
    text += bytes;
  });
  socket.on('error', (error: NodeJS.ErrnoException) => {
    text += error.message;
  });
  // Send one byte at a time, because protocol detection must handle a partial first read.
  socket.write('h');
  socket.write('i');
  await new Promise((resolve) => socket.on('close', resolve));
  return text;
}
const overTls = (options: ConnectionOptions = {}): Promise<string> =>
  roundTrip(connect({ host: '127.0.0.1', port, ca: ca.certificatePem, ...options }));

test('detects TLS or plaintext from the first bytes, and selects the protocol by ALPN', async () => {
  assert.match(await overTls(), /^tls false h/);
  assert.match(await overTls({ ALPNProtocols: ['http/1.1', 'h2'] }), /^tls h2 h/);
  assert.match(await roundTrip(connectPlain(port, '127.0.0.1')), /^plain true h/);
});

test('rejects TLS 1.2 connections', async () => {
  assert.match(await overTls({ maxVersion: 'TLSv1.2' }), /protocol version/);
  assert.match(rejections.pop() ?? '', /UNSUPPORTED_PROTOCOL/);
});

test('rejects a plaintext connection when TLS is required', async () => {
  acceptsPlaintext = false;
  assert.match(await roundTrip(connectPlain(port, '127.0.0.1')), /^$|ECONNRESET|EPIPE/);
  assert.equal(rejections.splice(0), ['plaintext connection rejected: this listener requires TLS']);
});

test.after(() => {
  for (const acceptor of [both, only]) acceptor.close();
  credentials.close();
  listener.close();
  certificates.remove();
});
test.run();
