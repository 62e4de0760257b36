// alone: it measures the heap
/** Tests that the calls which wait for a leader are counted at no less than their heap. */

import { once } from 'node:events';
import { Worker } from 'node:worker_threads';
import * as assert from 'uvu/assert';
import { silentLogger } from '../../src/foundation/observability/logger.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { startServerOn } from '../../src/server/start_server.ts';
import { NodeDisk } from '../../src/storage/disk/node_disk.ts';
import { clientHeap } from '../../src/storage/heap_account.ts';
import { freePorts } from '../support/free_ports.ts';
import { codeOf } from '../support/outcomes.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';

const CALLS = 300;
const LIBRARY = new URL('../../src/index.js', import.meta.url).href;

/** Returns a program for a thread, whose heap is not the node's. A message starts its calls. */
const client = (prepare: string, call: string): string => `
  const { parentPort, workerData: address } = require('node:worker_threads');
  const dial = () => require('node:net').connect(Number(address.split(':')[1]), '127.0.0.1');
  (async () => {
    ${prepare};
    parentPort.on('message', () => { for (let n = 0; n < ${CALLS}; n++) ${call}; }).postMessage('ready');
  })();`;

const http2 = (head: object, body = "''"): string =>
  client(
    `const session = require('node:http2').connect('http://' + address)`,
    `session.request(${JSON.stringify(head)}, { endStream: false }).end(${body})`,
  );
const grpc = (method: string): string =>
  http2(
    { ':method': 'POST', ':path': `/etcdserverpb.KV/${method}`, 'content-type': 'application/grpc' },
    'Uint8Array.of(0, 0, 0, 0, 3, 10, 1, 97)',
  );
const gateway = (path: string): string => http2({ ':method': 'POST', ':path': path }, `'{"key":"YQ=="}'`);
const binary = (call: string): string =>
  client(
    `const store = await (await import('${LIBRARY}')).connect({ endpoints: [address], timeoutMs: 120_000 });
    await store.put('opens', 'the session')`,
    `store.${call}`,
  );
const GET = JSON.stringify('GET /v1/kv/a HTTP/1.1\r\nhost: localhost\r\n\r\n');
const PUT = JSON.stringify('PUT /v1/kv/a HTTP/1.1\r\nhost: localhost\r\ncontent-length: 1\r\n\r\nx');

const CLIENTS = {
  'gRPC reads': grpc('Range'),
  'gRPC writes': grpc('Put'),
  "the gateway's reads": gateway('/v3/kv/range'),
  "the gateway's writes": gateway('/v3/kv/put'),
  'reads over HTTP/2': http2({ ':method': 'GET', ':path': '/v1/kv/a' }),
  'writes over HTTP/2': http2({ ':method': 'PUT', ':path': '/v1/kv/a' }, "'value'"),
  'reads over HTTP/1.1': client('', `dial().write(${GET})`),
  'writes over HTTP/1.1': client('', `dial().write(${PUT})`),
  'pipelined writes': client('const socket = dial()', `socket.write(${PUT})`),
  "the client's ranges": binary("range({ prefix: 'a' })"),
  "the client's puts": binary("put('a', 'value')"),
  "the client's increments": binary("increment('a' + n)"),
};

function heapBytes(): number {
  gc!();
  gc!();
  return process.memoryUsage().heapUsed;
}

for (const [name, program] of Object.entries(CLIENTS))
  test(`counts the heap of ${name}, and releases it`, async () => {
    const addresses = (await freePorts(4)).map((port) => `127.0.0.1:${port}`);
    const members = [1, 2].map((id) => ({
      id,
      clientAddress: addresses.pop()!,
      peerAddress: addresses.pop()!,
    }));
    const idleBytes = clientHeap.heldBytes;
    let running = 0;
    const nodes = await Promise.all(
      members.map(({ id, clientAddress, peerAddress }) =>
        startServerOn(
          { ports: realPorts(), disk: new NodeDisk() },
          {
            path: temporaryDirectory(),
            founders: { id, members },
            config: {
              server: { clientListen: clientAddress, peerListen: peerAddress },
              node: { requestTimeoutMs: 120_000 },
              raft: { tickMs: 10 },
            },
            logger: silentLogger,
            middleware: [{ begin: () => void running++, end: () => void running-- }],
          },
        ),
      ),
    );
    const { server } = nodes[0]!;
    const workers = [0, 1, 2, 3].map(
      () => new Worker(program, { eval: true, workerData: server.clientAddress }),
    );
    const call = async (worker: Worker): Promise<void> => {
      const wanted = running + CALLS;
      worker.postMessage('go');
      await until(() => running >= wanted, 'the calls begin', 30_000);
    };
    try {
      await Promise.all([server.whenLed(), ...workers.map((worker) => once(worker, 'message'))]);
      await nodes[1]!.kill();
      const isLeaderless = async () => (await codeOf(server.whenLed(1))) === 'NO_LEADER';
      await until(isLeaderless, 'the leader is gone', 30_000);
      // The first client pays for the code.
      await call(workers[0]!);
      const [usedBefore, countedBefore] = [heapBytes(), clientHeap.heldBytes];
      for (const worker of workers.slice(1)) await call(worker);
      const [used, counted] = [heapBytes() - usedBefore, clientHeap.heldBytes - countedBefore];
      assert.ok(used <= counted, `the calls take ${used} bytes and count as ${counted}`);
    } finally {
      await Promise.all(workers.map((worker) => worker.terminate()));
      await Promise.all(nodes.map(({ kill }) => kill()));
    }
    assert.is(clientHeap.heldBytes, idleBytes);
  });

test.run();
