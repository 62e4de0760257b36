/** One process of the application, and one member of its cluster. Usage: node member.js ID FOLDER [PORT] */
import { join } from 'node:path';
import { startServer, stringCodec } from 'kvorum';

const [id, folder, firstPort = 7500] = process.argv.slice(2);
const members = [0, 1, 2].map((at) => ({
  id: at + 1,
  clientAddress: `127.0.0.1:${Number(firstPort) + 2 * at}`,
  peerAddress: `127.0.0.1:${Number(firstPort) + 2 * at + 1}`,
}));
const own = members.find((member) => member.id === Number(id));
if (own === undefined || folder === undefined) throw new Error('usage: node member.js 1|2|3 FOLDER [PORT]');

const server = await startServer({
  path: join(folder, id),
  founders: { id: own.id, members },
  config: { server: { clientListen: own.clientAddress, peerListen: own.peerAddress } },
});
await server.whenLed(60_000);
const store = server.store.withCodec(stringCodec);

const lease = await store.leases.keepAlive(await store.leases.grant({ ttlMs: 10_000 }));
await store.put(`instances/${id}`, String(process.pid), { lease });

/** The others already count this process as gone, so its supervisor must start it again. */
function onLost() {
  console.error(`member ${id} has lost its lease: ${lease.signal.reason}`);
  process.exit(1);
}
lease.signal.addEventListener('abort', onLost);

process.once('SIGTERM', async () => {
  lease.signal.removeEventListener('abort', onLost);
  lease.close();
  // Without a majority this fails, and the lease expires later.
  await store.leases.revoke(lease).catch((error) => console.error(error.message));
  await server.stop();
});
console.log(`member ${id} is ready`);
