/** Tests that stored JSON with numbers beyond a double is never written back or shown with other digits. */
import * as assert from 'uvu/assert';
import { jsonCodec, richCodec, stringCodec } from '../../src/index.ts';
import { collection } from '../../src/layers/collections.ts';
import { queue } from '../../src/layers/queue.ts';
import { useStores } from '../layers/collections/collection_lab.ts';
import { rejects } from '../support/outcomes.ts';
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

testBoth('refuses to write back a number that it has read rounded', async (store) => {
  const texts = store.withCodec(stringCodec);
  for (const number of [ID, `-${ID}`, '9007199254740993', '0.12345678901234567890', '1e-400'])
    for (const codec of [jsonCodec<Post>(), richCodec<Post>()]) {
      const [posts, text] = [store.withCodec(codec), `{"author":${number}}`];
      await texts.put('post', text);
      for (const write of [
        () => posts.update('post', liked),
        () => posts.update('post', (post) => ({ author: String(post?.author) })),
        () => posts.transaction(async (tx) => tx.put('post', liked(await tx.get('post')))),
        () =>
          posts.transaction(async (tx) =>
            queue(store, 'q')
              .in(tx)
              .enqueue(await tx.get('post')),
          ),
        () =>
          posts.transaction(async (tx) => {
            for await (const { value } of tx.scan('post')) tx.batch([{ type: 'put', key: 'copy', value }]);
          }),
      ])
        assert.match((await rejects(write, 'INVALID_ARGUMENT')).message, `${number} in the value of`);
      assert.equal(await texts.getMany(['post', 'copy']), [text, undefined]);
    }
});

testBoth('writes when the rounded number is dropped, replaced or edited as text', async (store) => {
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

testBoth('refuses to round a number of a record', async (store) => {
  const [texts, posts] = [store.withCodec(stringCodec), collection<Post>(store, 'posts')];
  const [key, text] = [['collection', 'posts', 'record', 1], `{"author":${ID}}`];
  await texts.put(key, text, { raw: true });
  for (const write of [
    () => posts.update(1, liked),
    () => posts.migrate(liked),
    () => store.transaction(async (tx) => posts.in(tx).put(1, liked(await posts.in(tx).get(1)))),
    () => store.transaction((tx) => posts.in(tx).putMany(posts.in(tx).scan())),
  ])
    assert.match((await rejects(write, 'INVALID_ARGUMENT')).message, ID);
  assert.is(await texts.get(key), text);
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
