/** A client, a node or a NATS server that fails must not take the healthy ones with it. */
// needs: nats-server
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { type AddressInfo, connect as dial, type Socket } from 'node:net';
import { createServer } from 'node:tls';
import { connect as connectNats } from '@nats-io/transport-node';
import * as assert from 'uvu/assert';
import { connect } from '../../../src/client/connect.ts';
import type { NatsConnectOptions } from '../../../src/client/connect_with.ts';
import { messageOf } from '../../../src/foundation/errors.ts';
import {
  decodePacket,
  encodeOpen,
  encodeOpened,
  RESET,
  streamIdOf,
} from '../../../src/foundation/nats/packet.ts';
import { QUEUE_GROUP, subjectsOf } from '../../../src/foundation/nats/subjects.ts';
import { startTestServer } from '../../api/conformance/one_server.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { testCertificates } from '../../support/certificates.ts';
import { NatsServer } from '../../support/nats_server.ts';
import { test } from '../../support/suite.ts';
import { until } from '../../support/waiting.ts';

const binaries = requireBinaries(['nats-server']);
const SUBJECTS = subjectsOf('main');
const WINDOW_BYTES = 65_536;

/** Starts a NATS server and a node, and waits until the node serves clients. */
async function setUp(stack: Cleanups, config = '', login = {}) {
  const broker = await NatsServer.start(binaries!['nats-server'], config);
  stack.push(() => broker.stop());
  const node = await startTestServer({ nats: { servers: broker.address, ...login } });
  stack.push(() => node.stop());
  const open = async (nats: Partial<NatsConnectOptions> = {}, timeoutMs = 30_000) => {
    const store = await connect({ nats: { servers: [broker.address], ...login, ...nats }, timeoutMs });
    stack.push(() => store.close());
    return store;
  };
  return { broker, open, store: await open() };
}

type Cleanups = (() => unknown)[];

function scenario(title: string, run: (stack: Cleanups) => Promise<void>): void {
  if (binaries === undefined) return;
  test(title, async () => {
    const stack: Cleanups = [];
    try {
      await run(stack);
    } finally {
      for (const end of stack.reverse()) await end();
    }
  });
}

scenario("keeps the other clients' streams when one client is gone", async (stack) => {
  const { broker, store } = await setUp(stack);
  for (let n = 0; n < 12; n++) await store.put(`file/${n}`, Buffer.alloc(1_000_000, n));
  const plain = await connectNats({ servers: broker.address });
  stack.push(() => plain.close());
  let bytes = 0;
  // Unlike a watch, a snapshot does not resume on a new stream.
  for await (const chunk of (await store.snapshot()).chunks) {
    if (bytes === 0) {
      plain.publish(SUBJECTS.stream(), encodeOpen(7, WINDOW_BYTES), { reply: '_INBOX.nobody' });
      await plain.request(SUBJECTS.call('status'), Uint8Array.of(0), { timeout: 30_000 });
    }
    bytes += chunk.length;
  }
  assert.ok(bytes > 0);
});

scenario('passes over a node that hangs, and resets the stream that it opens later', async (stack) => {
  const { broker, open } = await setUp(stack);
  const hung = await connectNats({ servers: broker.address });
  stack.push(() => hung.close());
  const unanswered: { id: number; reply: string }[] = [];
  const resets = new Set<number>();
  hung.subscribe(SUBJECTS.stream(), {
    queue: QUEUE_GROUP,
    callback: (_, { data, reply }) => void unanswered.push({ id: streamIdOf(data), reply: reply! }),
  });
  hung.subscribe('late', {
    callback: (_, { data }) => void (decodePacket(data).kind === RESET && resets.add(streamIdOf(data))),
  });
  await hung.flush();
  const stores = await Promise.all(Array.from({ length: 24 }, () => open({}, 15_000)));
  assert.ok(unanswered.length > 0);
  for (const { id, reply } of unanswered)
    hung.publish(reply, encodeOpened(id, WINDOW_BYTES), { reply: 'late' });
  await until(() => unanswered.every(({ id }) => resets.has(id)), 'the resets');
  await Promise.all(stores.map((store) => store.put('key', 'value')));
});

scenario('leaves a NATS server through which no node answers', async (stack) => {
  const { broker, open } = await setUp(stack);
  const routeless = await NatsServer.start(binaries!['nats-server']);
  stack.push(() => routeless.stop());
  // The library takes either server first.
  const servers = [routeless.address, broker.address];
  await Promise.all(Array.from({ length: 16 }, async () => (await open({ servers })).put('key', 'value')));
});

scenario('uses its own inbox prefix, and names a subscription that the server refuses', async (stack) => {
  const permissions = '{ publish: "kvorum.main.v1.>", subscribe: "_INBOX_shop.>" }';
  const users = `{ user: node, password: pw }, { user: shop, password: pw, permissions: ${permissions} }`;
  const { open } = await setUp(stack, `authorization { users: [${users}] }`, {
    user: 'node',
    password: 'pw',
  });
  await (await open({ user: 'shop', inboxPrefix: '_INBOX_shop' })).put('key', 'value');
  const problemOf = (inboxPrefix: unknown) =>
    open({ user: 'shop', inboxPrefix: inboxPrefix as string }, 2_000).then(() => 'connected', messageOf);
  assert.match(await problemOf(undefined), /Violation for Subscription to "_INBOX\.\w+\.\*"/);
  for (const wrong of ['', 'a b', 'a.*', 'a.>', 'a.', 'kvorum.main', '$SYS', 7])
    assert.match(await problemOf(wrong), /^nats\.inboxPrefix must be/);
});

scenario('starts with the TLS handshake if it is told to, and checks the certificate', async (stack) => {
  const { ca, issue, remove } = await testCertificates();
  stack.push(remove);
  const files = await issue('front', { usage: 'server', hosts: ['127.0.0.1'] });
  const config = `tls { cert_file: "${files.certificate}", key_file: "${files.key}" }\nallow_non_tls: true`;
  const { broker, open } = await setUp(stack, config, { tlsCaFile: ca.certificate });
  // Like a server with `handshake_first`, which needs NATS 2.10, this says nothing before the handshake.
  const sockets: Socket[] = [];
  const front = createServer(
    { cert: readFileSync(files.certificate), key: readFileSync(files.key) },
    (outer) => {
      const inner = dial(Number(broker.address.split(':')[1]), '127.0.0.1');
      for (const socket of [outer, inner]) sockets.push(socket.on('error', () => socket.destroy()));
      outer.pipe(inner).pipe(outer);
    },
  );
  await once(front.listen(0, '127.0.0.1'), 'listening');
  stack.push(() => [front.close(), sockets.map((socket) => socket.destroy())]);
  const { port } = front.address() as AddressInfo;
  const tls = { tlsCaFile: ca.certificate, tlsHandshakeFirst: true };
  const second = await startTestServer({ nats: { servers: `127.0.0.1:${port}`, cluster: 'second', ...tls } });
  stack.push(() => second.stop());
  await (await open({ servers: [`127.0.0.1:${port}`], cluster: 'second', ...tls })).put('key', 'value');
  const misnamed = open({ servers: [`localhost:${port}`], ...tls }, 2_000);
  assert.match(await misnamed.then(() => 'connected', messageOf), /does not match certificate/);
});

test.run();
