/** Tests that what one team stores, or may not read, costs only that team. */
import { join } from 'node:path';
import { setImmediate as nextTurn } from 'node:timers/promises';
import * as assert from 'uvu/assert';
import { connect } from '../../../src/client/connect.ts';
import { WRAPPER_START } from '../../../src/client/plain_view.ts';
import { encodeTuple, type Tuple } from '../../../src/client/requests/tuples.ts';
import type { Store } from '../../../src/client/types/store_types.ts';
import { collection } from '../../../src/layers/collections.ts';
import { queue } from '../../../src/layers/queue.ts';
import {
  Command,
  killAll,
  kvorum,
  reuseCommandProcess,
  temporaryDirectory,
} from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { until } from '../../support/waiting.ts';
import { makeOverdue } from '../overdue_schedule.ts';
import { RestClient } from './rest_client.ts';

reuseCommandProcess();
test.after(killAll);

const HOUR_MS = 3_600_000;
/** Parsed, it takes 20 times its size. */
const objects = (count: number): string => `[${'{},'.repeat(count)}{}]`;
const namesOf = (items: readonly { name: string }[]): string[] => items.map(({ name }) => name);
const saving = (key: Tuple): string =>
  `kv?keepIndexes&keyBase64=${Buffer.from(encodeTuple(key)).toString('base64url')}`;

function scenario(
  title: string,
  run: (store: Store, rest: RestClient, address: string) => Promise<void>,
): void {
  test(title, async () => {
    const listen = ['--listen', '127.0.0.1:0', '--peer-listen', '127.0.0.1:0', '--etcd-listen', 'none'];
    const node = new Command(
      ['serve', '--data', join(temporaryDirectory(), 'node'), '--durability', 'os', ...listen],
      {
        nodeFlags: ['--max-old-space-size=256'],
        env: { NODE_V8_COVERAGE: undefined, KVORUM_NODE_REQUEST_TIMEOUT_MS: '2m' },
      },
    );
    const { clients } = JSON.parse(await node.line(/"event":"listening"/));
    const store = await connect({ endpoints: [clients], timeoutMs: 120_000 });
    try {
      await run(store, new RestClient(clients), clients);
    } finally {
      await store.close();
      await node.stop();
    }
  });
}

async function putMany(
  store: Store,
  count: number,
  keyOf: (at: number) => Tuple,
  value: string | Uint8Array,
) {
  for (let from = 0; from < count; from += 50)
    await store.batch(Array.from({ length: 50 }, (_, at) => ({ type: 'put', key: keyOf(from + at), value })));
}

async function metricsWith(address: string, line: string): Promise<string> {
  let text = '';
  await until(async () => {
    text = await (await fetch(`http://${address}/metrics`)).text();
    return text.includes(line);
  }, line);
  return text;
}

scenario('answers a limited user for an empty range, and lists its queues', async (store, rest, address) => {
  await store.batch(['a', 'team/4', 'team/5', 'z'].map((key) => ({ type: 'put', key, value: '1' })));
  for (const name of ['bills', 'mails', 'others']) await queue(store, name).enqueue(1);
  const { auth } = store;
  await auth.addRole('team');
  for (const name of ['root', 'team']) {
    await auth.addUser(name, 'pw');
    await auth.grantRole(name, name);
  }
  for (const prefix of ['team/', encodeTuple(['collection', 'users']), encodeTuple(['queue', 'mails'])])
    await auth.grant('team', 'readwrite', { prefix });
  await auth.grant('team', 'write', { prefix: encodeTuple(['queue', 'bills']) });
  await auth.enable();
  const team = await connect({ endpoints: [address], user: 'team', password: 'pw' });
  try {
    const empty = { gte: 'team/5', lt: 'team/5' };
    assert.equal([(await team.range(empty)).entries, await team.count(empty)], [[], 0]);
    await team.transaction(async (tx) =>
      tx.put('team/found', String((await tx.range(empty)).entries.length)),
    );
    assert.is(Buffer.from((await team.get('team/found'))!).toString(), '0');
    const users = collection<{ age: number }>(team, 'users', { indexes: { age: {} } });
    await users.ready();
    assert.is(await users.count('age', { gte: 18, lt: 18 }), 0);
  } finally {
    await team.close();
  }
  const headers = { authorization: `Basic ${btoa('team:pw')}` };
  for (const bounds of ['start=team/5&end=team/5', 'start=team/5&end=team/4', 'start=z&end=a&reverse'])
    assert.equal((await rest.json(`kv?${bounds}`, { headers })).entries, []);
  await rest.json('kv?start=a&end=z', { headers }, 403);
  await rest.json('kv?start=a&end=a', {}, 401);
  const { stdout } = await kvorum(['queue', 'list', '--json', '--endpoints', address, '--user', 'team:pw']);
  assert.equal(namesOf(JSON.parse(stdout)), ['mails']);
});

