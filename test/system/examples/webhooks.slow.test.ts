/** Runs examples/webhooks as three processes with a local receiver, and kills the leader under load. */
// waits: for the claim and the consumer's lock of a killed process to expire
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { json } from 'node:stream/consumers';
import * as assert from 'uvu/assert';
import { freePorts } from '../../support/free_ports.ts';
import { Command, killAll, statusOf, temporaryDirectory } from '../../support/processes.ts';
import { skipUnlessLinux } from '../../support/skip.ts';
import { test } from '../../support/suite.ts';
import { eventually, until } from '../../support/waiting.ts';
import { ROOT } from '../docs/blocks.ts';

const EXAMPLE = join(ROOT, 'examples/webhooks');
const TENANTS = ['acme', 'globex', 'initech'];
const LIMIT_MS = 60_000;
/** The numbers of each tenant's webhooks that the receiver answers with one 429, and with a redirect. */
const BUSY = 1;
const MOVED = 2;
const SENT_AFTER_KILL = 15;

interface Post {
  readonly path: string;
  readonly member: number;
  readonly id: string;
  readonly number: number;
  readonly atMs: number;
}

interface StreamEvent {
  readonly position: string;
  readonly id: string;
}

class Receiver {
  readonly posts: Post[] = [];
  /** The posts of this member get no answer, so that its jobs stay active. */
  ignoredMember: number | undefined;
  unanswered: Post | undefined;

  readonly server = createServer(async (request, response) => {
    const { pathname: path, search } = new URL(request.url!, 'http://localhost');
    const body = (await json(request).catch(() => undefined)) as { number: number } | undefined;
    if (body === undefined) return; // The sender was killed.
    const id = String(request.headers['webhook-id']);
    const isFirst = !this.posts.some((post) => post.id === id);
    const post = { path, member: Number(search.slice(1)), id, number: body.number, atMs: performance.now() };
    this.posts.push(post);
    if (post.number === BUSY && isFirst) response.writeHead(429, { 'retry-after': '1' }).end();
    else if (post.number === MOVED) response.writeHead(307, { location: '/elsewhere' }).end();
    else if (post.member === this.ignoredMember) this.unanswered ??= post;
    else response.end();
  });
}

/** Appends a stream's events to `events`, from the last one there, until the server ends the stream. */
async function readEvents(url: string, events: StreamEvent[]): Promise<void> {
  const last = events.at(-1);
  const response = await fetch(url, { headers: last ? { 'last-event-id': last.position } : {} });
  let rest = '';
  for await (const text of response.body!.pipeThrough(new TextDecoderStream())) {
    const blocks = (rest + text).split('\n\n');
    rest = blocks.pop()!;
    for (const block of blocks) {
      const [, position, data] = /^id: (.+)\ndata: (.+)$/.exec(block)!;
      events.push({ position: position!, id: JSON.parse(data!).id });
    }
  }
}

async function get(url: string): Promise<Record<string, unknown>> {
  const response = await fetch(url);
  const text = await response.text();
  assert.is(response.status, 200, `${url}: ${text}`);
  return JSON.parse(text);
}

const receiver = new Receiver();

test.after(async () => {
  receiver.server.close().closeAllConnections();
  await killAll();
});

