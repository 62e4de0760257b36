/** One process of the webhook service, and one member of its cluster. */
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { jsonCodec, startServer } from 'kvorum';
import { api } from './api.js';
import { startDelivery } from './delivery.js';

const [id, folder, file = join(import.meta.dirname, 'config.json')] = process.argv.slice(2);
const config = JSON.parse(readFileSync(file, 'utf8'));
const own = config.members.find((member) => member.id === Number(id));
if (!own || !folder) throw new Error('usage: node member.js ID FOLDER [CONFIG]');

const server = await startServer({
  path: join(folder, id),
  founders: { id: own.id, members: config.members.map(({ httpPort, ...member }) => member) },
  codec: jsonCodec(),
  backup: { to: join(folder, 'backup') },
  config: { server: { clientListen: own.clientAddress, peerListen: own.peerAddress } },
});
void server.ended.then((failure) => server.stop().then(() => process.exit(failure ? 1 : 0)));
await server.whenLed(60_000);

const delivery = await startDelivery(server.store, config);
const http = createServer(api(server.store, delivery, config.receivers));
http.listen(own.httpPort, '127.0.0.1', () => console.log(`member ${id} serves port ${own.httpPort}`));

async function stop() {
  http.close().closeAllConnections();
  await delivery.close();
  await server.stop();
  process.exit();
}
process.once('SIGTERM', stop).once('SIGINT', stop);
