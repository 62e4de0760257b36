/** Tests that the warning about an empty queue does not change the outcome of a command. */
import * as assert from 'uvu/assert';
import { queue } from '../../src/layers/queue.ts';
import { startTestServer, type TestServer } from '../api/conformance/one_server.ts';
import { killAll, kvorum, reuseCommandProcess } from '../support/processes.ts';
import { test } from '../support/suite.ts';

reuseCommandProcess();

let node: TestServer;
test.before(async () => {
  node = await startTestServer();
});
test.after(async () => {
  await killAll();
  await node.stop();
});

const run = (line: string) => kvorum(['--endpoints', node.tcp, ...line.split(' ')]);

test('pauses a queue whose quota has one request left', async () => {
  assert.is((await run('quota set slow --queue --rate 1')).status, 0);
  assert.is((await run('queue pause slow')).stdout, 'paused\n');
});

test('prints one JSON document when a command fails on an empty queue', async () => {
  const { stderr } = await run('--json queue jobs none --state asleep');
  assert.is(JSON.parse(stderr).error.code, 'INVALID_ARGUMENT');
});

test('warns only when the queue was empty before the command', async () => {
  for (const line of ['queue cancel mails a', 'queue clear mails --yes']) {
    await queue(node.server.store, 'mails').add(1, { id: 'a' });
    assert.is((await run(line)).stderr, '');
    assert.match((await run(line)).stderr, 'has no jobs or schedules');
  }
});

test.run();
