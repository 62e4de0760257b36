/** Tests that stored JSON with integers beyond a double is never written back or shown with other digits. */
import * as assert from 'uvu/assert';
import { jsonCodec, richCodec, stringCodec } from '../../src/index.ts';
import { collection } from '../../src/layers/collections.ts';
import { log } from '../../src/layers/log.ts';
import { mirror } from '../../src/layers/mirror.ts';
import { queue } from '../../src/layers/queue.ts';
import { useStores } from '../layers/collections/collection_lab.ts';
import { killAll, kvorum, reuseCommandProcess } from '../support/processes.ts';
import { test } from '../support/suite.ts';

reuseCommandProcess();
const { lab, testBoth } = useStores();
test.after(killAll);

const ID = '1834567890123456701';
type Post = { author?: unknown; likes?: number };
const liked = (post: Post | undefined): Post => ({ ...post, likes: 1 });
const printed = async (...words: string[]): Promise<string> =>
  (await kvorum(['--endpoints', lab.server.tcp, ...words])).stdout;

testBoth('keeps every digit through each way to read and write a key', async (store) => {
  const texts = store.withCodec(stringCodec);
  for (const number of [ID, `-${ID}`, '9007199254740993'])
    for (const codec of [jsonCodec<Post>(), richCodec<Post>()]) {
      const posts = store.withCodec(codec);
      for (const write of [
        async () => posts.put('post', liked(await posts.get('post'))),
        () => posts.update('post', liked),
        () => posts.transaction(async (tx) => tx.put('post', liked(await tx.get('post')))),
        () =>
          posts.transaction(async (tx) => {
            for await (const { value } of tx.scan('post')) tx.put('post', liked(value));
          }),
        async () => {
          await using copy = await mirror(posts, 'post');
          await posts.put('post', liked(copy.get('post')));
        },
        async () => {
          const fromRevision = (await posts.getEntry('post'))!.modRevision;
          for await (const change of posts.watch({ prefix: 'post', fromRevision }))
            if (change.type === 'put') return void (await posts.put('post', liked(change.value)));
        },
      ]) {
        await texts.put('post', `{"author":${number}}`);
        await write();
        assert.is(await texts.get('post'), `{"author":${number},"likes":1}`);
      }
    }
});

testBoth('keeps every digit of a job, a schedule and an entry of a log', async (store) => {
  const [jobs, events, id] = [queue(store, 'q'), log(store, 'events', { keepMs: 60_000 }), JSON.rawJSON(ID)];
  await jobs.enqueue(id, { id: 'a' });
  await jobs.schedule('s', id, { everyMs: 86_400_000 });
  await events.append(id);
  const read = [(await jobs.get('a'))?.payload, (await jobs.schedules())[0]?.payload];
  read.push((await jobs.claim())?.payload, (await events.read())[0]?.value);
  assert.equal(
    read.map((one) => JSON.stringify(one)),
    [ID, ID, ID, ID],
  );
});

testBoth('writes when the large integer is dropped, replaced or edited as text', async (store) => {
  const [texts, posts] = [store.withCodec(stringCodec), store.withCodec(jsonCodec<Post>())];
  for (const next of [{ likes: 1 }, { author: ID }]) {
    await texts.put('post', `{"author":${ID}}`);
    await posts.update('post', () => next);
    assert.equal(await posts.get('post'), next);
  }
  await texts.put('post', `{"author":${ID}}`);
  await texts.update('post', (text) => text!.replace(/\d{16,}/, '"$&"'));
  assert.equal(await posts.update('post', liked), { author: ID, likes: 1 });
  await posts.put('post', { author: [0.1 + 0.2, 2 ** 70, 1e300] });
  assert.is((await posts.update('post', liked)).likes, 1);
});

testBoth('keeps every digit of a record', async (store) => {
  const [texts, posts] = [store.withCodec(stringCodec), collection<Post>(store, 'posts')];
  const [key, text] = [['collection', 'posts', 'record', 1], `{"author":${ID}}`];
  for (const write of [
    () => posts.update(1, liked),
    () => posts.migrate(liked),
    () => store.transaction(async (tx) => posts.in(tx).put(1, liked(await posts.in(tx).get(1)))),
  ]) {
    await texts.put(key, text, { raw: true });
    await write();
    await store.transaction((tx) => posts.in(tx).putMany(posts.in(tx).scan()));
    assert.is(await texts.get(key), `{"author":${ID},"likes":1}`);
  }
});

test('prints every digit of a job, also after its failure and retry', async () => {
  await printed('queue', 'add', 'jobs', `{"n":[${ID}]}`, '--id', 'a', '--max-attempts', '1');
  await (await queue(lab.client, 'jobs').claim())!.fail(new Error('no'));
  assert.match(await printed('queue', 'jobs', 'jobs', '--state', 'dead'), ID);
  await printed('queue', 'retry', 'jobs', 'a');
  assert.match(await printed('queue', 'get', 'jobs', 'a'), `{"n":[${ID}]}`);
  assert.match(await printed('--json', 'queue', 'jobs', 'jobs'), `{"n":[${ID}]}`);
});

test('keeps every digit of a schedule and of its runs', async () => {
  const [texts, timed] = [lab.client.withCodec(stringCodec), queue(lab.client, 'timed')];
  await timed.schedule('s', { n: 'ID' }, { everyMs: 1_000 });
  await texts.update(['queue', 'timed', 'schedule', 's'], (text) => text!.replace('"ID"', ID));
  const { id } = (await timed.claim({ waitMs: 30_000 }))!;
  assert.is(await texts.get(['queue', 'timed', 'value', id]), `{"n":${ID}}`);
  assert.match(await printed('--json', 'queue', 'schedules', 'timed'), `{"n":${ID}}`);
});

test('prints every digit beside a rich type', async () => {
  await lab.client.withCodec(richCodec()).put('rich', { n: 'ID', big: 1n });
  await lab.client.withCodec(stringCodec).update('rich', (text) => text!.replace('"ID"', ID));
  assert.match(await printed('get', 'rich', '--plain'), `{"n":${ID},"big":"1"}`);
  assert.match(await printed('--json', 'get', 'rich'), `"plain":{"n":${ID},`);
});

test.run();
