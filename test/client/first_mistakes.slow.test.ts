/** What a newcomer tries first either works, or gets a message that names the remedy. */
import dns from 'node:dns';
import * as assert from 'uvu/assert';
import { connect, jsonCodec, open, startTestCluster, stringCodec } from '../../src/index.ts';
import { queue } from '../../src/layers/queue.ts';
import { COMPILERS, compile } from '../releases/compilers.ts';
import { freePort } from '../support/free_ports.ts';
import { codeOf, rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';

test('names jsonCodec() when a value is no text, or a codec is a name or was not called', async () => {
  await using store = await open({ memory: true });
  const mistakes = [
    ...[{ name: 'Ada' }, [1], 1, true].flatMap((value) => [
      () => store.put('a', value as never),
      () => store.batch([{ type: 'put', key: 'a', value: value as never }]),
      () => store.transaction((tx) => tx.put('a', value as never)),
    ]),
    ...['json', jsonCodec, JSON].flatMap((codec) => [
      () => open({ memory: true, codec: codec as never }),
      () => connect({ endpoints: ['127.0.0.1:1'], codec: codec as never }),
      () => store.withCodec(codec as never),
    ]),
  ];
  for (const mistake of mistakes)
    assert.match((await rejects(mistake, 'INVALID_ARGUMENT')).message, 'jsonCodec()', String(mistake));
  for (const name of ['valueEncoding', 'encoding']) {
    const opening = async () => (await open({ memory: true, [name]: 'json' })).close();
    assert.match((await rejects(opening, 'INVALID_ARGUMENT')).message, 'jsonCodec()');
  }
});

test("says that the data of BullMQ's add(name, data) is not stored", async () => {
  await using store = await open({ memory: true });
  const mails = queue(store, 'mails');
  const dropped = /nothing in the second is stored, unlike in BullMQ's add\(name, data\)/;
  assert.match(
    (await rejects(mails.add('mail', { to: 'ann' } as never), 'INVALID_ARGUMENT')).message,
    dropped,
  );
  await store.transaction(async (tx) => {
    const adding = () => mails.in(tx).enqueue('mail', { subject: 1 } as never);
    assert.match((await rejects(adding, 'INVALID_ARGUMENT')).message, dropped);
  });
});

test('names the reason when every address of a host refuses the connection', async () => {
  const { lookup } = dns;
  const port = await freePort();
  const addresses = ['127.0.0.1', '::1'].map((address, at) => ({ address, family: 4 + 2 * at }));
  dns.lookup = ((_: string, __: unknown, done: (...result: unknown[]) => void) =>
    process.nextTick(done, null, addresses)) as never;
  try {
    const connecting = connect({ endpoints: [`localhost:${port}`], timeoutMs: 1_500 });
    assert.match((await rejects(connecting, 'UNAVAILABLE')).message, 'ECONNREFUSED 127.0.0.1');
  } finally {
    dns.lookup = lookup;
  }
});

test('answers 30,000 gets at once, and refuses calls only beyond its bound on bytes', async () => {
  await using cluster = await startTestCluster({ nodes: 1 });
  const store = (await cluster.connect()).withCodec(stringCodec);
  await store.put('a', 'b');
  const options = { timeoutMs: 120_000 };
  const values = await Promise.all(Array.from({ length: 30_000 }, () => store.get('a', options)));
  assert.equal(new Set(values), new Set(['b']));
  await cluster.stop(1);
  const controller = new AbortController();
  const key = Buffer.alloc(64_000, 'k');
  const codes = Array.from({ length: 4_000 }, () =>
    codeOf(store.get(key, { ...options, signal: controller.signal })),
  );
  assert.is(await codes.at(-1), 'OVERLOADED');
  controller.abort();
  assert.is(await codes[0], 'CANCELLED');
});

const TYPED = `import { connect, jsonCodec, open, startServer, type JsonStore, type Store } from 'kvorum';
  const [embedded, remote] = [await open({ memory: true }), await connect({ keys: 'utf8' })];
  const member = (await startServer({ path: '', keys: 'tuple' })).store;
  for (const store of [embedded, embedded as Store, embedded.withPrefix('a')]) new Response(await store.get('a'));
  new Response(await member.get('a'));
  new Blob([(await remote.get('a'))!.subarray(1), (await remote.getEntry('a'))!.value]);
  for await (const { value } of embedded.scan()) await crypto.subtle.digest('SHA-256', value);
  await embedded.transaction(async (tx) => new Response(await tx.get('a')));

  // What compiled before.
  declare const shared: Uint8Array<ArrayBufferLike>, wide: Store<string | Uint8Array, Uint8Array>;
  let value = await embedded.get('a');
  value = shared;
  const mock: Store = { ...wide, get: async () => shared };

  type User = { name: string };
  const codec = jsonCodec<User>();
  const stores: JsonStore<User>[] = [await open({ memory: true, codec }), remote.withCodec(codec)];
  const name: string | undefined = (await stores[0]!.get('a'))?.name;`;

for (const compiler of COMPILERS)
  test(`types stored bytes as a body, and a JSON store with one parameter, in ${compiler}`, () => {
    const wrong = `${TYPED}\nawait stores[0]!.put('a', { age: 1 });\nconst text: string = value;`;
    const errors = compile(compiler, { 'right.ts': TYPED, 'wrong.ts': wrong }, { lib: ['dom', 'esnext'] });
    assert.equal(
      errors.map(({ file }) => file),
      ['wrong.ts', 'wrong.ts'],
      JSON.stringify(errors, undefined, 2),
    );
  });

test.run();
