/** The shop's data and rules. An order, its stock and its mail are committed together or not at all. */
import { randomUUID } from 'node:crypto';
import { jsonCodec, richCodec } from 'kvorum';
import { collection } from 'kvorum/collections';
import { rateLimit } from 'kvorum/limiter';
import { mirror } from 'kvorum/mirror';
import { queue } from 'kvorum/queue';
import { z } from 'zod';

const FIRST_STOCK = { tea: 1000, cup: 10 };
const CENTS = { tea: 450, cup: 900 };
const DAY_MS = 86_400_000;

export const Customer = z.object({ email: z.email().max(200) });
export const Wish = z.object({
  product: z.string().min(1).max(50),
  quantity: z.int().min(1),
  // Chosen by the customer, so that a request can be repeated when its answer was lost.
  reference: z.string().min(1).max(100),
});
export const Search = z.object({
  reference: z.string().max(100).optional(),
  days: z.coerce.number().positive().max(10_000).default(30),
  limit: z.coerce.number().int().min(1).max(100).default(20),
  cursor: z.string().optional(),
});
export const Month = z.string().regex(/^\d{4}-(0[1-9]|1[0-2])$/);
const Order = z.looseObject({ ...Customer.shape, ...Wish.shape, cents: z.int(), placedAt: z.date() });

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
    codec: richCodec(),
    indexes: {
      receipt: { by: receiptOf, unique: true },
      recent: { fields: ['email', 'placedAt'] },
      references: { fields: ['email', 'reference'] },
      placedAt: {},
    },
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
    const value = { email, ...wish, cents: CENTS[wish.product] * wish.quantity, placedAt: new Date() };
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

  /** A page of the orders whose reference begins with a text, or else of the latest ones, newest first. */
  function ordersOf(email, { reference, days, limit, cursor }) {
    const page = { prefix: [email], limit, cursor };
    if (reference) return orders.findRange('references', { ...page, startsWith: reference });
    return orders.findRange('recent', { ...page, gte: new Date(Date.now() - days * DAY_MS), reverse: true });
  }

  /** The takings of a month in UTC, such as 2026-03. */
  async function salesOf(month) {
    const [gte, lt] = [new Date(month), new Date(month)];
    lt.setUTCMonth(gte.getUTCMonth() + 1);
    let cents = 0;
    for await (const { value } of orders.scan('placedAt', { gte, lt })) cents += value.cents;
    return { month, cents };
  }

  /** A mail may be sent twice, but it is counted once: the count and the end of its job commit together. */
  const countMail = (job) =>
    json.transaction((tx) => {
      tx.add(['mailed', job.payload.to]);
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
    ordersOf,
    salesOf,
    stock,
    setFlag,
    mails,
    countMail,
    mailCount,
    reports,
  };
}
