/** Runs three nodes over WebSocket, and counts on after the leader has stopped. Usage: node main.js [PORT] */
import { randomUUID } from 'node:crypto';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { connect, startServer } from 'kvorum';
import { webSocketTransport } from './transport.js';

const firstPort = Number(process.argv[2] ?? 7500);
const members = [0, 1, 2].map((at) => ({
  id: at + 1,
  clientAddress: `127.0.0.1:${firstPort + 2 * at}`,
  peerAddress: `ws://127.0.0.1:${firstPort + 2 * at + 1}/raft`,
}));
const secret = randomUUID();
const folder = mkdtempSync(join(tmpdir(), 'kvorum-websocket-'));
process.on('exit', () => rmSync(folder, { recursive: true }));

const servers = await Promise.all(
  members.map(({ id, clientAddress, peerAddress }) =>
    startServer({
      path: join(folder, String(id)),
      founders: { members },
      transport: webSocketTransport(peerAddress, { secret }),
      config: { server: { clientListen: clientAddress } },
    }),
  ),
);
await servers[0].whenLed(30_000);
const store = await connect({ endpoints: members.map(({ clientAddress }) => clientAddress) });
console.log('with three nodes:', await store.increment('visits'));

const { leader } = servers[0].service.summary();
await servers[leader - 1].stop();
console.log('without the first leader:', await store.increment('visits'));

await store.close();
await Promise.all(servers.map((server) => server.stop()));
