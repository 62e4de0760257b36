/** Tests that commands without a running node refuse a peer address with an unknown scheme. */
import { existsSync, writeFileSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { startTestServer } from '../api/conformance/one_server.ts';
import { killAll, kvorum, reuseCommandProcess, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

reuseCommandProcess();
test.after(() => killAll());

async function run(status: number, ...args: string[]): Promise<string> {
  const ended = await kvorum(args);
  assert.is(ended.status, status, ended.stderr);
  return ended.stderr;
}

test('restores for a custom scheme only when --transport names it', async () => {
  const directory = temporaryDirectory();
  const [file, data] = [`${directory}/snapshot`, `${directory}/data`];
  const node = await startTestServer();
  await run(0, '--endpoints', node.tcp, 'snapshot', 'save', file).finally(() => node.stop());
  const restore = (status: number, second: string, ...flags: string[]) =>
    run(
      status,
      'restore',
      file,
      '--data',
      data,
      '--cluster',
      `1=nats://a/127.0.0.1:1,2=${second}/127.0.0.1:2`,
      ...flags,
    );
  assert.match(await restore(1, 'nat://b'), /node 2 is "nat:\/\/b".*--transport nat/);
  assert.match(await restore(1, 'unix://b,unx://b', '--transport', 'unix'), '"unx://b"');
  assert.match(await run(1, 'restore', file, '--data', data, '--transport', 'unix'), 'requires --cluster');
  assert.not.ok(existsSync(data));
  await restore(0, 'unix://b', '--transport', 'unix');
});

test('refuses settings with a scheme that kvorum serve lacks', async () => {
  const file = `${temporaryDirectory()}/kvorum.yaml`;
  writeFileSync(file, 'server:\n  peerAdvertise: nat://a\n');
  for (const command of [['check'], ['print', '--config']])
    assert.match(await run(1, 'config', ...command, file), 'server.peerAdvertise is "nat://a"');
  writeFileSync(file, 'server:\n  peerAdvertise: tcp://127.0.0.1:1\n');
  await run(0, 'config', 'check', file);
});

test.run();
