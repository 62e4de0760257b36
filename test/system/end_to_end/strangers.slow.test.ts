/**
 * Sends garbage, truncated and oversized frames to the client and peer ports of a live node. The node must
 * close that connection and keep serving the others.
 */
import { connect as dial } from 'node:net';
import * as assert from 'uvu/assert';
import { connect } from '../../../src/index.ts';
import { freePorts } from '../../support/free_ports.ts';
import { killAll, kvorum, serve, statusOf, temporaryDirectory } from '../../support/processes.ts';
import { RecordedWriter } from '../../support/recorded_writer.ts';
import { test } from '../../support/suite.ts';

const CLOSED_WITHIN_MS = 15_000;

/**
 * Sends bytes and waits until the server closes the connection. With `half`, the client half-closes it, as if
 * it had died mid-frame.
 */
function sendAndAwaitClose(port: number, bytes: Uint8Array, half = false): Promise<void> {
  return new Promise((resolve, reject) => {
    const socket = dial(port, '127.0.0.1');
    const timer = setTimeout(() => {
      socket.destroy();
      reject(
        new Error(
          `not closed within ${CLOSED_WITHIN_MS} ms after ${Buffer.from(bytes).toString('hex', 0, 16)}`,
        ),
      );
    }, CLOSED_WITHIN_MS);
    socket.on('error', () => undefined);
    socket.on('close', () => {
      clearTimeout(timer);
      resolve();
    });
    socket.resume();
    if (half) socket.end(bytes);
    else socket.write(bytes);
  });
}

function u32(value: number): Buffer {
  const bytes = Buffer.alloc(4);
  bytes.writeUInt32LE(value);
  return bytes;
}

const HTTP = Buffer.from('GET / HTTP/1.1\r\nHost: a\r\n\r\n'.repeat(40));
const OVERSIZED_FRAME = Buffer.concat([u32(0xffff_fff0), Buffer.alloc(64)]);
const ZEROS = Buffer.alloc(4_096);
const ONES = Buffer.alloc(4_096, 0xff);
const TRUNCATED_FRAME = Buffer.concat([u32(100), Buffer.alloc(10, 1)]);

/** Returns deterministic pseudo-random bytes. */
function noise(seed: number, sizeBytes: number): Buffer {
  let state = seed;
  const bytes = Buffer.alloc(sizeBytes);
  for (let i = 0; i < sizeBytes; i++) {
    state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0;
    bytes[i] = state >>> 24;
  }
  // Half of the inputs get a plausible length prefix, so that the node parses the rest.
  if (seed % 2 === 0) bytes.writeUInt32LE(20 + (seed % 200), 0);
  return bytes;
}

test('closes wrong-protocol connections on the client and peer ports while serving clients', async () => {
  const [clientPort, peerPort] = (await freePorts(2)) as [number, number];
  const node = await serve({ data: `${temporaryDirectory()}/node`, clientPort, peerPort });
  const writer = await RecordedWriter.start([node.endpoint], { lanes: 2 });
  // The client port also serves HTTP (etcd's JSON gateway), so an unknown path gets a 404. Only the peer port
  // rejects HTTP.
  const answer = await fetch(`http://127.0.0.1:${clientPort}/unknown`, { headers: { connection: 'close' } });
  assert.is(answer.status, 404);
  await answer.arrayBuffer();
  await sendAndAwaitClose(peerPort, HTTP);
  for (const port of [clientPort, peerPort]) {
    for (const bytes of [OVERSIZED_FRAME, ZEROS, ONES]) await sendAndAwaitClose(port, bytes);
    for (const bytes of [TRUNCATED_FRAME, TRUNCATED_FRAME.subarray(0, 3), new Uint8Array(0)])
      await sendAndAwaitClose(port, bytes, true);
    const seeds = Array.from({ length: 60 }, (_, i) => i + 1);
    await Promise.all(seeds.map((seed) => sendAndAwaitClose(port, noise(seed, 2_000), true)));
  }
  const [status] = await statusOf([node.endpoint]);
  assert.is(status!.health, 'ok');
  assert.is(status!.pid, node.pid, 'the same process as before');
  const before = writer.acknowledged;
  assert.ok(before > 0);
  await writer.stop();
  await writer.verify();
  await writer.close();
  // The node still serves new clients.
  const other = await connect({ endpoints: [node.endpoint] });
  await other.put('after', 'all');
  await other.close();
  assert.is((await kvorum(['get', 'after', '--endpoints', node.endpoint])).stdout, 'all');
  const ended = await node.command.stop();
  assert.is(ended.status, 0, ended.stderr);
});

test('closes only the offending connection on bad frames after a valid handshake', async () => {
  const [clientPort, peerPort] = (await freePorts(2)) as [number, number];
  const node = await serve({ data: `${temporaryDirectory()}/node`, clientPort, peerPort });
  const bystander = await connect({ endpoints: [node.endpoint] });
  // HELLO: versions 1 to 1, frames up to 1 MiB, a name of one byte (docs/reference/binary_protocol.md).
  const greeting = await captureHello(clientPort);
  const frame = (opcode: number, payload: Uint8Array): Buffer => {
    const head = Buffer.alloc(9);
    head.writeUInt32LE(payload.length + 5, 0);
    head.writeUInt8(opcode, 4);
    head.writeUInt32LE(7, 5);
    return Buffer.concat([greeting, head, payload]);
  };
  for (const opcode of [0x01, 0x10, 0x11, 0x12, 0x13, 0x15, 0x23, 0x77, 0x81]) {
    for (let seed = 1; seed <= 12; seed++)
      await sendAndAwaitClose(clientPort, frame(opcode, noise(seed * 2 + 1, seed * 9)), true);
  }
  await sendAndAwaitClose(clientPort, Buffer.concat([greeting, OVERSIZED_FRAME]));
  await bystander.put('still', 'here');
  await bystander.close();
  assert.is((await node.command.stop()).status, 0);
});

/** Captures the HELLO frame that a real client sends. */
async function captureHello(port: number): Promise<Buffer> {
  const { createServer } = await import('node:net');
  return new Promise((resolve, reject) => {
    const server = createServer((socket) => {
      socket.once('data', (chunk: Buffer) => {
        socket.destroy();
        server.close();
        resolve(chunk);
      });
      socket.on('error', () => undefined);
    });
    server.listen(0, '127.0.0.1', () => {
      const address = server.address();
      const own = typeof address === 'object' && address !== null ? address.port : 0;
      assert.is.not(own, port);
      connect({ endpoints: [`127.0.0.1:${own}`], timeoutMs: 500 }).then(
        () => reject(new Error('nobody greets there')),
        () => undefined,
      );
    });
  });
}

test.after(killAll);

test.run();