test("delivers each tenant's webhooks in order, with results, events and totals, when the leader is killed", async () => {
  if (skipUnlessLinux('handlers of SIGTERM')) return;
  const [receiverPort, ...ports] = await freePorts(10);
  await once(receiver.server.listen(receiverPort, '127.0.0.1'), 'listening');
  const folder = temporaryDirectory();
  const members = [1, 2, 3].map((id) => ({
    id,
    clientAddress: `127.0.0.1:${ports[id - 1]}`,
    peerAddress: `127.0.0.1:${ports[id + 2]}`,
    httpPort: ports[id + 5],
  }));
  const urlOf = (id: number, path: string) => `http://127.0.0.1:${members[id - 1]!.httpPort}/${path}`;
  const { rules } = JSON.parse(readFileSync(join(EXAMPLE, 'config.json'), 'utf8'));

  async function start(id: number): Promise<Command> {
    // The query tells the receiver which member posts.
    const receivers = Object.fromEntries(
      TENANTS.map((tenant) => [tenant, `http://127.0.0.1:${receiverPort}/${tenant}?${id}`]),
    );
    const file = join(folder, `config-${id}.json`);
    const config = { members, receivers, rules: { ...rules, visibilityMs: 5_000, backoffMs: 10 } };
    writeFileSync(file, JSON.stringify(config));
    const command = new Command([String(id), folder, file], { main: join(EXAMPLE, 'member.js') });
    await command.line(/ serves port /, LIMIT_MS);
    return command;
  }
  const commands = await Promise.all([1, 2, 3].map(start));
  const findLeader = () =>
    eventually('a leader', async () => {
      const statuses = await statusOf(members.map(({ clientAddress }) => clientAddress));
      return statuses.find(({ role }) => role === 'leader')?.id;
    });

  let requests = 0;
  /** Repeats a webhook at one member after another until it is accepted. */
  const send = (tenant: string, number: number) =>
    eventually(`webhook ${number} of ${tenant} to be accepted`, async () => {
      const response = await fetch(urlOf((requests++ % 3) + 1, `${tenant}/webhooks`), {
        method: 'POST',
        headers: { 'idempotency-key': String(number) },
        body: JSON.stringify({ number }),
      });
      assert.is(response.status, 202, await response.text());
      return true;
    });
  assert.is((await fetch(urlOf(1, 'constructor/webhooks'), { method: 'POST', body: '{}' })).status, 404);

  for (const tenant of TENANTS) for (const number of [0, BUSY, MOVED]) await send(tenant, number);
  for (const tenant of TENANTS) await get(urlOf(1, `${tenant}/webhooks?key=${MOVED}&wait`));
  const leader = await findLeader();
  const survivor = (leader % 3) + 1;
  const events: StreamEvent[] = [];
  const firstStream = readEvents(urlOf(leader, 'acme/events'), events).catch(() => 'broken');
  await until(() => events.length === MOVED + 1, 'the stored events', LIMIT_MS);

  let isKilled = false;
  const load = Promise.all(
    TENANTS.map(async (tenant) => {
      let number = MOVED + 1;
      for (let left = SENT_AFTER_KILL; left > 0; left -= Number(isKilled)) {
        // Bounds the backlog, which the group's rate drains slowly.
        const isNear = ({ id }: Post) => id === `${tenant}/${number - 10}`;
        await until(() => isKilled || number < 10 || receiver.posts.some(isNear), 'a delivery', LIMIT_MS);
        await send(tenant, number++);
      }
      return { tenant, count: number };
    }),
  );
  await until(() => events.length > 5, 'new events', LIMIT_MS);
  receiver.ignoredMember = leader;
  const held = await eventually('a job in the leader', () => receiver.unanswered, LIMIT_MS);
  const heldPath = `${held.path.slice(1)}/webhooks?key=${held.number}`;
  assert.is((await get(urlOf(survivor, heldPath)))['progress'], 'posting, attempt 1');
  await commands[leader - 1]!.stop('SIGKILL');
  isKilled = true;
  receiver.ignoredMember = undefined;
  assert.is(await firstStream, 'broken');
  const counts = await load;
  const secondStream = readEvents(urlOf(survivor, 'acme/events'), events).catch(() => 'broken');
  commands[leader - 1] = await start(leader);

  for (const { tenant, count } of counts) {
    await send(tenant, 0); // A repeated key adds nothing.
    const ids = Array.from({ length: count }, (_, number) => `${tenant}/${number}`);
    for (const number of ids.keys()) {
      const { state, result } = await get(urlOf(leader, `${tenant}/webhooks?key=${number}&wait`));
      const expected =
        number === MOVED ? { outcome: 'rejected', status: 307 } : { outcome: 'delivered', status: 200 };
      assert.equal({ state, result }, { state: 'done', result: expected });
    }
    const posts = receiver.posts.filter(({ path }) => path === `/${tenant}`);
    const withoutRepeats = posts.map(({ id }) => id).filter((id, i, all) => id !== all[i - 1]);
    assert.equal(withoutRepeats, ids);
    const [refused, retried] = posts.filter(({ number }) => number === BUSY);
    assert.ok(retried!.atMs - refused!.atMs > 900, 'the retry waits for Retry-After');

    const totals = { accepted: count, delivered: count - 1, rejected: 1 };
    await eventually(`the totals of ${tenant}`, async () => {
      assert.is(JSON.stringify(await get(urlOf(survivor, `${tenant}/totals`))), JSON.stringify(totals));
      return true;
    });
    if (tenant !== 'acme') continue;
    await until(() => events.length >= count, 'the resumed stream', LIMIT_MS);
    assert.equal(
      events.map(({ id }) => id),
      ids,
    );
  }
  assert.ok(Number((await get(urlOf(survivor, heldPath)))['attempts']) > 1, 'the held job runs again');
  assert.not.ok(receiver.posts.some(({ path }) => path === '/elsewhere'));

  const { status, stderr } = await commands[survivor - 1]!.stop();
  assert.is(status, 0, stderr);
  await secondStream;
});

test.run();
