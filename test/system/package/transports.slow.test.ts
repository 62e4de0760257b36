/** Uses the transports, the WebSocket example and the cluster for tests from the packed file. */
// needs: nats-server
import { cpSync, mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { transformSync } from 'esbuild';
import * as assert from 'uvu/assert';
import { requireBinaries } from '../../support/binaries.ts';
import { freePorts } from '../../support/free_ports.ts';
import { NatsServer } from '../../support/nats_server.ts';
import { temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { ROOT } from '../docs/blocks.ts';
import { UserShell } from './user_shell.ts';

const project = temporaryDirectory();
const shell = new UserShell();
const run = (script: string): Promise<string> =>
  shell.run(script, project).catch((error) => Promise.reject(new Error(`${error.message}\n${error.stdout}`)));

test.before(async () => {
  mkdirSync(join(project, 'node_modules/kvorum'), { recursive: true });
  await shell.run(`npm pack --silent --ignore-scripts --pack-destination '${project}'`, ROOT);
  await run('tar xzf kvorum-*.tgz --strip-components 1 -C node_modules/kvorum');
  for (const name of ['@nats-io', 'pino', 'ws', 'vitest'])
    symlinkSync(join(ROOT, 'node_modules', name), join(project, 'node_modules', name));
  for (const folder of ['examples/websocket_transport', 'test/system/package/programs'])
    cpSync(join(ROOT, folder), project, { recursive: true });
  writeFileSync(join(project, 'package.json'), '{ "type": "module" }');
});

const binaries = requireBinaries(['nats-server']);
if (binaries !== undefined)
  test('loses and doubles nothing over memory, TCP, NATS and WebSocket when the leader stops', async () => {
    const nats = await NatsServer.start(binaries['nats-server']);
    const variables = `NATS_SERVER=${nats.address} FREE_PORTS=${await freePorts(45)}`;
    const output = await run(`${variables} node --test --test-reporter tap every_transport.mjs`).finally(() =>
      nats.stop(),
    );
    assert.match(output, /^# pass 16\n# fail 0$/m);
  });

test('runs the WebSocket example', async () => {
  assert.is(
    await run(`node main.js ${(await freePorts(6))[0]}`),
    'with three nodes: 1\nwithout the first leader: 2\n',
  );
});

const clusterTest = (runner: string): string => `
  import assert from 'node:assert/strict';
  import { test } from '${runner}';
  import { startTestCluster } from 'kvorum';
  import { memoryNetwork, transportConformance } from 'kvorum/transports';

  test('counts through a failover', async () => {
    await using cluster = await startTestCluster();
    const store = await cluster.connect({ timeoutMs: 30_000 });
    await store.increment('count');
    await cluster.stop(await cluster.leader());
    assert.equal(await store.increment('count'), 2);
  });
  const network = memoryNetwork();
  for (const { name, run } of transportConformance((name) => network.transport(name))) test(name, run);`;

test('runs the cluster for tests and the conformance cases under node --test, with import and require', async () => {
  for (const [format, file] of [
    ['esm', 'cluster.mjs'],
    ['cjs', 'cluster.cjs'],
  ] as const) {
    writeFileSync(
      join(project, file),
      transformSync(clusterTest('node:test'), { target: 'node26', format }).code,
    );
    assert.match(await run(`node --test --test-reporter tap ${file}`), /^# pass 12\n# fail 0$/m);
  }
});

test('runs the cluster for tests and the conformance cases under Vitest', async () => {
  writeFileSync(join(project, 'cluster.test.ts'), clusterTest('vitest'));
  assert.match(
    await run('NO_COLOR=1 node node_modules/vitest/vitest.mjs run --testTimeout 60000'),
    '12 passed (12)',
  );
});

test.run();
