// alone: it measures the heap
/** Tests that the calls of HTTP/2 which wait for a leader are counted at no less than their heap. */

import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { Worker } from 'node:worker_threads';
import * as assert from 'uvu/assert';
import { silentLogger } from '../../src/foundation/observability/logger.ts';
import { startServer } from '../../src/server/start_server.ts';
import { clientHeap } from '../../src/storage/heap_account.ts';
import { freePorts } from '../support/free_ports.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';

const CALLS = 900;
/** It runs in a thread, whose heap is not the node's. */
const CLIENT = `
  const { address, head, body } = require('node:worker_threads').workerData;
  const session = require('node:http2').connect('http://' + address);
  for (let n = 0; n < ${CALLS}; n++) session.request(head, { endStream: false }).end(body);`;

const grpc = (method: string) => ({
  head: { ':method': 'POST', ':path': `/etcdserverpb.KV/${method}`, 'content-type': 'application/grpc' },
  body: Uint8Array.of(0, 0, 0, 0, 3, 10, 1, 97),
});
const REQUESTS = {
  'gRPC reads': grpc('Range'),
  'gRPC writes': grpc('Put'),
  "the gateway's reads": { head: { ':method': 'POST', ':path': '/v3/kv/range' }, body: '{"key":"YQ=="}' },
  "the gateway's writes": { head: { ':method': 'POST', ':path': '/v3/kv/put' }, body: '{"key":"YQ=="}' },
  'REST reads': { head: { ':method': 'GET', ':path': '/v1/kv/a' }, body: '' },
  'REST writes': { head: { ':method': 'PUT', ':path': '/v1/kv/a' }, body: 'value' },
};

function heapBytes(): number {
  setFlagsFromString('--expose-gc');
  runInNewContext('gc(); gc()');
  return process.memoryUsage().heapUsed;
}

for (const [name, request] of Object.entries(REQUESTS))
  test(`counts the heap of ${name}, and releases it`, async () => {
    const [client, peer, ...missing] = (await freePorts(4)).map((port) => `127.0.0.1:${port}`);
    const members = [
      { id: 1, clientAddress: client!, peerAddress: peer! },
      { id: 2, clientAddress: missing[0]!, peerAddress: missing[1]! },
    ];
    let begun = 0;
    const server = await startServer({
      path: temporaryDirectory(),
      founders: { id: 1, members },
      config: { server: { clientListen: client!, peerListen: peer! }, node: { requestTimeoutMs: 120_000 } },
      logger: silentLogger,
      middleware: [{ begin: () => void begun++ }],
    });
    const idleBytes = clientHeap.heldBytes;
    const workers: Worker[] = [];
    const call = async (): Promise<void> => {
      workers.push(new Worker(CLIENT, { eval: true, workerData: { ...request, address: client } }));
      await until(() => begun === workers.length * CALLS, 'the calls begin', 30_000);
    };
    try {
      // The first connection pays for the code.
      await call();
      const [usedBefore, countedBefore] = [heapBytes(), clientHeap.heldBytes];
      await call();
      await call();
      const used = (heapBytes() - usedBefore) / (2 * CALLS);
      const counted = (clientHeap.heldBytes - countedBefore) / (2 * CALLS);
      assert.ok(used <= counted, `a call takes ${used} bytes and counts as ${counted}`);
    } finally {
      await Promise.all(workers.map((worker) => worker.terminate()));
      await server.stop();
    }
    assert.is(clientHeap.heldBytes, idleBytes);
  });

test.run();