scenario('lists schedules whole or in pages, whatever they hold', async (store, rest, address) => {
  await queue(store, 'q').schedule('s', JSON.parse(objects(40_000)), { everyMs: HOUR_MS });
  await makeOverdue(store, 'q', 's', HOUR_MS);
  const text = Buffer.from((await store.get(['queue', 'q', 'schedule', 's']))!).toString();
  const dueAt = String(JSON.parse(text).nextRunMs).padStart(15, '0');
  await putMany(store, 150, (at) => ['queue', 'q', 'schedule', `s${at}`], text);
  await putMany(store, 150, (at) => ['queue', 'q', 'schedule', `t${at}`], objects(40_000));
  for (const letter of 'st')
    await putMany(store, 150, (at) => ['queue', 'q', 'due', 'storeMs', dueAt, letter + at], 'true');
  await store.put(['queue', 'q', 'schedule', 'u'], objects(1_000_000));
  await putMany(store, 500, (at) => ['queue', 'q', 'active', `j${at}`], objects(13_000));

  const { schedules, cursor } = await rest.json('queues/q/schedules');
  assert.equal([schedules.length, cursor, schedules[0].everyMs], [302, undefined, HOUR_MS]);
  assert.equal(schedules.at(-1), { name: 'u', damaged: true });
  const first = await rest.json('queues/q/schedules?limit=250');
  const second = await rest.json(`queues/q/schedules?limit=250&cursor=${first.cursor}`);
  assert.equal([first.schedules.length, second.cursor], [250, undefined]);
  assert.equal(namesOf([...first.schedules, ...second.schedules]), namesOf(schedules));
  assert.ok((await rest.json('queues/q')).lagMs >= HOUR_MS);
  await metricsWith(address, 'kvorum_queue_jobs{queue="q",state="active"} 500');
});

scenario('shows a damaged queue beside the others', async (store, rest, address) => {
  for (const name of ['bad', 'good']) await queue(store, name).enqueue(1);
  await store.put(['queue', 'bad', 'paused'], objects(20_000));
  await store.put(['queue', 'worse', 'ready', Uint8Array.of(0xfe)], '0');
  await store.put(Buffer.concat([encodeTuple(['queue', 'worse', 'active']), Buffer.of(2, 0xfe, 0)]), '0');
  const { queues, unreadableQueues } = await rest.json('queues');
  assert.equal([namesOf(queues), namesOf(unreadableQueues)], [['good'], ['bad', 'worse']]);
  assert.match(unreadableQueues[0].problem, 'the queue did not write it');
  const text = await metricsWith(address, 'kvorum_queue_jobs{queue="good",state="ready"} 1');
  assert.match(text, 'kvorum_queue_unreadable{queue="bad"} 1');
  const { status, stdout } = await kvorum(['queue', 'list', '--endpoints', address]);
  assert.is(status, 1);
  assert.match(stdout, /^good +1 .*\nworse +- .*unreadable: /m);
});

scenario('charges a request once, and lists the others beside a queue at its rate', async (store, rest) => {
  for (const name of ['a', 'limited', 'z']) await queue(store, name).enqueue(1);
  await store.maintenance.setQuota(['queue', 'limited'], { maxRequestsPerSecond: 1 });
  assert.equal(namesOf((await rest.json('queues')).queues), ['a', 'limited', 'z']);
  await until(async () => {
    await (await rest.request('queues/limited/rules')).text();
    const { queues, unreadableQueues } = await rest.json('queues');
    if (unreadableQueues === undefined) return false;
    assert.equal([namesOf(queues), unreadableQueues[0].code], [['a', 'z'], 'RATE_LIMITED']);
    return true;
  });
});

scenario('takes an overlong list of indexes for no registry', async (store) => {
  const index = (at: number) => ({ name: `i${at}`, unique: false, computed: false, state: 'ready' });
  const listed = async (length: number) => {
    await store.put(
      ['collection', 'c', 'indexes'],
      JSON.stringify(Array.from({ length }, (_, at) => index(at))),
      { raw: true },
    );
    return collection(store, 'c')
      .indexes()
      .then((all) => String(all.length), String);
  };
  assert.is(await listed(1_024), '1024');
  assert.match(await listed(1_025), 'is no list of indexes');
});

scenario('refuses keepIndexes only for a record that the heap cannot hold', async (store, rest) => {
  await collection(store, 'c', { indexes: { a: {} } }).ready();
  const save = (id: number, body: string, status: number) =>
    rest.json(saving(['collection', 'c', 'record', id]), { method: 'PUT', body }, status);
  for (const a of [1, 2]) await save(1, JSON.stringify({ a, text: 'x'.repeat(8_000_000) }), 200);
  const large = `{"a":1,"b":${objects(2_600_000)}}`;
  for (const _ of [1, 2]) assert.match((await save(2, large, 413)).detail, 'heap');
  await store.put(['collection', 'c', 'record', 3], large, { raw: true });
  await save(3, '{"a":1}', 413);

  const wide = (at: number) => ({ name: `i${at}`, unique: false, fields: ['a', 'b'], state: 'filling' });
  await store.put(
    ['collection', 'c', 'indexes'],
    JSON.stringify(Array.from({ length: 500 }, (_, at) => wide(at))),
    { raw: true },
  );
  const values = Array.from({ length: 31 }, (_, at) => `${at}`.padEnd(400, 'x'));
  assert.match((await save(4, JSON.stringify({ a: values, b: values }), 413)).detail, 'heap');
  await save(5, '{"a":1}', 200);
});

