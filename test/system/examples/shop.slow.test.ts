/** Runs examples/shop as a user would: in its own process, on the package's entry points, over HTTP. */
import { once } from 'node:events';
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createConnection } from 'node:net';
import { join, resolve } from 'node:path';
import { text } from 'node:stream/consumers';
import * as assert from 'uvu/assert';
import { connect, open } from '../../../src/index.ts';
import { collection } from '../../../src/layers/collections.ts';
import { ThreeNodeCluster } from '../../api/etcd/etcdctl.ts';
import { ownerOf } from '../../embedded/processes/participants.ts';
import { scaledBudget } from '../../support/budget.ts';
import { Command, killAll, signal, statusOf, temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { eventually, until } from '../../support/waiting.ts';
import { projectRoot } from '../rules/source_file.ts';

const FIRST_TEA = 1_000;
const LIMIT_MS = 60_000;

interface Shop {
  readonly command: Command;
  readonly url: string;
}

async function startShop(env: NodeJS.ProcessEnv, file = 'main.js'): Promise<Shop> {
  const main = resolve(projectRoot, 'examples/shop', file);
  const command = new Command([], { main, env: { PORT: '0', SHOP_ADMIN_TOKEN: 'admin', ...env } });
  return { command, url: (await command.line(/^listening on /)).split(' ')[2]! };
}

async function stopShop({ command }: Shop): Promise<void> {
  const { status, stderr } = await command.stop();
  assert.is(status, 0, stderr);
}

/** The ids of the orders whose mail one of the shops has sent. */
const mailed = (...shops: Shop[]): Set<string> =>
  new Set(shops.flatMap(({ command }) => command.stdout.match(/(?<=^mail to \S+ order )\S+/gm) ?? []));

class Visitor {
  #cookie = '';
  timeoutMs = LIMIT_MS;
  /** A server that stops may close an idle connection just as it is used again. */
  connection = 'keep-alive';

  async send({ url }: Shop, route: string, body?: object, token = '') {
    const [method, path] = route.split(' ') as [string, string];
    const headers = {
      cookie: this.#cookie,
      connection: this.connection,
      'content-type': 'application/json',
      authorization: `Bearer ${token}`,
    };
    const response = await fetch(url + path, {
      method,
      headers,
      signal: AbortSignal.timeout(this.timeoutMs),
      body: body ? JSON.stringify(body) : null,
    });
    this.#cookie = response.headers.get('set-cookie')?.split(';')[0] ?? this.#cookie;
    const answer = await response.text();
    return { status: response.status, body: response.ok ? JSON.parse(answer) : answer };
  }

  order(shop: Shop, product: string, quantity: number, reference: string) {
    return this.send(shop, 'POST /orders', { product, quantity, reference });
  }
}

test('sells, refuses and mails when embedded, and keeps sessions and orders over a restart', async () => {
  const env = { SHOP_DATA: temporaryDirectory(), SHOP_ORDERS_PER_MINUTE: '12' };
  let shop = await startShop(env);
  const ann = new Visitor();
  assert.is((await ann.order(shop, 'tea', 1, 'a')).status, 401);
  assert.is((await ann.send(shop, 'POST /login', { email: 'ann@example.com' })).status, 200);
  assert.is((await ann.order(shop, 'tea', -1, 'a')).status, 400);

  const repeated = await Promise.all([1, 2, 3].map(() => ann.order(shop, 'tea', 2, 'a')));
  assert.is(new Set(repeated.map(({ body }) => body.id)).size, 1);
  assert.is((await ann.order(shop, 'tea', 3, 'a')).status, 409);
  const rush = await Promise.all([1, 2, 3, 4, 5, 6].map((at) => ann.order(shop, 'cup', 3, `cup ${at}`)));
  assert.equal(rush.map(({ status }) => status).sort(), [200, 200, 200, 409, 409, 409]);

  assert.is((await ann.send(shop, 'PUT /flags/closed', { value: true }, 'wrong')).status, 401);
  await ann.send(shop, 'PUT /flags/closed', { value: true }, 'admin');
  assert.is((await ann.order(shop, 'tea', 1, 'b')).status, 403);
  await ann.send(shop, 'PUT /flags/closed', { value: false }, 'admin');
  for (const status of [200, 200, 429]) assert.is((await ann.order(shop, 'tea', 2, 'a')).status, status);

  await until(() => mailed(shop).size === 4);
  const sent = [...mailed(shop)].sort();
  await stopShop(shop);
  shop = await startShop({ ...env, SHOP_REPORT_CRON: '* * * * * *' });
  assert.is(await shop.command.line(/^report: /), 'report: 4 orders confirmed');
  const { entries }: { entries: { id: string }[] } = (await ann.send(shop, 'GET /orders')).body;
  assert.equal(entries.map(({ id }) => id).sort(), sent);
  assert.equal((await ann.send(shop, 'GET /stock')).body, { cup: 1, tea: FIRST_TEA - 2 });
  await stopShop(shop);
});

test('pages through the latest orders, searches them, and adds up a month', async () => {
  const shop = await startShop({ SHOP_DATA: temporaryDirectory() });
  const [ann, bob] = [new Visitor(), new Visitor()];
  await ann.send(shop, 'POST /login', { email: 'ann@example.com' });
  await bob.send(shop, 'POST /login', { email: 'bob@example.com' });
  await bob.order(shop, 'cup', 1, 'gift for ann');
  const months = new Set<string>();
  for (const reference of ['gift 1', 'office', 'gift 2']) {
    const { placedAt } = (await ann.order(shop, 'tea', 2, reference)).body.value;
    months.add(placedAt.slice(0, 7));
    await until(() => Date.now() > Date.parse(placedAt));
  }
  const page = async (query: string) => {
    const { entries, cursor } = (await ann.send(shop, `GET /orders?${query}`)).body;
    return {
      cursor,
      references: entries.map(({ value }: { value: { reference: string } }) => value.reference),
    };
  };
  const first = await page('limit=2');
  assert.equal(first.references, ['gift 2', 'office']);
  assert.equal(await page(`limit=2&cursor=${first.cursor}`), { cursor: undefined, references: ['gift 1'] });
  assert.equal((await page('reference=gift')).references, ['gift 1', 'gift 2']);
  assert.is((await bob.send(shop, `GET /orders?cursor=${first.cursor}`)).status, 400);

  const sales = (month: string, token = 'admin') => ann.send(shop, `GET /sales/${month}`, undefined, token);
  const totals = await Promise.all(
    [...months, '2001-12'].map(async (month) => (await sales(month)).body.cents),
  );
  assert.equal([totals.pop(), totals.reduce((sum, cents) => sum + cents)], [0, 900 + 6 * 450]);
  assert.equal([(await sales('2026-13')).status, (await sales('2026-12', 'wrong')).status], [400, 401]);
  await stopShop(shop);
});

test('answers on a connection that it had accepted when it was told to stop', async () => {
  const shop = await startShop({ SHOP_DATA: temporaryDirectory() });
  const dial = () => createConnection(Number(new URL(shop.url).port), '127.0.0.1');
  const early = dial();
  const answer = text(early);
  await once(early, 'connect');
  // Connections are accepted in order.
  await Object.assign(new Visitor(), { connection: 'close' }).send(shop, 'GET /stock');
  const stopped = stopShop(shop);
  await until(async () => {
    const probe = dial();
    const [outcome] = await Promise.allSettled([once(probe, 'connect')]);
    probe.destroy();
    return outcome.status === 'rejected';
  }, 'the port to close');
  early.write('GET /stock HTTP/1.1\r\nhost: shop\r\nconnection: close\r\n\r\n');
  assert.match(await answer, 'HTTP/1.1 200');
  await stopped;
});

/** @param envsOf Returns the environment of each shop, of which there are at least two. */
async function killLeaderUnderLoad(envsOf: (endpoints: string) => NodeJS.ProcessEnv[]): Promise<void> {
  const cluster = await ThreeNodeCluster.start();
  const starts = envsOf(cluster.endpoints.join()).map((env) =>
    startShop({ ...env, SHOP_ORDERS_PER_MINUTE: '100000' }),
  );
  const shops = (await Promise.all(starts)) as [Shop, Shop, ...Shop[]];
  const acknowledged: string[] = [];
  let sold = 0;
  let isOpen = true;

  async function buy(customer: number): Promise<void> {
    const visitor = new Visitor();
    await visitor.send(shops[0], 'POST /login', { email: `customer${customer}@example.com` });
    for (let at = 0, requests = customer; isOpen; at++) {
      const quantity = 1 + (at % 2);
      const { status, body } = await eventually('an answer other than 503', async () => {
        const answer = await visitor.order(shops[requests++ % shops.length]!, 'tea', quantity, `order ${at}`);
        return answer.status === 503 ? undefined : answer;
      });
      assert.is(status, 200, body);
      acknowledged.push(body.id);
      sold += quantity;
    }
  }

  async function killLeader(): Promise<void> {
    await until(() => acknowledged.length >= scaledBudget(30), 'orders before the kill', LIMIT_MS);
    const findLeader = async () => (await statusOf(cluster.endpoints)).find(({ role }) => role === 'leader');
    const killed = await eventually('a leader', findLeader);
    signal(killed.pid, 'SIGKILL');
    const atKill = acknowledged.length;
    await until(() => acknowledged.length >= atKill + scaledBudget(40), 'orders after the kill', LIMIT_MS);
    isOpen = false;
    assert.ok((await eventually('a new leader', findLeader)).term > killed.term);
  }

  await Promise.all([killLeader(), ...[0, 1, 2, 3, 4, 5].map(buy)]).finally(() => (isOpen = false));

  await using store = await connect({ endpoints: cluster.endpoints });
  const { entries, cursor } = await collection(store, 'orders').list({ limit: FIRST_TEA });
  assert.is(cursor, undefined);
  assert.equal(entries.map(({ id }) => id).sort(), acknowledged.sort());
  assert.equal((await new Visitor().send(shops[1], 'GET /stock')).body, { cup: 10, tea: FIRST_TEA - sold });
  await until(() => mailed(...shops).size >= acknowledged.length, 'all mails', LIMIT_MS);
  assert.equal([...mailed(...shops)].sort(), acknowledged);

  await new Visitor().send(shops[0], 'PUT /flags/closed', { value: true }, 'admin');
  const late = new Visitor();
  await late.send(shops[1], 'POST /login', { email: 'late@example.com' });
  await until(async () => (await late.order(shops[1], 'cup', 1, 'late')).status === 403);
  await Promise.all(shops.map(stopShop));
  await cluster.stop();
}

test('loses and repeats no order, and sends every mail, when the leader is killed under load', () =>
  killLeaderUnderLoad((KVORUM_ENDPOINTS) => [{ KVORUM_ENDPOINTS }, { KVORUM_ENDPOINTS }]));

test('loses and repeats no order when three shops are replicas and the leader is killed', () =>
  killLeaderUnderLoad((KVORUM_JOIN) =>
    [1, 2, 3].map(() => ({ KVORUM_JOIN, SHOP_DATA: temporaryDirectory() })),
  ));

test('loses and repeats no order under node:cluster when the owner of the directory is killed', async () => {
  const env = { SHOP_DATA: temporaryDirectory(), SHOP_ORDERS_PER_MINUTE: '100000' };
  const shop = await startShop(env, 'cluster.js');
  const started = (count: number): Promise<void> =>
    until(() => shop.command.stdout.match(/^listening on /gm)?.length === count, 'the workers', LIMIT_MS);
  await started(3);
  const visitor = new Visitor();
  await visitor.send(shop, 'POST /login', { email: 'ann@example.com' });
  // node:cluster leaves a connection unanswered that it has handed to a dying worker.
  visitor.timeoutMs = 5_000;
  const attempt = async (at: number) => {
    const answer = await visitor.order(shop, 'tea', 1, `order ${at}`);
    return answer.status === 503 ? undefined : answer;
  };
  const order = (at: number) => eventually('an answer other than 503', () => attempt(at), LIMIT_MS);
  const first = Array.from({ length: 12 }, (_, at) => order(at));
  await first[0];
  signal(ownerOf(env.SHOP_DATA), 'SIGKILL');
  const answers = await Promise.all([...first, ...Array.from({ length: 12 }, (_, at) => order(12 + at))]);
  assert.equal(new Set(answers.map(({ status }) => status)), new Set([200]));
  assert.is(new Set(answers.map(({ body }) => body.id)).size, 24);
  assert.equal((await visitor.send(shop, 'GET /stock')).body, { cup: 10, tea: FIRST_TEA - 24 });
  await started(4);
  await stopShop(shop);
});

test('fails no request when a rolling restart adds indexes, fails to add one, and rolls back', async () => {
  // Within the package, so that the copy finds its imports.
  const folder = mkdtempSync(join(projectRoot, 'build', 'shop-'));
  using _ = { [Symbol.dispose]: () => rmSync(folder, { recursive: true }) };
  cpSync(join(projectRoot, 'examples/shop'), folder, { recursive: true });
  const first = readFileSync(join(folder, 'shop.js'), 'utf8');
  const env = { SHOP_DATA: temporaryDirectory(), SHOP_ORDERS_PER_MINUTE: '100000', SHOP_PROCESSES: '2' };
  const shop = await startShop(env, join(folder, 'cluster.js'));
  const printed = (line: RegExp): number => shop.command.stdout.match(line)?.length ?? 0;
  await until(() => printed(/^listening on /gm) === 2, 'the workers', LIMIT_MS);
  const ids: string[] = [];
  let isOpen = true;
  async function buy(customer: number): Promise<void> {
    const visitor = Object.assign(new Visitor(), { connection: 'close' });
    await visitor.send(shop, 'POST /login', { email: `customer${customer}@example.com` });
    for (let at = 0; isOpen; at++) {
      const mayOrder = ids.length < FIRST_TEA - 10;
      const { status, body } = await (mayOrder
        ? visitor.order(shop, 'tea', 1, `order ${at}`)
        : visitor.send(shop, 'GET /orders'));
      assert.is(status, 200, body);
      if (mayOrder) ids.push(body.id);
    }
  }
  async function deploy(indexes: string, outcome: RegExp): Promise<void> {
    const [before, sold] = [printed(outcome), Math.min(ids.length + 5, FIRST_TEA - 10)];
    writeFileSync(join(folder, 'shop.js'), first.replace('placedAt: {},', `placedAt: {}, ${indexes}`));
    signal(shop.command.pid, 'SIGHUP');
    await until(() => printed(outcome) > before && ids.length >= sold, `a deploy of ${indexes}`, LIMIT_MS);
  }
  async function deployAll(): Promise<void> {
    await until(() => ids.length >= 5, 'the first orders', LIMIT_MS);
    await deploy('product: { unique: true }', /^the new release did not start/gm);
    await deploy('product: {}, size: { by: (order) => order.quantity * 2 }', /^restarted/gm);
    await deploy('', /^restarted/gm);
    isOpen = false;
  }
  await Promise.all([deployAll(), buy(0), buy(1)]).finally(() => (isOpen = false));
  await stopShop(shop);

  await using store = await open({ path: env.SHOP_DATA });
  const orders = collection<{ product: string; quantity: number }>(store, 'orders', {
    indexes: { product: {}, size: { by: (order) => order.quantity * 2 } },
  });
  assert.equal((await orders.indexes()).map(({ name, state }) => `${name} ${state}`).sort(), [
    'placedAt ready',
    'product ready',
    'receipt ready',
    'recent ready',
    'references ready',
    'size ready',
  ]);
  for (const page of [
    orders.find('product', 'tea', { limit: FIRST_TEA }),
    orders.find('size', 2, { limit: FIRST_TEA }),
  ])
    assert.equal(
      (await page).entries.map(({ id }) => id),
      ids.toSorted(),
    );
});

test.after(killAll);

test.run();
