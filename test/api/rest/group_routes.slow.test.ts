/** Tests the routes that rank a queue's groups, list the jobs of one, and return one job. */
import * as assert from 'uvu/assert';
import { DEFAULT_RULES } from '../../../src/layer_rules/queue/job_notes.ts';
import { QueueContext } from '../../../src/layers/queue/context.ts';
import { largestGroups } from '../../../src/layers/queue/group_reads.ts';
import { type Group, queue } from '../../../src/layers/queue.ts';
import { test } from '../../support/suite.ts';
import { startTestServer, type TestServer } from '../conformance/one_server.ts';
import { RestClient } from './rest_client.ts';

let node: TestServer;
let rest: RestClient;
test.before(async () => {
  node = await startTestServer();
  rest = new RestClient(node.tcp);
});
test.after(() => node.stop());

const sizeOf = ({ seated, waiting }: Group): number => seated.length + waiting;

async function fill(name: string, groups: readonly string[]): Promise<void> {
  for (let from = 0; from < groups.length; from += 500)
    await queue(node.server.store, name).enqueueMany(
      groups.slice(from, from + 500).map((group, at) => ({ payload: from + at, group })),
    );
}

test('ranks every group once when seats and lines span several pages', async () => {
  const jobs = queue(node.server.store, 'mixed', { visibilityMs: 3_600_000 });
  const sizes = new Map(
    Array.from({ length: 600 }, (_, at) => [`g${at}${at % 7 ? '' : 'ü:'}`, 1 + (at % 5)]),
  );
  sizes.set('g300 long', 700).set('😀', 251).set('\uffee', 250);
  await jobs.setRules({ groupConcurrency: 2 });
  await fill(
    'mixed',
    [...sizes].flatMap(([group, size]) => Array<string>(size).fill(group)),
  );
  const ranked = async (): Promise<[string, number][]> => {
    const all: Group[] = [];
    for (let query: string | undefined = ''; query !== undefined;) {
      const { groups, total, cursor } = await rest.json(`queues/mixed/largest-groups?limit=100${query}`);
      assert.is(total, sizes.size);
      all.push(...groups);
      query = cursor && `&cursor=${encodeURIComponent(cursor)}`;
    }
    return all.map((group) => [group.name, sizeOf(group)]);
  };
  const expected = [...sizes].sort((a, b) => b[1] - a[1] || (a[0] < b[0] ? -1 : 1));
  assert.equal(await ranked(), expected);
  // Now every seat is taken, and the small groups have no line.
  while ((await jobs.claim()) !== undefined);
  assert.ok((await jobs.length()).active > 1_000);
  assert.equal(await ranked(), expected);
  await rest.json('queues/mixed/largest-groups?cursor=g1', {}, 400);
});

test('yields to other work while it ranks 20,000 groups', async () => {
  await fill('wide', [...Array.from({ length: 20_000 }, (_, at) => `t${at}`), 't9999', 't9999']);
  let [turns, pages, stalePages, seenTurn] = [0, 0, 0, -1];
  let ticking = setImmediate(function tick() {
    turns++;
    ticking = setImmediate(tick);
  });
  const context = new QueueContext(node.server.store, 'wide', DEFAULT_RULES);
  const { entries, total } = await largestGroups(context, { limit: 1 }, () => {
    pages++;
    if (turns === seenTurn) stalePages++;
    seenTurn = turns;
  }).finally(() => clearImmediate(ticking));
  assert.equal([entries, total], [[{ name: 't9999', seated: [], waiting: 3 }], 20_000]);
  assert.ok(pages >= 40 && pages <= 200, `${pages} pages`);
  assert.is(stalePages, 0);
});

test("lists a group's running job and then its line, and returns each job by its id", async () => {
  const jobs = queue(node.server.store, 'line');
  for (const id of ['z', 'b', 'y', 'a']) await jobs.enqueue({ id }, { id, group: 'a/b' });
  await jobs.enqueue(0, { id: 'other', group: 'a/b2' });
  const running = (await jobs.claim())!;
  const statesIn = async (query: string) => {
    const page = await rest.json(`queues/line/groups/a%2Fb/jobs?${query}`);
    return [page.jobs.map(({ id, state }: Record<string, string>) => `${id} ${state}`), page.cursor];
  };
  const [first, cursor] = await statesIn('limit=2');
  assert.equal(first, ['z active', 'b ready', 'y ready']);
  assert.equal(await statesIn(`cursor=${cursor}`), [['a ready'], undefined]);
  const { state, payload, group } = await rest.json('queues/line/jobs/y');
  assert.equal([state, payload, group], ['ready', '{"id":"y"}', 'a/b']);
  await running.ack();
  await rest.json('queues/line/jobs/z', {}, 404);
  await jobs.enqueue(0, { id: 'z', group: 'a/b2' });
  assert.equal((await statesIn(''))[0], ['b ready', 'y ready', 'a ready']);
});

test.run();
