/**
 * Tests the addresses that a joining node advertises, its connectivity probes, and the log messages about
 * unreachable peers.
 */
import { type AddressInfo, createServer } from 'node:net';
import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import { silentLogger } from '../../src/foundation/observability/logger.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { checkFounders } from '../../src/server/founders.ts';
import { advertisedAddresses } from '../../src/server/join.ts';
import { PeerEventLogger } from '../../src/server/peer_event_logger.ts';
import { FIRST_PROBE_ID } from '../../transports/peer_handshake.ts';
import { type ProbedRoute, probePeer } from '../../transports/probe.ts';
import { TcpConnector } from '../../transports/tcp.ts';
import { codeOf, failureOf } from '../support/outcomes.ts';
import { RecordedLogger } from '../support/recorded_logger.ts';
import { test } from '../support/suite.ts';
import { tcpTransport } from '../transports/tcp_lab.ts';

const SAME_MACHINE: ProbedRoute = { localHost: '127.0.0.1', remoteHost: '127.0.0.9' };
const OTHER_MACHINE: ProbedRoute = { localHost: '10.0.0.2', remoteHost: '10.0.0.1' };

function advertisedPair(
  routes: ProbedRoute[],
  peerAddress: string,
  clientAddress: string,
  logger = silentLogger,
): string[] {
  const addresses = advertisedAddresses(routes, { own: { peerAddress, clientAddress }, logger });
  return [addresses.peerAddress, addresses.clientAddress];
}

test("replaces a joining node's wildcard host with the one members see, preferring non-loopback", () => {
  assert.equal(advertisedPair([SAME_MACHINE], '0.0.0.0:1', '[::]:2'), ['127.0.0.1:1', '127.0.0.1:2']);
  assert.equal(advertisedPair([SAME_MACHINE, OTHER_MACHINE], '0.0.0.0:1', '[::]:2'), [
    '10.0.0.2:1',
    '10.0.0.2:2',
  ]);
  assert.equal(advertisedPair([OTHER_MACHINE], 'node-2:1', 'node-2:2'), ['node-2:1', 'node-2:2']);
});

test('rejects a loopback address when members on other machines must connect to it', async () => {
  assert.equal(advertisedPair([SAME_MACHINE], '127.0.0.1:1', 'localhost:2'), ['127.0.0.1:1', 'localhost:2']);
  const refused = await failureOf(
    (async () => advertisedPair([OTHER_MACHINE], '127.0.0.1:1', '10.0.0.2:2'))(),
  );
  assert.is(refused.code, 'CONFIG_INVALID');
  assert.match(refused.message, /127\.0\.0\.1:1.*server\.peerListen.*10\.0\.0\.2.*server\.peerAdvertise/);
  const logger = new RecordedLogger();
  assert.equal(advertisedPair([OTHER_MACHINE], '10.0.0.2:1', '127.0.0.1:2', logger), [
    '10.0.0.2:1',
    '127.0.0.1:2',
  ]);
  assert.match(logger.messagesAt('warn').join(), /127\.0\.0\.1:2 is reachable only from this machine/);
});

test('rejects wildcard hosts in the initial member list unless there is only one member', async () => {
  const member = (id: number, host: string) => ({
    id,
    peerAddress: `${host}:${id}`,
    clientAddress: `${host}:7${id}`,
  });
  checkFounders([member(1, '0.0.0.0')]);
  checkFounders([member(1, 'a'), member(2, 'b')]);
  assert.is(await codeOf(() => checkFounders([member(1, 'a'), member(2, '[::]')])), 'CONFIG_INVALID');
  // IPv6 without brackets, and no port at all.
  assert.is(await codeOf(() => checkFounders([member(1, 'fd00::1')])), 'CONFIG_INVALID');
  assert.is(await codeOf(() => checkFounders([member(0, 'a')])), 'CONFIG_INVALID');
});

