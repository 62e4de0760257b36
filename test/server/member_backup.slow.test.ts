/** Tests the option `backup` of `startServer`, with real members. */
// waits: for the archive's lease to expire
import { existsSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { readArchiveStatus } from '../../src/backup/archive/archive_lease.ts';
import { readArchive } from '../../src/backup/archive/archive_reader.ts';
import type { ArchiveTarget } from '../../src/backup/archive/archive_target.ts';
import { openTarget } from '../../src/backup/targets/open_target.ts';
import { silentLogger } from '../../src/foundation/observability/logger.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { connect, open, type Server, type ServerOptions, startServer } from '../../src/index.ts';
import { type RunningServer, startServerOn } from '../../src/server/start_server.ts';
import { NodeDisk } from '../../src/storage/disk/node_disk.ts';
import { S3Stub } from '../backup/s3_stub.ts';
import { freePorts } from '../support/free_ports.ts';
import { rejects } from '../support/outcomes.ts';
import { Command, killAll, kvorum, temporaryDirectory, UNMEASURED_INDEX } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { testPorts } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';

const LIMIT_MS = 60_000;
const ROOT = { user: 'root', password: 'a long secret' };
const MEMBER = `import { startServer } from '${UNMEASURED_INDEX}';
const server = await startServer(JSON.parse(process.argv[2]));
process.once('SIGTERM', () => server.stop());
console.log('started');`;
/** A member that did not retain its log for the backup would truncate it within the test. */
const SHORT_LOG = { storage: { logRetainBytes: 0, segmentSizeBytes: 2 ** 20, memtableSizeBytes: 2 ** 20 } };
const listen = { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0', etcdListen: 'none' };

const start = (path: string, more: Partial<ServerOptions>): Promise<Server> =>
  startServer({ path, logger: silentLogger, config: { server: listen }, ...more });
const targetOf = (to: string): Promise<ArchiveTarget> =>
  openTarget(to, { ports: testPorts, env: process.env });

async function untilArchived(target: ArchiveTarget, revision: number): Promise<void> {
  const isArchived = async (): Promise<boolean> => {
    const progress = (await readArchiveStatus(target))?.progress;
    return !!progress?.snapshotIndex && progress.revision >= revision;
  };
  await until(isArchived, `revision ${revision} in the archive`, LIMIT_MS);
}

/** Returns the number of keys that a restore yields. */
async function restoredCount(target: ArchiveTarget): Promise<number> {
  const { gaps, generations } = (await readArchive(target)).coverage;
  assert.equal([gaps.length, generations.length], [0, 1]);
  const path = join(temporaryDirectory(), 'restored');
  const { status, stderr } = await kvorum(['restore', '--from', target.displayName, '--data', path]);
  assert.is(status, 0, stderr);
  await using server = await start(path, {});
  return await server.store.count('k/');
}

async function threeFounders(folder: string, to: string): Promise<ServerOptions[]> {
  const addresses = (await freePorts(6)).map((port) => `127.0.0.1:${port}`);
  const members = [1, 2, 3].map((id) => ({
    id,
    clientAddress: addresses[id - 1]!,
    peerAddress: addresses[id + 2]!,
  }));
  return members.map(({ id, clientAddress, peerAddress }) => ({
    path: join(folder, `data-${id}`),
    founders: { id, members },
    backup: { to, logEveryMs: 100 },
    config: { server: { ...listen, clientListen: clientAddress, peerListen: peerAddress } },
  }));
}

interface Three {
  readonly target: ArchiveTarget;
  /** The member that archives comes first. */
  readonly members: readonly [RunningServer, RunningServer, RunningServer];
  /** Writes a new key through each given member, and returns the number of keys. */
  write(...through: RunningServer[]): Promise<number>;
}

/** Runs `body` on three members whose archiver buffers writes for longer than any test. */
async function withThree(body: (three: Three) => Promise<void>, to?: string): Promise<void> {
  const folder = temporaryDirectory();
  const target = await targetOf(to ?? join(folder, 'backup'));
  const backup = { to: target.displayName, logEveryMs: 3_600_000 };
  const all = await Promise.all(
    (await threeFounders(folder, backup.to)).map((one) =>
      startServerOn({ ports: realPorts(), disk: new NodeDisk() }, { ...one, backup, logger: silentLogger }),
    ),
  );
  try {
    await untilArchived(target, 0);
    const { id } = (await readArchiveStatus(target))!;
    const isStandby = ({ server }: RunningServer): number => +!id.startsWith(`member-${server.nodeId}-`);
    const [first, second, third] = all.toSorted((a, b) => isStandby(a) - isStandby(b));
    let count = 0;
    const write = async (...through: RunningServer[]): Promise<number> => {
      for (const { server } of through) await server.store.put(`k/${count++}`, '', { timeoutMs: LIMIT_MS });
      return count;
    };
    await body({ target, members: [first!, second!, third!], write });
  } finally {
    // A test has seen the failure of a `stop` that it expects.
    await Promise.allSettled(all.map((one) => one.kill()));
    target.close();
  }
}

async function withoutConditionalWrites(body: (to: string) => Promise<void>): Promise<void> {
  const stub = await S3Stub.start();
  stub.supportsConditionalPut = false;
  const { env } = process;
  process.env = { ...env, ...stub.env };
  try {
    await body('s3://bucket/kv');
  } finally {
    process.env = env;
    await stub.stop();
  }
}

/** Stops a member, and checks that the archive then reaches all that the member had applied before. */
async function stopAndCheck({ server }: RunningServer, target: ArchiveTarget): Promise<void> {
  const { revision } = server.service.status();
  await server.stop();
  const { to } = (await readArchive(target)).coverage.stretches.at(-1)!;
  assert.ok(to.revision >= revision, `the archive ends at revision ${to.revision}, before ${revision}`);
}

for (const order of [
  [0, 1, 2],
  [1, 0, 2],
  [1, 2, 0],
])
  test(`archives each member's writes by its stop when the archiving one is number ${order.indexOf(0) + 1} to stop`, () =>
    withThree(async ({ target, members, write }) => {
      const running = order.map((at) => members[at]!);
      let count = 0;
      while (running.length > 0) {
        if (running.length > 1) count = await write(...running);
        await stopAndCheck(running.shift()!, target);
      }
      assert.is(await restoredCount(target), count);
    }));

test('archives every write when all members stop at once', () =>
  withThree(async ({ target, members, write }) => {
    const count = await write(...members);
    await Promise.all(members.map((member) => stopAndCheck(member, target)));
    assert.is(await restoredCount(target), count);
  }));

async function stopWithoutMajority({ target, members, write }: Three): Promise<void> {
  const [archiving, other, last] = members;
  await archiving.server.stop();
  const count = await write(other, last);
  await other.kill();
  await last.server.stop();
  assert.is(await restoredCount(target), count);
}

test('archives the last writes when the last member stops without a majority', () =>
  withThree(stopWithoutMajority));

test('archives the last writes without a majority when the location lacks conditional writes', () =>
  withoutConditionalWrites((to) => withThree(stopWithoutMajority, to)));

test("archives a member's writes by the end of its leave", () =>
  withThree(async ({ target, members, write }) => {
    const count = await write(...members);
    await members[1].server.leave();
    assert.is(await restoredCount(target), count);
  }));

test('fails the stop, and frees the directory, when the last writes cannot be archived', () =>
  withThree(async ({ target, members, write }) => {
    renameSync(target.displayName, `${target.displayName}.away`);
    writeFileSync(target.displayName, '');
    await write(...members);
    for (const { server, node } of members.toReversed()) {
      assert.match((await rejects(server.stop(), 'UNAVAILABLE')).message, 'last writes');
      const path = join(target.displayName, '..', `data-${node.identity.nodeId}`);
      await (await start(path, {})).stop();
    }
  }));

test('stops at once when a founder has never had a leader', async () => {
  const folder = temporaryDirectory();
  const [first] = await threeFounders(folder, join(folder, 'backup'));
  await (await start(first!.path, first!)).stop();
  assert.is(await readArchiveStatus(await targetOf(join(folder, 'backup'))), undefined);
});

test('archives as soon as a lease of a few seconds has expired when the archiving member is killed', async () => {
  const folder = temporaryDirectory();
  const target = await targetOf(join(folder, 'backup'));
  const main = join(folder, 'member.mjs');
  writeFileSync(main, MEMBER);
  const [first, ...others] = (await threeFounders(folder, target.displayName)).map((one) => ({
    ...one,
    backup: { to: target.displayName, logEveryMs: 3_600_000 },
  }));
  const killed = new Command([JSON.stringify(first)], { main });
  await killed.line(/started/, LIMIT_MS);
  const plain = await Promise.all(others.map((one) => start(one.path, { ...one, backup: undefined })));
  await untilArchived(target, 0).finally(() => Promise.all(plain.map((server) => server.stop())));
  await using second = await start(others[0]!.path, others[0]!);
  await using _third = await start(others[1]!.path, others[1]!);
  await second.store.put('k/1', '', { timeoutMs: LIMIT_MS });
  await killed.stop('SIGKILL');
  // A standby looks at the lease four times in its duration.
  assert.ok((await readArchiveStatus(target))!.ttlMs * 1.5 < 10_000);
  await untilArchived(target, (await second.store.put('k/2', '', { timeoutMs: LIMIT_MS })).revision);
});

test("serves the archiver's metrics with its own", async () => {
  const to = temporaryDirectory();
  await using server = await start(temporaryDirectory(), { backup: { to, logEveryMs: 100 } });
  await untilArchived(await targetOf(to), (await server.store.put('k', 'v')).revision);
  const page = await (await fetch(`http://${server.clientAddress}/metrics`)).text();
  for (const line of ['active 1', 'failing 0', 'gaps 0', 'damage_total 0', 'lag_entries '])
    assert.match(page, `\nkvorum_backup_${line}`);
});

test('restores every write without a gap when archiving members are killed and stopped', async () => {
  const folder = temporaryDirectory();
  const target = await targetOf(join(folder, 'backup'));
  const main = join(folder, 'member.mjs');
  writeFileSync(main, MEMBER);
  const options = await threeFounders(folder, target.displayName);
  const run = (at: number): Command => {
    const { config, ...rest } = options[at]!;
    return new Command([JSON.stringify({ ...rest, config: { ...config, ...SHORT_LOG } })], { main });
  };
  const members = [0, 1, 2].map(run);
  const archiver = async (): Promise<number> => {
    const { holder } = (await readArchiveStatus(target))!;
    return members.findIndex(({ pid }) => holder.endsWith(`:${pid}`));
  };
  await Promise.all(members.map((member) => member.line(/started/, LIMIT_MS)));
  const endpoints = options.map(({ config }) => config!.server!.clientListen!);
  {
    await using admin = await connect({ endpoints, timeoutMs: LIMIT_MS });
    await admin.auth.addUser(ROOT.user, ROOT.password);
    await admin.auth.grantRole('root', 'root');
    await admin.auth.enable();
  }
  await using store = await connect({ endpoints, timeoutMs: LIMIT_MS, ...ROOT });
  let count = 0;
  const write = async (keys: number): Promise<number> => {
    let revision = 0;
    for (let n = 0; n < keys; n++) ({ revision } = await store.put(`k/${count++}`, 'v'.repeat(30_000)));
    return revision;
  };
  await untilArchived(target, await write(10));

  const killed = await archiver();
  await members[killed]!.stop('SIGKILL');
  await untilArchived(target, await write(300));
  members[killed] = run(killed);
  await members[killed].line(/started/, LIMIT_MS);
  const stopped = await archiver();
  assert.is.not(stopped, killed);
  await write(10);
  const { status, stderr } = await members[stopped]!.stop();
  assert.is(status, 0);
  assert.not.match(stderr, 'backup');
  assert.is(await restoredCount(target), count);
  await untilArchived(target, await write(10));
  assert.is(await restoredCount(target), count);
});

test('retains the unarchived log on standbys, and gives the lease up when the majority is lost', async () => {
  const folder = temporaryDirectory();
  const target = await targetOf(join(folder, 'backup'));
  const options = await threeFounders(folder, target.displayName);
  const servers = await Promise.all(options.map((one) => start(one.path, one)));
  try {
    await untilArchived(target, (await servers[0]!.store.put('k/1', '', { timeoutMs: LIMIT_MS })).revision);
    const { id } = (await readArchiveStatus(target))!;
    const others = servers.filter(({ nodeId }) => !id.startsWith(`member-${nodeId}-`));
    assert.is(others.length, 2);
    // The second round begins after every standby has seen the lease.
    for (const key of ['k/a', 'k/b']) {
      await untilArchived(target, (await servers[0]!.store.put(key, '')).revision);
      const { index } = (await readArchiveStatus(target))!.progress!;
      const holds = ({ service }: Server): boolean =>
        service.status().metrics['backup_archived_index'] === index - 1;
      await until(() => others.every(holds), 'the log of the standbys', LIMIT_MS);
    }
    for (const server of others) await server.stop();
    await until(async () => (await readArchiveStatus(target))!.released, 'a released lease', LIMIT_MS);
    const back = options[others[0]!.nodeId - 1]!;
    await using server = await start(back.path, { ...back, backup: undefined });
    await untilArchived(target, (await server.store.put('k/2', '', { timeoutMs: LIMIT_MS })).revision);
  } finally {
    await Promise.all(servers.map((server) => server.stop()));
  }
});

test('takes turns by a lock when the location lacks conditional writes', () =>
  withoutConditionalWrites(async (to) => {
    const target = await targetOf(to);
    const options = await threeFounders(temporaryDirectory(), target.displayName);
    const servers = await Promise.all(options.map((one) => start(one.path, one)));
    try {
      await untilArchived(target, (await servers[0]!.store.put('k/1', '', { timeoutMs: LIMIT_MS })).revision);
      const { id } = (await readArchiveStatus(target))!;
      const first = servers.find(({ nodeId }) => id.startsWith(`member-${nodeId}-`))!;
      await first.stop();
      const { store } = servers.find((server) => server !== first)!;
      await untilArchived(target, (await store.put('k/2', '')).revision);
      assert.is(await restoredCount(target), 2);
    } finally {
      await Promise.all(servers.map((server) => server.stop()));
      target.close();
    }
  }));

test('archives the last write when a single member stops at once', async () => {
  const folder = temporaryDirectory();
  const backup = { to: join(folder, 'backup') };
  for (const key of ['k/1', 'k/2']) {
    await using server = await start(join(folder, 'data'), { backup });
    await server.store.put(key, '');
  }
  assert.is(await restoredCount(await targetOf(backup.to)), 2);
});

test('fails the start before it founds or joins when the backup cannot work', async () => {
  const folder = temporaryDirectory();
  const [path, file, to] = [join(folder, 'data'), join(folder, 'file'), join(folder, 'backup')];
  writeFileSync(file, '');
  await using seed = await start(join(folder, 'seed'), {});
  const unusable = start(path, { join: seed.clientAddress, backup: { to: join(file, 'backup') } });
  assert.match(await unusable.then(String, String), /the backup cannot work: .*check backup\.to/);
  assert.is((await seed.members()).length, 1);
  for (const backup of [{ to: join(path, 'backup') }, { to, everyMs: 1 }, { to, every: 1 }])
    await rejects(start(path, { backup }), 'INVALID_ARGUMENT');
  await (await open({ path: join(folder, 'other'), backup: { to } })).close();
  assert.match(
    (await rejects(start(path, { backup: { to } }), 'CONFIG_INVALID')).message,
    'holds the backup',
  );
  assert.not.ok(existsSync(join(path, 'node.json')));

  const warnings: unknown[] = [];
  const logger = {
    ...silentLogger,
    warn: (_: string, facts?: Record<string, unknown>) => warnings.push(facts?.['error']),
  };
  const joined = await start(path, { join: seed.clientAddress, backup: { to }, logger });
  await until(() => warnings.join().includes('the backup of another store'), 'a warning', LIMIT_MS);
  assert.match((await rejects(joined.stop(), 'UNAVAILABLE')).message, 'the backup of another store');
  assert.is((await readArchive(await targetOf(to))).coverage.generations.length, 1);
});

test.after(killAll);
test.run();
