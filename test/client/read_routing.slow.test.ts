/** Tests `connect({ reads })` on three voters and a learner, by counting which of them answer. */
// waits: for probes, which a node gets once a second
import * as assert from 'uvu/assert';
import { connectWith } from '../../src/client/connect_with.ts';
import { connect, KvError, type Store, stringCodec } from '../../src/index.ts';
import { type LinkedMember, LinkedMembers } from '../server/linked_members.ts';
import { rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';

// The clients and the links use virtual time, so a stalled machine expires no read.
useVirtualTime({ paced: true });
/** Clients compare expiry times with their wall clock, so it must be that of the nodes. */
const ports = { ...testPorts, clock: { ...testPorts.clock, wallMs: Date.now } };

type Texts = Store<string, string, Uint8Array>;
const LEVELS = ['linearizable', 'sequential', 'eventual'] as const;
type Level = (typeof LEVELS)[number];
/** Below the two seconds after which an attempt is given up without hedging. */
const timeoutMs = 1_500;
const READS = 40;

let members: LinkedMembers;
let learner: LinkedMember;

test.before(async () => {
  members = await LinkedMembers.start(1, { node: { historyRevisions: 50 } });
  learner = members.all[3]!;
});
test.after.each(() => members.heal());
test.after(() => members.stop());

async function client(reads?: 'leader' | 'spread' | 'nearest'): Promise<Texts> {
  const endpoints = members.endpoints.slice(0, 1);
  const store = (await connectWith({ endpoints, reads, timeoutMs: 20_000 }, ports)).withCodec(stringCodec);
  await store.put('k', 'v');
  // An eventual read may miss the key until every member has applied it.
  await Promise.all(members.all.map(({ server }) => server.store.get('k')));
  return store;
}

/** Returns the members that answer a series of reads. */
async function servers(store: Texts, level: Level = 'linearizable'): Promise<LinkedMember[]> {
  const counts = await members.count('get', async () => {
    for (let i = 0; i < READS; i++) assert.is(await store.get('k', { level, timeoutMs }), 'v');
  });
  return members.all.filter((_, at) => counts[at]! > 0);
}

/** Reads until exactly these members answer. A read that fails or crawls meanwhile fails the test. */
function untilServedBy(store: Texts, wanted: readonly LinkedMember[], level?: Level): Promise<void> {
  const ids = (some: readonly LinkedMember[]): string => `${some.map(({ server }) => server.nodeId).sort()}`;
  const holds = async (): Promise<boolean> => {
    if (ids(await servers(store, level)) === ids(wanted)) return true;
    // The choice changes only with the next probe.
    await sleep(50);
    return false;
  };
  return until(holds, `${level} reads on ${ids(wanted)}`, 30_000);
}

const without = (member: LinkedMember): LinkedMember[] => members.all.filter((one) => one !== member);

test('sends linearizable reads to the leader, and no probes, when reads is not set', async () => {
  await using store = await client();
  await untilServedBy(store, members.all, 'eventual');
  assert.equal(await members.count('scan', () => untilServedBy(store, [members.leader])), [0, 0, 0, 0]);
  const error = await rejects(
    connect({ endpoints: members.endpoints, reads: 'any' as never }),
    'INVALID_ARGUMENT',
  );
  assert.match(error.message, 'leader, spread, nearest');
});

test('shares the reads of every level evenly, also with a learner, when reads is spread', async () => {
  await using store = await client('spread');
  for (const level of LEVELS) {
    await until(async () => {
      const gets = () => Promise.all(Array.from({ length: 400 }, () => store.get('k', { level })));
      return (await members.count('get', gets)).every((count) => count >= 90 && count <= 110);
    }, `even shares at ${level}`);
  }
});

test('reads from the node with the shortest round trip, and follows it when that changes', async () => {
  await using store = await client('nearest');
  for (const near of [learner, members.followers[0]!]) {
    for (const member of members.all) member.clients.delayMs = member === near ? 0 : 40;
    for (const level of LEVELS) await untilServedBy(store, [near], level);
  }
});

test('reads on from the others when a node is paused, and returns to it afterwards', async () => {
  await using spread = await client('spread');
  await using nearest = await client('nearest');
  for (const member of without(learner)) member.clients.delayMs = 15;
  await untilServedBy(nearest, [learner]);
  await untilServedBy(spread, members.all);
  learner.clients.isPaused = true;
  for (const store of [spread, nearest]) assert.not.ok((await servers(store)).includes(learner));
  learner.clients.isPaused = false;
  await untilServedBy(nearest, [learner]);
});

test('serves reads of every level when the leader does not answer its clients', async () => {
  await using store = await client('spread');
  await untilServedBy(store, members.all);
  members.leader.clients.isPaused = true;
  for (const level of LEVELS) await untilServedBy(store, without(members.leader), level);
});

test('leaves out a node that is cut off from its peers, at every level', async () => {
  await using store = await client('spread');
  await untilServedBy(store, members.all);
  const cut = members.followers[0]!;
  cut.peers.isPaused = true;
  await until(async () => (await servers(store, 'eventual')).length === 3, 'a probe to fail');
  for (const level of LEVELS) await untilServedBy(store, without(cut), level);
  cut.peers.isPaused = false;
  await untilServedBy(store, members.all);
});

test('sees its own writes without waiting when the nearest node falls behind', async () => {
  await using store = await client('nearest');
  for (const member of without(learner)) member.clients.delayMs = 15;
  await untilServedBy(store, [learner]);
  learner.peers.delayMs = 5_000;
  let revision = 0;
  for (let i = 0; i < 10; i++) {
    ({ revision } = await store.put('own', `${i}`));
    assert.is(await store.get('own', { level: 'eventual', revision, timeoutMs }), `${i}`);
    assert.is(await store.get('own', { level: 'sequential', timeoutMs }), `${i}`);
  }
  assert.ok(learner.server.service.summary().revision < revision, 'the learner lags');
  assert.not.ok((await servers(store, 'eventual')).includes(learner));
});

test('asks another node when one reports damage, but not when the request is wrong', async () => {
  await using store = await client('spread');
  await untilServedBy(store, members.all);
  for (let i = 0; i < 4; i++) await rejects(store.get('k', { revision: 1e9 }), 'FUTURE_REVISION');
  await rejects(store.get('k', { signal: AbortSignal.abort() }), 'CANCELLED');
  learner.onCall = ({ operation }) => {
    if (operation === 'get') throw new KvError('CORRUPT', 'a damaged block');
  };
  await untilServedBy(store, without(learner));
});

test('hides an expired key from linearizable reads when a follower still has it', async () => {
  await using store = await client('nearest');
  for (const member of without(learner)) member.clients.delayMs = 10;
  await untilServedBy(store, [learner]);
  const reads = [
    () => store.get('brief'),
    async () => (await store.range({ key: 'brief', keysOnly: true })).entries[0],
  ];
  for (const read of [...reads, ...reads, ...reads]) {
    const { revision } = await store.put('brief', 'x', { ttlMs: 40 });
    const { expiresAtMs = 0 } = (await store.getEntry('brief', { revision }))!;
    await until(() => Date.now() > expiresAtMs + 5);
    assert.is(await read(), undefined);
  }
});

test('keeps a scan on a follower at its revision while the leader compacts history', async () => {
  await using store = await client('nearest');
  const keys = Array.from({ length: 3_500 }, (_, i) => `scan/${String(i).padStart(4, '0')}`);
  await store.batch(keys.map((key) => ({ type: 'put', key, value: 'old' })));
  for (const member of without(learner)) member.clients.delayMs = 15;
  await untilServedBy(store, [learner]);
  const { service, store: writer } = members.leader.server;
  const overwrite = () => Promise.all(keys.slice(-200).map((key) => writer.put(key, 'new')));
  const seen: string[] = [];
  for await (const { value } of store.scan('scan/')) {
    if (seen.push(value) > 1) continue;
    await until(() => (members.leader.answered.get('scan') ?? 0) > 0);
    const { revision } = service.status();
    await overwrite();
    await until(() => service.status().compactRevision >= revision - 1, 'a compaction');
  }
  assert.equal(
    seen,
    keys.map(() => 'old'),
  );
});

test('keeps the sum when transactions read from all nodes', async () => {
  await using store = await client('spread');
  await untilServedBy(store, members.all);
  const accounts = ['a', 'b', 'c', 'd'];
  await store.batch(accounts.map((key) => ({ type: 'put', key, value: '100' })));
  const transfer = (from: number) =>
    store.transaction(
      async (tx) => {
        const balances: number[] = [];
        for (const key of accounts) balances.push(Number(await tx.get(key)));
        assert.is(
          balances.reduce((sum, one) => sum + one),
          400,
        );
        await tx.put(accounts[from]!, `${balances[from]! - 1}`);
        await tx.put('d', `${balances[3]! + 1}`);
      },
      { maxAttempts: 100 },
    );
  const counts = await members.count('get', () =>
    Promise.all(
      [0, 1, 2].map(async (from) => {
        for (let i = 0; i < 5; i++) await transfer(from);
      }),
    ),
  );
  assert.equal(await store.getMany(accounts), ['95', '95', '95', '115']);
  assert.ok(counts.filter((count) => count > 0).length > 1, `${counts}`);
});

test('reads on from the others when a node stops', async () => {
  await using store = await client('spread');
  await untilServedBy(store, members.all);
  let isStopped = false;
  void learner.stop().then(() => {
    isStopped = true;
  });
  await until(async () => (await servers(store)).length === 3 && isStopped);
});

test.run();
