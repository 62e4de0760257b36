/** The shop's data and rules. An order, its stock and its mail are committed together or not at all. */
import { randomUUID } from 'node:crypto';
import { jsonCodec } from 'kvorum';
import { collection } from 'kvorum/collections';
import { rateLimit } from 'kvorum/limiter';
import { mirror } from 'kvorum/mirror';
import { queue } from 'kvorum/queue';
import { z } from 'zod';

const FIRST_STOCK = { tea: 1000, cup: 10 };

export const Customer = z.object({ email: z.email().max(200) });
export const Wish = z.object({
  product: z.string().min(1).max(50),
  quantity: z.int().min(1),
  // Chosen by the customer, so that a request can be repeated when its answer was lost.
  reference: z.string().min(1).max(100),
});
const Order = z.object({ ...Customer.shape, ...Wish.shape });

export class Refusal extends Error {
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

const receiptOf = ({ email, reference }) => `${email} ${reference}`;

export async function openShop(store, { ordersPerMinute, reportCron }) {
  const json = store.withCodec(jsonCodec()).withTupleKeys();
  const orders = collection(store, 'orders', {
    schema: Order,
    indexes: { receipt: { by: receiptOf, unique: true }, email: {} },
  });
  const mails = queue(store, 'mails', { visibilityMs: 5_000 });
  const flags = await mirror(json, ['flags'], { maxStaleMs: 10_000 });
  const reports = queue(store, 'reports');
  // Every process of the shop says this, and one of them gets each run.
  await reports.schedule('sales', {}, { cron: reportCron, timeZone: 'Europe/Berlin' });
  await orders.ready();
  for (const [product, count] of Object.entries(FIRST_STOCK))
    await json.update(['stock', product], (left = count) => left);

  async function order(email, wish) {
    if (flags.get(['flags', 'closed'])) throw new Refusal(403, 'the shop is closed');
    const { allowed } = await rateLimit(store, ['orders', email], {
      limit: ordersPerMinute,
      windowMs: 60_000,
    });
    if (!allowed) throw new Refusal(429, 'too many orders');

    const id = randomUUID();
    const value = { email, ...wish };
    // The function runs again after a conflict, so it only queues the mail.
    return json.transaction(async (tx) => {
      const earlier = await orders.in(tx).findOne('receipt', receiptOf(value));
      if (earlier) {
        if (earlier.value.product === wish.product && earlier.value.quantity === wish.quantity)
          return earlier;
        throw new Refusal(409, 'this reference belongs to another order');
      }
      const left = (await tx.get(['stock', wish.product])) ?? 0;
      if (left < wish.quantity) throw new Refusal(409, `only ${left} left`);
      tx.put(['stock', wish.product], left - wish.quantity);
      await orders.in(tx).put(id, value);
      await mails.in(tx).enqueue({ to: email, order: id }, { id: `order ${id}` });
      return { id, value };
    });
  }

  /** A mail may be sent twice, but it is counted once: the count and the end of its job commit together. */
  const countMail = (job) =>
    json.transaction(async (tx) => {
      await tx.update(['mailed', job.payload.to], (count = 0) => count + 1);
      mails.in(tx).ack(job);
    });

  async function mailCount() {
    let total = 0;
    for await (const { value } of json.scan(['mailed'])) total += value;
    return total;
  }

  async function stock() {
    const { entries } = await json.range(['stock']);
    return Object.fromEntries(entries.map(({ key, value }) => [key[1], value]));
  }

  async function setFlag(name, value) {
    const { revision } = await json.put(['flags', name], value);
    await flags.until(revision);
  }

  return {
    order,
    ordersOf: (email, cursor) => orders.find('email', email, { cursor }),
    stock,
    setFlag,
    mails,
    countMail,
    mailCount,
    reports,
  };
}
