/** Starts the web server and the workers, and stops them on Ctrl-C. */
import cluster from 'node:cluster';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { Server } from 'node:net';
import { stringCodec } from 'kvorum';
import { openShop } from './shop.js';
import { openStore } from './store.js';
import { webApp } from './web.js';

const { env } = process;
const store = await openStore(env);
const shop = await openShop(store, {
  ordersPerMinute: Number(env.SHOP_ORDERS_PER_MINUTE ?? 30),
  reportCron: env.SHOP_REPORT_CRON ?? '0 18 * * *',
});

// A job may run twice. A real mailer would get the job's id as its idempotency key, and its signal.
async function sendMail(job) {
  console.log(`mail to ${job.payload.to}: order ${job.payload.order}`);
  await shop.countMail(job);
}
async function report() {
  console.log(`report: ${await shop.mailCount()} orders confirmed`);
}
const workers = [
  shop.mails.work(sendMail, { concurrency: 4, timeoutMs: 30_000, onError: console.error }),
  shop.reports.work(report, { onError: console.error }),
];

// All processes of the shop sign their cookies with the secret of the first.
const secret = await store.withCodec(stringCodec).update(['secret'], (known = randomUUID()) => known);
const app = webApp(store, shop, { secret, adminToken: env.SHOP_ADMIN_TOKEN });
const server = app.listen(Number(env.PORT ?? 3000), '127.0.0.1');
await once(server, 'listening');
const stopped = Promise.race([once(process, 'SIGINT'), once(process, 'SIGTERM')]);
console.log(`listening on http://127.0.0.1:${server.address().port}`);

await stopped;
// `server.close()` would also drop a new connection whose request is still on its way.
setInterval(() => server.closeIdleConnections(), 2_000).unref();
await once(Server.prototype.close.call(server), 'close');
await Promise.all(workers.map((worker) => worker.close({ timeoutMs: 10_000 })));
await store.close();
// Under cluster.js, the channel to the primary process would keep this one alive.
cluster.worker?.disconnect();
