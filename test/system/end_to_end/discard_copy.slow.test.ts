/**
 * Tests `kvorum member discard-copy` on real processes with authentication: two nodes of three are alive, and
 * one needs a snapshot that does not fit beside its data.
 */
// waits: for retries and timeouts in a cluster without a quorum
import { spawnSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { existsSync, mkdirSync, readdirSync, statfsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { connectAdmin } from '../../../src/client/cluster/admin.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import { connect } from '../../../src/index.ts';
import { codeOf } from '../../support/outcomes.ts';
import { killAll, kvorum, servedCluster, statusOf, whenTestEnds } from '../../support/processes.ts';
import { skip } from '../../support/skip.ts';
import { test } from '../../support/suite.ts';
import { eventually } from '../../support/waiting.ts';

const MIB = 1024 * 1024;
const VALUE_BYTES = MIB / 8;
const KEYS = 128;
const ROOT = { user: 'root', password: 'secret' };
const config = {
  storage: {
    memtableSizeBytes: MIB,
    segmentSizeBytes: MIB,
    preallocateBytes: MIB / 4,
    checkpointLogBytes: MIB,
    logRetainBytes: 0,
  },
};

test('two nodes of three write again, and lose no write, after the command that the status names', async () => {
  const cluster = await servedCluster(3);
  const { data, endpoint } = cluster.member(3);
  mkdirSync(data);
  if (spawnSync('mount', ['-t', 'tmpfs', '-o', 'size=64M,mode=700', 'kvorum-test', data]).status !== 0)
    return skip('needs a small tmpfs: run it as root on Linux');
  whenTestEnds(() => void spawnSync('umount', ['-l', data]));
  await cluster.startAll(() => ({ config }));
  const options = { endpoints: cluster.endpoints, timeoutMs: 60_000, ...ROOT };
  const store = await connect(options);
  whenTestEnds(() => void store.close());
  await store.auth.addUser(ROOT.user, ROOT.password);
  await store.auth.grantRole(ROOT.user, 'root');
  await store.auth.enable();
  const acknowledged = new Map<string, Buffer>();
  const put = async (key: string, value = randomBytes(VALUE_BYTES)): Promise<void> => {
    await store.put(key, value);
    acknowledged.set(key, value);
  };
  for (let i = 0; i < KEYS; i++) await put(`old/${i}`);
  await store.maintenance.reclaim();

  await cluster.stop(3);
  const { bavail, bsize } = statfsSync(data);
  writeFileSync(join(data, 'ballast'), Buffer.alloc(bavail * bsize - 0.6 * KEYS * VALUE_BYTES));
  for (let i = 0; i < 16; i++) await put(`missed/${i}`);
  // A reclaim cuts the logs, so node 3 needs a snapshot.
  await store.maintenance.reclaim();
  await cluster.stop(2, 'SIGKILL');
  const stopped = await kvorum(['member', 'discard-copy', '3', '--data', data, '--yes']);
  assert.match(stopped.stderr, /no node is running/);
  const { command } = await cluster.start(3, { config });

  const noted = await eventually('the status to name the command', async () => {
    const { stdout } = await kvorum(['status', '--endpoints', cluster.member(1).endpoint, '--timeout', '1s']);
    return /`kvorum (member discard-copy [^`]+)` on its host .* may be lost/.exec(stdout)?.[1];
  });
  const named = noted.replace(/DIR$/, data);
  assert.match(command.stderr, named);
  const readiness = await (await fetch(`http://${endpoint}/readyz?verbose`)).text();
  assert.match(readiness, noted);
  assert.not.match(readiness, data);
  assert.is.not(await codeOf(store.put('stuck', '1', { timeoutMs: 1_000 })), 'fine');

  const tables = (): string[] => readdirSync(join(data, 'tree', 'tables'));
  const before = tables();
  const misspelt = `${data}x`;
  for (const [words, refusal] of [
    [named.split(' '), /may be lost.*confirm with --yes/],
    [['member', 'discard-copy', '3', '--yes', '--data', misspelt], /no node is running/],
    [
      ['member', 'discard-copy', '3', '--yes', '--data', cluster.member(1).data],
      /this is node 1, not node 3/,
    ],
    [['member', 'discard-copy', '1', '--yes', '--data', cluster.member(1).data], /no snapshot is waiting/],
    [['member', 'discard-copy', '3', '--yes', '--endpoints', endpoint], /data directory as --data/],
  ] as const) {
    const { status, stdout, stderr } = await kvorum(words);
    assert.equal({ status, stdout }, { status: 1, stdout: '' });
    assert.match(stderr, refusal);
  }
  await using remote = connectAdmin({ endpoints: [endpoint], addressOf: () => endpoint, ports: realPorts() });
  assert.is(await codeOf(remote.discardCopy(3)), 'PERMISSION_DENIED');
  assert.equal(tables(), before);
  assert.not(existsSync(misspelt));

  // A pod may have credentials in its environment, with which nobody can log in now.
  const env = { KVORUM_USER: ROOT.user, KVORUM_PASSWORD: ROOT.password, KVORUM_ENDPOINTS: endpoint };
  const { status, stdout, stderr } = await kvorum([...named.split(' '), '--yes'], { env });
  assert.is(status, 0, stderr);
  assert.match(stdout, 'node 3 has deleted its copy');
  await put('again', randomBytes(8));
  const { revision } = (await statusOf([endpoint])).find(({ id }) => id === 1)!;
  await eventually('node 3 to catch up', async () =>
    (await statusOf([endpoint])).find((node) => node.id === 3 && node.revision >= revision),
  );
  for (const [key, value] of acknowledged) assert.ok(value.equals((await store.get(key))!), key);
  const { members, differing } = await store.maintenance.hash();
  assert.equal([members.flatMap(({ id, hash }) => (hash ? id : [])), differing], [[1, 3], []]);
});

test.after(killAll);
test.run();
