/**
 * Runs the cases of cases.ts through every door of one store: embedded API, client protocol, gRPC, JSON
 * gateway, REST and NATS. To cover a new door, add a `ApiClient` implementation to the list below.
 */
// needs: nats-server

import { connect as connectNats, type NatsConnection } from '@nats-io/transport-node';
import * as assert from 'uvu/assert';
import { connect } from '../../../src/client/connect.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { NatsServer } from '../../support/nats_server.ts';
import { test } from '../../support/suite.ts';
import type { ApiClient } from './api_client.ts';
import { CaseRunner } from './case_runner.ts';
import { CASES } from './cases.ts';
import { EtcdApiClient } from './etcd_api_client.ts';
import { grpcTransport, jsonTransport } from './etcd_transport.ts';
import { natsFetch } from './nats_fetch.ts';
import { startTestServer, type TestServer } from './one_server.ts';
import { RestApiClient } from './rest_api_client.ts';
import { StoreApiClient } from './store_api_client.ts';

/** Low limits make oversized requests cheap to build. */
const LIMITS = {
  maxKeyBytes: 1_024,
  maxValueBytes: 65_536,
  maxCommandBytes: 131_072,
  maxTxnOperations: 200,
};
const binaries = requireBinaries(['nats-server']);
let nats: NatsServer | undefined;
let one: TestServer;
let runner: CaseRunner;
let caller: NatsConnection | undefined;
const doors: ApiClient[] = [];

test.before(async () => {
  nats = binaries && (await NatsServer.start(binaries['nats-server']));
  const servers = nats === undefined ? [] : [nats.address];
  one = await startTestServer({ limits: LIMITS, nats: { servers: servers.join() } });
  const { tcp, etcd, server } = one;
  runner = new CaseRunner(() => server.service.status().revision);
  doors.push(
    new StoreApiClient('embedded', one.embedded()),
    new StoreApiClient('tcp', await connect({ endpoints: [tcp] })),
    new EtcdApiClient(grpcTransport(etcd)),
    new EtcdApiClient(jsonTransport(etcd)),
    new RestApiClient(tcp),
  );
  if (nats === undefined) return;
  caller = await connectNats({ servers });
  doors.push(
    new StoreApiClient('nats', await connect({ nats: { servers } })),
    new RestApiClient(tcp, 'calls over nats', natsFetch(caller)),
  );
});

test.after(async () => {
  for (const api of doors) await api.close();
  await caller?.close();
  await one.stop();
  await nats?.stop();
});

test('the API conformance suite gives each case a name of its own', () => {
  const names = new Set(CASES.map(({ name }) => name));
  assert.is(names.size, CASES.length);
});

for (const one of CASES) {
  test(one.name, async () => {
    for (const api of doors) {
      // Requests that a door does not support fall back to the first door.
      const { said, expected } = await runner.run(api, doors[0] as ApiClient, one);
      assert.equal(said, expected, `through ${api.name}`);
    }
  });
}

test.run();
