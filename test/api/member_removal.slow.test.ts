/** Tests that every API refuses a removal that would stop the cluster, and how each one forces it. */
// needs: nats-server
// waits: for a member that is down
import { connect as connectToNats } from '@nats-io/transport-node';
import * as assert from 'uvu/assert';
import { connectAdmin } from '../../src/client/cluster/admin.ts';
import { subjectsOf } from '../../src/foundation/nats/subjects.ts';
import { silentLogger } from '../../src/foundation/observability/logger.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { type Server, startServer } from '../../src/server/start_server.ts';
import { requireBinaries } from '../support/binaries.ts';
import { freePorts } from '../support/free_ports.ts';
import { NatsServer } from '../support/nats_server.ts';
import { codeOf } from '../support/outcomes.ts';
import { kvorum, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { eventually } from '../support/waiting.ts';

const binaries = requireBinaries(['nats-server']);

if (binaries !== undefined)
  test('refuses to remove a working voter while another is down, unless the call is forced', async () => {
    const nats = await NatsServer.start(binaries['nats-server']);
    const bus = await connectToNats({ servers: nats.address });
    const free = (await freePorts(7)).map((port) => `127.0.0.1:${port}`);
    const members = [1, 2, 3].map((id) => ({ id, peerAddress: free.pop()!, clientAddress: free.pop()! }));
    const received: unknown[] = [];
    const servers = await Promise.all(
      members.map(({ id, peerAddress, clientAddress }) =>
        startServer({
          path: `${temporaryDirectory()}/node`,
          logger: silentLogger,
          founders: { id, members },
          config: {
            server: { peerListen: peerAddress, clientListen: clientAddress },
            storage: { durability: 'os' },
            nats: { servers: nats.address },
          },
          middleware: [
            { begin: (call) => void (call.operation === 'memberRemove' && received.push(call.request)) },
          ],
        }),
      ),
    );
    const [{ clientAddress: endpoint, store }] = servers as [Server];
    const admin = connectAdmin({ endpoints: [endpoint], ports: realPorts(), timeoutMs: 20_000 });
    const overNats = (call: string, body: object) =>
      bus.request(subjectsOf('main').call(call), JSON.stringify(body), { timeout: 20_000 });
    const overHttp = async (path: string, init: RequestInit): Promise<string> => {
      const response = await fetch(`http://${endpoint}${path}`, init);
      return `${response.status} ${await response.text()}`;
    };
    const withForce = (id: number, force: boolean | string): Promise<string> =>
      overHttp(`/v1/members/${id}?force=${force}`, { method: 'DELETE' });
    const removals: readonly ((id: number, force: boolean) => Promise<string>)[] = [
      (id, force) => codeOf(admin.memberRemove(id, { force })),
      withForce,
      (id, force) => withForce(id, force ? 'Yes' : 'off'),
      async (id, force) => (await overNats('member-remove', { id, force })).string(),
      async (id, force) => {
        const flags = ['--endpoints', endpoint, '--timeout', '20s', ...(force ? ['--force'] : [])];
        return (await kvorum(['member', 'remove', String(id), ...flags])).stderr;
      },
    ];
    try {
      await store.put('key', 'before', { timeoutMs: 30_000 });
      await servers.pop()!.stop();
      await store.put('key', 'node 3 is down', { timeoutMs: 30_000 });
      await eventually('a node on NATS', () => overNats('status', {}));
      const [overEtcd, ...others] = await Promise.all([
        overHttp('/v3/cluster/member/remove', { method: 'POST', body: '{"ID":"2"}' }),
        ...removals.map((remove) => remove(2, false)),
        ...['', 'no'].map((word) => withForce(2, word)),
      ]);
      assert.match(overEtcd, /^503 .*etcdserver: unhealthy cluster/);
      for (const outcome of others) assert.match(outcome, 'MEMBER_UNAVAILABLE');
      for (const word of ['flase', 'undefined']) assert.match(await withForce(2, word), 'INVALID_ARGUMENT');
      // An update needs no check, because members keep the address that works.
      await admin.memberUpdate(2, { peerAddress: free.pop()! });
      await store.put('key', 'after', { timeoutMs: 30_000 });

      received.length = 0;
      for (const remove of removals) assert.match(await remove(9, true), 'MEMBER_NOT_FOUND');
      assert.equal(received, new Array(removals.length).fill({ id: 9, force: true }));
      assert.is((await admin.memberRemove(3, { force: true })).members.length, 2);
    } finally {
      await Promise.all([admin.close(), bus.close(), ...servers.map((server) => server.stop())]);
      await nats.kill();
    }
  });

test.run();
