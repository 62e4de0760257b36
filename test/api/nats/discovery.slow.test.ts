/** Tests that the NATS services client discovers the node as a service. */
// needs: nats-server

import { Svcm } from '@nats-io/services';
import * as assert from 'uvu/assert';
import { requireBinaries } from '../../support/binaries.ts';
import { test } from '../../support/suite.ts';
import { getPayload, NatsLab, SUBJECTS } from './nats_lab.ts';

const binaries = requireBinaries(['nats-server']);

if (binaries !== undefined) {
  let lab: NatsLab;
  test.before(async () => {
    lab = await NatsLab.start(binaries['nats-server']);
  });
  test.after(() => lab?.stop());

  test('the NATS services client discovers a node and reads its info and stats', async () => {
    const { clusterId, nodeId } = lab.testServer.server;
    const client = new Svcm(lab.client as never).client({
      strategy: 'count',
      maxMessages: 1,
      maxWait: 2_000,
    });
    const id = `main-${nodeId}`;
    for (const [name, instance] of [[], ['kvorum'], ['kvorum', id]]) {
      const pings = [];
      for await (const ping of await client.ping(name, instance)) pings.push(ping);
      assert.is(pings.length, 1);
      const { type, metadata, version } = pings[0]!;
      assert.is(type, 'io.nats.micro.v1.ping_response');
      assert.match(version, /^\d+\.\d+\.\d+/);
      assert.equal(metadata, { cluster: 'main', node: String(nodeId), clusterId });
    }
    for await (const info of await client.info('kvorum', id)) {
      const get = info.endpoints.find(({ name }) => name === 'get');
      assert.equal(get, { name: 'get', subject: SUBJECTS.call('get'), queue_group: 'kvorum', metadata: {} });
    }
    await lab.message('get', getPayload('a'));
    await lab.message('get', getPayload('a'));
    await lab.message('get', Uint8Array.of(0));
    for await (const stats of await client.stats('kvorum', id)) {
      assert.ok(Date.parse(stats.started) <= Date.now());
      const get = stats.endpoints?.find(({ name }) => name === 'get');
      assert.is(get?.num_requests, 3);
      assert.is(get?.num_errors, 1);
      assert.is(get!.last_error, 'PROTOCOL');
      assert.ok(get!.processing_time > 0);
      assert.is(get?.average_processing_time, Math.round(get!.processing_time / 3));
    }
  });

  test.run();
}