test('a peer probe distinguishes the expected member, a different member and no response', async () => {
  const ports = realPorts();
  const clusterId = '77';
  const ways = [new TcpConnector({ listen: '127.0.0.1:0' })];
  const member = tcpTransport({ id: 1, clusterId, listen: '127.0.0.1:0', ports });
  const heard: string[] = [];
  const address = await member.start({ frame: () => void heard.push('frame') });
  const probe = (id: number, cluster = clusterId, at = address): ReturnType<typeof probePeer> =>
    probePeer({ clusterId: cluster, id, address: at, ports, timeoutMs: 5_000, connectors: ways });
  try {
    const routes = await Promise.all([probe(1), probe(1)]);
    for (const route of routes) assert.equal(route, { localHost: '127.0.0.1', remoteHost: '127.0.0.1' });
    assert.is(await codeOf(probe(2)), 'MEMBER_NOT_FOUND');
    assert.is(await codeOf(probe(1, '78')), 'CLUSTER_MISMATCH');
  } finally {
    await member.close();
  }
  assert.equal(heard, []);
  // The listener is not a Kvorum node.
  const stranger = createServer((socket) => socket.destroy());
  await new Promise<void>((resolve) => stranger.listen(0, '127.0.0.1', resolve));
  const { port } = stranger.address() as AddressInfo;
  const silent = await failureOf(probe(1, clusterId, `127.0.0.1:${port}`));
  stranger.close();
  assert.is(silent.code, 'UNAVAILABLE');
  assert.ok(silent.message.includes(`127.0.0.1:${port}`), silent.message);
});

test('logs an unreachable peer once with its address, and once more when it returns', () => {
  let nowMs = 0;
  const logger = new RecordedLogger();
  const reports = new PeerEventLogger(logger, { monotonicMs: () => nowMs, wallMs: () => nowMs });
  const fail = (address: string): void => {
    const error = new KvError('UNAVAILABLE', `${address}: refused`);
    reports.onEvent({ type: 'connectFailed', peer: 2, address, error, retryMs: 1 });
  };
  for (; nowMs < 60_000; nowMs += 1_000) fail('a:1');
  assert.equal(logger.messagesAt('warn'), ['node 2 cannot be reached at a:1; retrying']);
  // The warning delay restarts when the address changes, and after the peer has been reachable.
  fail('b:1');
  assert.is(logger.messagesAt('warn').length, 1);
  const back = (): void => reports.onEvent({ type: 'connected', peer: 2, address: 'b:1' });
  back();
  back();
  assert.equal(logger.messagesAt('info'), ['connected to node 2 at b:1']);
  for (; nowMs < 90_000; nowMs += 1_000) fail('b:1');
  back();
  assert.is(logger.messagesAt('warn').length, 2);
  assert.is(logger.messagesAt('info').length, 2);
  reports.onEvent({
    type: 'incomingRefused',
    peer: 3,
    remote: 'c:1',
    code: 'CLUSTER_MISMATCH',
    reason: 'another cluster',
  });
  assert.is(logger.messagesAt('warn').at(-1), 'incomingRefused');
  const closed = { type: 'incomingClosed', remote: 'c:1', reason: 'closed' } as const;
  reports.onEvent({ ...closed, peer: 2 });
  reports.onEvent({ ...closed, peer: FIRST_PROBE_ID });
  assert.is(logger.messagesAt('warn').filter((message) => message === 'incomingClosed').length, 1);
});

test('rate-limits logs about unknown connections without suppressing those about peers', () => {
  let nowMs = 0;
  const logger = new RecordedLogger();
  const reports = new PeerEventLogger(logger, { monotonicMs: () => nowMs, wallMs: () => nowMs });
  const close = (peer: number, reason: string): void =>
    reports.onEvent({ type: 'incomingClosed', peer, remote: 'c:1', reason });
  for (let i = 0; i < 1_000; i++) close(0, `closed by ${i}`);
  close(2, 'closed');
  assert.is(logger.lines.length, 21);
  nowMs = 60_000;
  close(0, 'closed');
  assert.is(logger.lines.at(-1)?.facts?.['linesOmitted'], 980);
});

test.run();
