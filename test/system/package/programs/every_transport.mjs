/** One test body on three nodes over each transport, for `node --test` in a project with the packed file. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { connect, startServer, stringCodec } from 'kvorum';
import { memoryNetwork, natsTransport, tcpTransport, transportConformance } from 'kvorum/transports';
import { webSocketTransport } from './transport.js';

const ports = process.env.FREE_PORTS.split(',');
const freeAddress = () => `127.0.0.1:${ports.pop()}`;
const network = memoryNetwork();
const transports = {
  memory: (name) => network.transport(name),
  TCP: () => tcpTransport(freeAddress()),
  NATS: (node) => natsTransport({ servers: [process.env.NATS_SERVER], node }),
  WebSocket: () => webSocketTransport(`ws://${freeAddress()}/raft`, { secret: 'shared' }),
};
const COUNTERS = ['count/a', 'count/b'];
const CALLERS = 4;
const EXPECTED = Array.from({ length: 200 }, (_, at) => at + 1);

for (const [kind, create] of Object.entries(transports))
  test(`counts and watches over ${kind} while the leader stops`, async (t) => {
    const own = ['a', 'b', 'c'].map(create);
    const members = own.map(({ address }, at) => ({
      id: at + 1,
      peerAddress: address,
      clientAddress: freeAddress(),
    }));
    const servers = await Promise.all(
      members.map(({ id, clientAddress }, at) =>
        startServer({
          path: `${kind}/${id}`,
          founders: { members },
          transport: own[at],
          config: { server: { clientListen: clientAddress } },
        }),
      ),
    );
    t.after(() => Promise.all(servers.map((server) => server.stop())));
    const endpoints = members.map(({ clientAddress }) => clientAddress);
    const store = await connect({ endpoints, keys: 'utf8', codec: stringCodec, timeoutMs: 60_000 });
    await store.put('ready', 'yes');
    const changes = store.watch({ prefix: 'count/' });
    const seen = Object.fromEntries(COUNTERS.map((key) => [key, []]));
    const watching = (async () => {
      for await (const { key, value } of changes) {
        if (key === 'count/end') break;
        seen[key].push(Number(value));
      }
    })();

    let stopped;
    const count = async (key) => {
      const results = [];
      while (results.length < EXPECTED.length / CALLERS) {
        results.push(await store.increment(key));
        if (results.length === 10) stopped ??= servers[servers[0].service.summary().leader - 1].stop();
        if (results.length === 40) await stopped;
      }
      return results;
    };
    const results = await Promise.all(
      COUNTERS.map((key) => Promise.all(Array(CALLERS).fill(key).map(count))),
    );
    await store.put('count/end', '');
    await watching;
    for (const [at, key] of COUNTERS.entries()) {
      assert.deepEqual(
        results[at].flat().sort((a, b) => a - b),
        EXPECTED,
      );
      assert.deepEqual(seen[key], EXPECTED);
      assert.equal(await store.get(key), '200');
    }
    await store.close();
  });

for (const { name, run } of transportConformance(transports.WebSocket, { timeoutMs: 20_000 }))
  test(`WebSocket ${name}`, run);

test('WebSocket refuses a peer with another secret', async () => {
  const [{ run }] = transportConformance((secret) => webSocketTransport(`ws://${freeAddress()}`, { secret }));
  await assert.rejects(run, /401/);
});