/**
 * Ann sends a wave of requests at once, of which some may be put off. All of Bob's must succeed meanwhile.
 * fair_turns.test.ts tests the order in which they are served.
 */
async function flood(
  store: Store,
  rest: RestClient,
  count: number,
  requestOf: (at: number) => [path: string, options?: RequestInit],
): Promise<void> {
  await queue(store, 'bob').schedule('s', 1, { everyMs: HOUR_MS });
  await collection(store, 'bob', { indexes: { a: {} } }).ready();
  for (const name of ['root', 'ann', 'bob']) {
    await store.auth.addRole(name);
    await store.auth.addUser(name, 'pw');
    await store.auth.grantRole(name, name);
    for (const kind of name === 'root' ? [] : ['queue', 'collection'])
      await store.auth.grant(name, 'readwrite', { prefix: encodeTuple([kind, name]) });
  }
  await store.auth.enable();
  const as = async (user: string) => {
    const headers = { authorization: `Basic ${btoa(`${user}:pw`)}` };
    const { token } = await rest.json('login', { method: 'POST', headers });
    return { headers: { authorization: `Bearer ${token}` } };
  };
  const [ann, bob] = [await as('ann'), await as('bob')];
  let isOver = false;
  const statuses = Promise.all(
    Array.from({ length: count }, async (_, at) => {
      const [path, options] = requestOf(at);
      // `fetch` copies a body at once. All in one turn could take the 5 s that a connection may be silent.
      if (options?.body !== undefined) for (let turn = 0; turn < at; turn++) await nextTurn();
      const response = await rest.request(path, { ...options, ...ann });
      await response.body?.pipeTo(new WritableStream());
      return response.status;
    }),
  ).finally(() => {
    isOver = true;
  });
  const body = JSON.stringify({ a: 1, text: 'x'.repeat(150_000) });
  const others = async (): Promise<void> => {
    while (!isOver) {
      assert.is((await rest.json('queues/bob/schedules', bob)).schedules.length, 1);
      await rest.json(saving(['collection', 'bob', 'record', 1]), { method: 'PUT', body, ...bob });
    }
  };
  const [all] = await Promise.all([statuses, others()]);
  assert.equal(
    [...new Set(all)].filter((status) => status !== 429),
    [200],
  );
}

const failure = { error: 'x'.repeat(39_000), failedAtMs: 1 };

scenario('serves another user during 200 listings of large schedules', async (store, rest) => {
  const schedule = JSON.stringify({ cron: 'x'.repeat(3_900), payload: 'x'.repeat(4_000) });
  await putMany(store, 100, (at) => ['queue', 'ann', 'schedule', `s${at}`], schedule);
  const end = JSON.stringify({ outcome: 'dead', ...failure });
  await putMany(store, 100, (at) => ['queue', 'ann', 'ran', `s${at}`], end);
  await flood(store, rest, 200, () => ['queues/ann/schedules']);
});

scenario('serves another user during 200 listings of maximal dead jobs', async (store, rest) => {
  await putMany(store, 100, (at) => ['queue', 'ann', 'dead', `j${at}`], JSON.stringify(failure));
  await putMany(store, 100, (at) => ['queue', 'ann', 'notes', `j${at}`], JSON.stringify({ failure }));
  await flood(store, rest, 200, () => ['queues/ann/jobs?state=dead&limit=100']);
});

scenario('serves another user during 40 saves of 8 MB with keepIndexes', async (store, rest) => {
  await collection(store, 'ann', { indexes: { a: {} } }).ready();
  const body = Buffer.from(JSON.stringify({ a: 1, text: 'x'.repeat(8_000_000) }));
  await flood(store, rest, 40, (at) => [
    saving(['collection', 'ann', 'record', at % 4]),
    { method: 'PUT', body },
  ]);
});

scenario('passes on a payload that the heap cannot parse, but not as plain JSON', async (store, rest) => {
  const nested = `[${'[[{}]],'.repeat(1_150_000)}0]`;
  const wrapper = `${WRAPPER_START}${nested}}`;
  for (const [id, payload] of Object.entries({ a: nested, b: `${nested}]`, c: wrapper })) {
    await queue(store, 'q').enqueue(1, { id });
    await store.put(['queue', 'q', 'value', id], payload);
  }
  const claim = async () => (await rest.request('queues/q/claims?plain', { method: 'POST' })).text();
  assert.ok((await claim()).endsWith(`"payload":${nested}}]}`));
  for (const error of ['not JSON', 'heap']) {
    assert.is(await claim(), '{"jobs":[]}');
    assert.match((await rest.json('queues/q/jobs?state=dead')).jobs.at(-1).error, error);
  }
  await store.put('rich', wrapper);
  assert.match((await rest.json('kv/rich?plain', {}, 413)).detail, 'heap');
});

test.run();
