/** Tests `startServer(...).store` on real members. */
// waits: for elections
import { readdirSync, readFileSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { connect, KvError, type Server, silentLogger, startServer, stringCodec } from '../../src/index.ts';
import { MemberStore } from '../../src/server/member_store.ts';
import { withMiddleware } from '../../src/service/pipeline.ts';
import { rejects } from '../support/outcomes.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { pending, until } from '../support/waiting.ts';
import { LinkedMembers } from './linked_members.ts';
import { Scrape } from './scrape.ts';

const patient = { timeoutMs: 30_000 };
const textsOf = ({ server }: { readonly server: Server }) => server.store.withCodec(stringCodec);
let members: LinkedMembers;

test.before(async () => {
  members = await LinkedMembers.start(1);
});
test.after.each(() => members.heal());
test.after(() => members.stop());

async function startAlone(config = {}): Promise<Server> {
  const server = { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0', etcdListen: 'none' };
  const path = `${temporaryDirectory()}/node`;
  return startServer({ path, logger: silentLogger, strict: true, config: { ...config, server } });
}

test('writes, reads, scans, watches and locks on every member, without a call to another', async () => {
  for (const [at, member] of members.all.entries()) {
    const store = textsOf(member);
    const events = store.watch({ prefix: `m${at}/` })[Symbol.asyncIterator]();
    const counts = await members.count('get', async () => {
      for (const level of ['eventual', 'sequential', 'linearizable'] as const) {
        await store.put(`m${at}/k`, level);
        assert.is(await store.get(`m${at}/k`, { level }), level);
        for await (const { value } of store.scan(`m${at}/`, { level })) assert.is(value, level);
        assert.is(await store.count(`m${at}/`, { level }), 1);
      }
    });
    assert.equal(
      counts,
      members.all.map((one) => (one === member ? 3 : 0)),
    );
    assert.is((await events.next()).value.value, 'eventual');
    await events.return?.();
    await using lock = await store.lock('lock');
    assert.ok(lock.fence > 0);
    assert.ok((await store.leases.list()).length > 0);
  }
});

test('reads and watches its own data when it is cut off, and refuses what needs the leader', async () => {
  const member = members.all[3]!;
  const store = textsOf(member);
  const { revision } = await store.put('local', 'here');
  member.peers.isPaused = true;
  assert.is(await store.get('local', { level: 'sequential' }), 'here');
  await until(() => member.server.service.summary().leader === 0);
  assert.is(await store.get('local', { level: 'eventual' }), 'here');
  for await (const event of store.watch({ key: 'local', fromRevision: revision })) {
    assert.is(event.value, 'here');
    break;
  }
  const refused = await rejects(store.get('local', { level: 'sequential', timeoutMs: 100 }), 'TIMEOUT');
  assert.match(refused.message, 'NO_LEADER');
  await rejects(store.put('local', 'lost', { signal: AbortSignal.timeout(100) }), 'CANCELLED');
  const waiting = store.get('m0/k', { level: 'sequential', ...patient });
  assert.ok(await pending(waiting));
  members.heal();
  await waiting;
});

test('applies each write once when responses are lost and the leader changes', async () => {
  const [follower] = members.followers;
  const { leader } = members;
  const { store } = follower!.server;
  await store.put('opens the session', 'x', patient);
  let attempts = 0;
  follower!.onCall = ({ command }) => {
    if (command?.type === 'write') attempts++;
  };
  // The leader gets the writes and commits them with the third voter, but its responses do not arrive.
  follower!.peers.isPaused = true;
  const before = leader.server.service.summary().revision;
  const writes = Promise.all(Array.from({ length: 20 }, (_, i) => store.put(`once/${i}`, 'x', patient)));
  await until(() => leader.server.service.summary().revision === before + 20, 'the commits');
  await leader.server.service.moveLeader(members.followers.find((one) => one !== follower)!.server.nodeId);
  await until(() => attempts > 20, 'a second attempt of the first write');
  follower!.peers.isPaused = false;
  const revisions = (await writes).map(({ revision }) => revision - before);
  assert.ok(attempts >= 40, 'every write was sent again');
  assert.equal(
    revisions,
    Array.from({ length: 20 }, (_, i) => i + 1),
  );
  const { entries } = await store.range('once/', patient);
  assert.equal(
    entries.map(({ version }) => version),
    Array(20).fill(1),
  );
  assert.is.not(members.leader, leader);
});

test('acts as root, and shows in the audit log and the metrics, when authentication is on', async () => {
  const directory = temporaryDirectory();
  const server = await startAlone({ audit: { directory, reads: 'yes' } });
  try {
    const store = textsOf({ server });
    await store.put('before', 'x');
    await store.auth.addUser('root', 'a long secret');
    await store.auth.addRole('root');
    await store.auth.grantRole('root', 'root');
    await store.auth.enable();
    await using stranger = await connect({ endpoints: [server.clientAddress] });
    await rejects(stranger.get('before'), 'USER_EMPTY');
    await store.put('after', 'y');
    assert.is(await store.get('after'), 'y');
    assert.equal(await store.auth.users(), ['root']);
    const metrics = await Scrape.of(server.clientAddress);
    assert.is(metrics.value('kvorum_calls_total{method="get",code="OK"}'), 1);
  } finally {
    await server.stop();
  }
  const records = readdirSync(directory)
    .filter((name) => name.includes('audit'))
    .flatMap((name) => readFileSync(`${directory}/${name}`, 'utf8').split('\n'))
    .filter((line) => line.includes('"after"'));
  const seen = records.map((line) => JSON.parse(line)).map(({ door, operation }) => `${door} ${operation}`);
  assert.equal(seen, ['process put', 'process get']);
});

test('is closed with its server, also when it is first used afterwards', async () => {
  const [used, unused] = [await startAlone(), await startAlone()];
  assert.is(used.store, used.store);
  await used.store.put('a', 'b');
  await rejects(used.store.get('a', { ownName: 1 } as never), 'INVALID_ARGUMENT');
  assert.ok((await used.store.snapshot()).revision > 1);
  const watching = used.store.watch({ key: 'a' })[Symbol.asyncIterator]().next();
  for (const server of [used, unused]) {
    await server.stop();
    await rejects(server.store.put('a', 'c'), 'CLOSED');
  }
  assert.ok((await watching).done);
});

test('does not repeat a call without a session when it may have been applied', async () => {
  const { leader } = members;
  let calls = 0;
  leader.onCall = ({ operation }) => {
    if (operation !== 'auth.change') return;
    calls++;
    throw new KvError('UNAVAILABLE', 'no response', { maybeApplied: calls > 1 });
  };
  assert.ok((await rejects(leader.server.store.auth.addRole('r'), 'UNAVAILABLE')).maybeApplied);
  assert.is(calls, 2);
});

test('waits for its own write when its member is behind, even at the level eventual', async () => {
  const { leader } = members;
  await textsOf(leader).put('own', 'old');
  const behind = members.all[3]!;
  await textsOf(behind).get('own', patient);
  // As a forwarded write that has returned after its wait for the local apply has timed out.
  const own = withMiddleware(behind.server.service, realPorts().clock, [{}]);
  const service = { ...own, write: leader.server.service.write };
  const ended = new Promise(() => undefined);
  const options = { service, config: parseConfig({}), ports: realPorts(), ended };
  await using store = new MemberStore({ ...options, tracer: undefined, strict: true }).store;
  behind.peers.isPaused = true;
  await store.put('own', 'new');
  const reading = store.withCodec(stringCodec).get('own', { level: 'eventual', ...patient });
  assert.ok(await pending(reading));
  members.heal();
  assert.is(await reading, 'new');
});

test('writes through a follower while a user with few permissions reads from all members', async () => {
  const { auth } = members.followers[0]!.server.store;
  for (const name of ['root', 'ann']) {
    await auth.addUser(name, 'a long secret', patient);
    await auth.addRole(name);
    await auth.grantRole(name, name);
  }
  await auth.grant('ann', 'read', { prefix: 'ann/' });
  await auth.enable();
  for (const member of members.all) await member.server.store.put('ann/k', 'x', patient);
  const login = { user: 'ann', password: 'a long secret', ...patient };
  await using ann = await connect({ endpoints: members.endpoints, reads: 'spread', ...login });
  const reads = () => Promise.all(Array.from({ length: 20 }, () => ann.get('ann/k')));
  await until(async () => !(await members.count('get', reads)).includes(0), 'reads on all members');
  await rejects(ann.get('own'), 'PERMISSION_DENIED');
  await auth.disable();
});

test('fails at once when its member has been removed', async () => {
  const { server } = members.all[3]!;
  await server.store.put('last', 'x', patient);
  await members.leader.server.service.memberRemove(server.nodeId);
  await server.ended;
  await rejects(server.store.put('last', 'y', patient), 'UNAVAILABLE');
});

test.run();
