/** Tests that every interface refuses a removed name, and names its successor. */
// needs: nats-server

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { open, startServer } from '../../src/index.ts';
import { startTestCluster } from '../../src/server/testing/test_cluster.ts';
import { World } from '../../src/sim.ts';
import { NatsLab } from '../api/nats/nats_lab.ts';
import { RestClient } from '../api/rest/rest_client.ts';
import { requireBinaries } from '../support/binaries.ts';
import { rejects } from '../support/outcomes.ts';
import { kvorum, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

const COUNTED: object = { prefix: '', limit: 1, counted: true };
const TXNS: readonly (readonly [request: object, refusal: RegExp])[] = [
  [{ then: [{ type: 'range', ...COUNTED }] }, /no option counted: use withTotal/],
  [{ compare: [{ key: 'a', version: 1, is: '>' }], then: [] }, /no option is: use op/],
];

test('the library refuses upkeep, counted and is', async () => {
  const store = await open({ memory: true });
  try {
    assert.throws(() => Reflect.get(store, 'upkeep'), /use store\.maintenance/);
    assert.match((await rejects(store.range(COUNTED), 'INVALID_ARGUMENT')).message, 'use withTotal');
    for (const [request, refusal] of TXNS)
      assert.match((await rejects(store.txn({ then: [], ...request }), 'INVALID_ARGUMENT')).message, refusal);
  } finally {
    await store.close();
  }
});

test('the library refuses the section door', async () => {
  const config: object = { door: { maxConnections: 6 }, server: { clientListen: '127.0.0.1:0' } };
  for (const start of [
    async () => (await open({ memory: true, config })).close(),
    async () => (await startServer({ path: temporaryDirectory(), config })).stop(),
    async () => new World({ seed: 1, config }),
    async () => (await startTestCluster({ config: { ...config, server: {} } })).close(),
  ])
    assert.match((await rejects(start, 'CONFIG_INVALID')).message, 'door (use server)');
});

test('the command refuses door in a file and in a variable', async () => {
  const file = join(temporaryDirectory(), 'kvorum.yaml');
  writeFileSync(file, 'door:\n  maxConnections: 6\n');
  const ofFile = await kvorum(['config', 'print', '--config', file]);
  assert.match(ofFile.stderr, /line 1: .*door \(use server\)/);
  assert.is.not(ofFile.status, 0);
  for (const name of ['MAX_CONNECTIONS', 'CONSOLE']) {
    const { status, stderr } = await kvorum(['config', 'print'], { env: { [`KVORUM_DOOR_${name}`]: '6' } });
    assert.match(stderr, `KVORUM_DOOR_${name} is not a known setting: use KVORUM_SERVER_${name}`);
    assert.is.not(status, 0);
  }
});

const binaries = requireBinaries(['nats-server']);
if (binaries !== undefined)
  test('REST and NATS refuse counted and is', async () => {
    const lab = await NatsLab.start(binaries['nats-server']);
    try {
      const asJson = { headers: { 'Content-Type': 'application/json' } };
      for (const [request, refusal] of TXNS) {
        assert.match((await new RestClient(lab.testServer.tcp).post('txn', request, 400)).detail, refusal);
        assert.match((await lab.message('txn', JSON.stringify(request), asJson)).string(), refusal);
      }
    } finally {
      await lab.stop();
    }
  });

test.run();
