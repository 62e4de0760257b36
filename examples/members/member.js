/** One process of the application, and one member of its cluster. Usage: node member.js ID FOLDER [PORT] */
import { join } from 'node:path';
import { startServer, stringCodec } from 'kvorum';

const [id, folder, firstPort = 7500] = process.argv.slice(2);
if (!(Number(id) >= 1) || folder === undefined) throw new Error('usage: node member.js ID FOLDER [PORT]');

const memberOf = (number) => ({
  id: number,
  clientAddress: `127.0.0.1:${Number(firstPort) + 2 * number - 2}`,
  peerAddress: `127.0.0.1:${Number(firstPort) + 2 * number - 1}`,
});
const members = [1, 2, 3].map(memberOf);
const own = memberOf(Number(id));

const server = await startServer({
  path: join(folder, id),
  // Three processes found the cluster, and any others join it.
  ...(own.id <= members.length
    ? { founders: { id: own.id, members } }
    : { join: members.map(({ clientAddress }) => clientAddress) }),
  keys: 'utf8',
  codec: stringCodec,
  config: { server: { clientListen: own.clientAddress, peerListen: own.peerAddress } },
});
void server.ended.then((failure) => server.stop().then(() => process.exit(failure ? 1 : 0)));
await server.whenLed(60_000);
const { store } = server;

const lease = await store.leases.keepAlive(await store.leases.grant({ ttlMs: 10_000 }));
await store.put(`instances/${id}`, String(process.pid), { lease });

/** The others already count this process as gone, so its supervisor must start it again. */
function onLost() {
  console.error(`member ${id} has lost its lease: ${lease.signal.reason}`);
  process.exit(1);
}
lease.signal.addEventListener('abort', onLost);

async function withdraw() {
  lease.signal.removeEventListener('abort', onLost);
  lease.close();
  // Without a majority this fails, and the lease expires later.
  await store.leases.revoke(lease).catch((error) => console.error(error.message));
}

// A process that will return only stops. One that ends for good leaves, or it would still count as a voter.
process.once('SIGTERM', async () => {
  await withdraw();
  await server.stop();
  process.exit();
});
process.on('message', async (command) => {
  if (command === 'members') process.send(await server.members());
  if (command === 'leave') await withdraw().then(() => server.leave({ timeoutMs: 30_000 }));
});
console.log(`member ${id} is ready`);
