// alone: it slows the check of tokens, and reads the process's accounts of the heap
/** Tests that a call which waits or streams ends if its client has left while the node checked its token. */

import { connect as connectHttp2 } from 'node:http2';
import { connect as connectTcp } from 'node:net';
import * as assert from 'uvu/assert';
import { NodeAuthService } from '../../src/node/calls/auth_service.ts';
import { clientHeap, parsedHeap, workerHeap } from '../../src/storage/heap_account.ts';
import { test } from '../support/suite.ts';
import { eventually, turns, until } from '../support/waiting.ts';
import { startTestServer, type TestServer } from './conformance/one_server.ts';

type Call = readonly [method: string, path: string, body?: object];

const CALLS: readonly Call[] = [
  ['GET', '/v1/watch?prefix=a'],
  ['GET', '/v1/snapshot'],
  ['POST', '/v1/locks/taken'],
  ['POST', '/v1/queues/empty/claims?wait=50s'],
  ['POST', '/v3/watch', { create_request: { key: btoa('a') } }],
  ['POST', '/v3/lock/lock', { name: btoa('taken') }],
  ['POST', '/v3/election/observe', { name: btoa('taken') }],
];

/** Each sends a request, and returns the function that drops its connection. */
const CLIENTS: Record<string, (call: Call) => () => void> = {
  'HTTP/1.1': (call) => sendHttp1('', call),
  'HTTP/1.1 behind another request': (call) =>
    sendHttp1('GET /v1/watch HTTP/1.1\r\nhost: localhost\r\n\r\n', call),
  'HTTP/2'([method, path, body]) {
    const session = connectHttp2(`http://${lab.etcd}`);
    session
      .request({ ':method': method, ':path': path, authorization: 'Bearer slow' }, { endStream: false })
      .end(JSON.stringify(body));
    return () => session.destroy();
  },
};

function sendHttp1(before: string, [method, path, body]: Call): () => void {
  const text = JSON.stringify(body) ?? '';
  const socket = connectTcp(Number(lab.etcd.split(':')[1]), '127.0.0.1').resume();
  const fields = `host: localhost\r\nauthorization: Bearer slow\r\ncontent-length: ${text.length}`;
  socket.write(`${before}${method} ${path} HTTP/1.1\r\n${fields}\r\n\r\n${text}`);
  return () => socket.destroy();
}

let lab: TestServer;
const checks: (() => void)[] = [];
NodeAuthService.prototype.identify = () => new Promise((resolve) => checks.push(() => resolve(undefined)));
test.before.each(async () => {
  lab = await startTestServer();
  const init = { method: 'POST', headers: { connection: 'close' } };
  assert.is((await fetch(`http://${lab.etcd}/v1/locks/taken`, init)).status, 200);
});
test.after.each(() => lab.stop());

async function held(): Promise<string[]> {
  const metrics = await (
    await fetch(`http://${lab.etcd}/metrics`, { headers: { connection: 'close' } })
  ).text();
  const account = /^kvorum_(watches|calls_running|memory_held_bytes\{part="(snapshots|responses)"\}).* [1-9]/;
  return metrics.split('\n').filter((line) => account.test(line));
}

for (const [name, send] of Object.entries(CLIENTS))
  for (const call of CALLS)
    test(`ends ${call[1]} when its client over ${name} has left before it began`, async () => {
      await until(() => clientHeap.heldBytes === 0, 'the node is idle');
      const leave = send(call);
      await until(() => checks.length > 0, 'the node checks the token');
      leave();
      await until(() => clientHeap.heldBytes === 0, 'the node has seen the client leave');
      for (let round = 0; round < 20; round++) {
        for (const finish of checks.splice(0)) finish();
        await turns(2);
      }
      await eventually('the call has ended', async () => (await held()).length === 0 || undefined);
      assert.is(workerHeap.heldBytes + parsedHeap.heldBytes, 0);
    });

test.run();
