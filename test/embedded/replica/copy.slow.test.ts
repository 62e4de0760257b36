/** Tests how a replica gets, keeps and replaces its copy, and which directories and options it refuses. */
import { randomBytes } from 'node:crypto';
import { cpSync, existsSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { ClusterClient } from '../../../src/client/cluster/cluster_client.ts';
import { resolveTransport } from '../../../src/client/connect.ts';
import { ApplicationReplica } from '../../../src/embedded/replica/application_replica.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import { parseConfig } from '../../../src/foundation/settings/config.ts';
import { type CopyProgress, open, silentLogger, startServer } from '../../../src/index.ts';
import { Replicator } from '../../../src/node/replication/replicator.ts';
import { levelCommand, SUPPORTED_LEVEL } from '../../../src/node/upgrade/features.ts';
import { INTERNAL_IDENTITY } from '../../../src/service/identity.ts';
import { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { codeOf, rejects } from '../../support/outcomes.ts';
import { RecordedLogger } from '../../support/recorded_logger.ts';
import { test } from '../../support/suite.ts';
import { eventually, until } from '../../support/waiting.ts';
import { READER, SEQUENTIAL, type Site, scenario } from './site.ts';

const MIB = 1024 * 1024;
const SHORT_LOG = {
  storage: {
    memtableSizeBytes: MIB,
    segmentSizeBytes: 256 * 1024,
    preallocateBytes: 64 * 1024,
    checkpointLogBytes: MIB,
    logRetainBytes: 0,
  },
};
const LARGE = randomBytes(50_000).toString('hex');

async function fill({ direct }: Site, count: number): Promise<void> {
  for (let i = 0; i < count; i++) await direct.put(`large/${i}`, LARGE);
}

const filesIn = (path: string): string[] =>
  readdirSync(path, { recursive: true, encoding: 'utf8' })
    .map((name) => join(path, name))
    .filter((file) => statSync(file).isFile());
const contentOf = (path: string) => filesIn(path).map((file) => [file, readFileSync(file, 'base64')]);

/** Whether the node's log has lost the entry after `index`. */
async function isTruncatedAfter({ server }: Site, index: number): Promise<boolean> {
  const request = { from: index + 1, archived: 0, maxBytes: 1, waitMs: 0, reader: '' };
  return (await server.service.archiveLog(request, { identity: INTERNAL_IDENTITY })).firstIndex > index + 1;
}

/** Raises the feature level beyond what this release knows. */
async function finishAsLaterRelease({ server }: Site): Promise<void> {
  const { encodeAsCluster } = Replicator.prototype;
  Replicator.prototype.encodeAsCluster = function () {
    Replicator.prototype.encodeAsCluster = encodeAsCluster;
    return this.encodeAsCluster(levelCommand(SUPPORTED_LEVEL + 1));
  };
  await server.service.upgrade.finish();
}

scenario(
  'holds back neither writes nor truncation when paused, and catches up by snapshot with its watches',
  async (site) => {
    const replica = await site.replica({ readers: 1 });
    await replica.put('w/0', 'before');
    await replica.readers[0]!.run(READER, ['get', 'w/0']);
    const events = replica.watch({ prefix: 'w/' })[Symbol.asyncIterator]();
    const first = events.next();
    site.proxy.freeze();
    // The answer to the open request takes this entry.
    await site.direct.put('w/1', 'one');
    await fill(site, 20);
    await site.direct.put('w/2', 'two');
    await site.direct.delete('w/0');
    const { appliedIndex } = site.server.service.status();
    await fill(site, 30);
    await until(() => isTruncatedAfter(site, appliedIndex));
    site.proxy.thaw();

    assert.is(await replica.get('large/29', { timeoutMs: 20_000 }), LARGE);
    assert.is(site.count('snapshot'), 2);
    await site.direct.put('w/3', 'three');
    const seen = [(await first).value];
    while (seen.length < 4) seen.push((await events.next()).value);
    await events.return?.();
    assert.equal(
      seen.map(({ type, key }) => `${type} ${key}`),
      ['put w/1', 'put w/2', 'delete w/0', 'put w/3'],
    );
    assert.is(await replica.readers[0]!.run(READER, ['get', 'w/0']), undefined);
    assert.is(await replica.readers[0]!.run(READER, ['get', 'w/2']), 'two');
  },
  SHORT_LOG,
);

scenario('resumes without a download when reopened, and locks its directory', async (site) => {
  const first = await site.replica();
  await first.put('a', '1');
  await rejects(site.replica(), 'LOCKED');
  await first.close();
  await rejects(first.get('a', SEQUENTIAL), 'CLOSED');
  await site.direct.put('b', '2');
  await site.server.stop();
  await site.start();
  assert.equal(await (await site.replica()).getMany(['a', 'b'], SEQUENTIAL), ['1', '2']);
  assert.is(site.count('snapshot'), 1);
});

scenario('leaves replica.json alone when it is reopened in the same term', async (site) => {
  await (await site.replica()).close();
  const { ino, mtimeMs } = statSync(join(site.path, 'replica.json'));
  const replica = await site.replica();
  await replica.put('a', '1');
  await replica.close();
  const after = statSync(join(site.path, 'replica.json'));
  assert.equal([after.ino, after.mtimeMs], [ino, mtimeMs]);
});

scenario('downloads again when any file of its copy is corrupt', async (site) => {
  await fill(site, 3);
  await (await site.replica()).close();
  for (const pattern of [/replica\.json$/, /MANIFEST$/, /\.kvt$/]) {
    const file = filesIn(site.path).find((one) => pattern.test(one))!;
    const bytes = readFileSync(file);
    bytes[bytes.length >> 1]! ^= 0xff;
    writeFileSync(file, bytes);
    const before = site.count('snapshot');
    await using replica = await site.replica();
    const values = await eventually('a repair', () => replica.getMany(['large/0', 'large/1', 'large/2']));
    assert.ok(values.every((value) => value === LARGE));
    assert.is(site.count('snapshot'), before + 1, file);
  }
});

scenario("discards another cluster's copy", async (site) => {
  const old = await site.replica();
  await old.put('old', 'x');
  await old.close();
  await site.server.stop();
  await site.start({}, join(site.directory, 'other'));
  const logger = new RecordedLogger();
  assert.is(await (await site.replica({ logger })).get('old', SEQUENTIAL), undefined);
  assert.match(logger.messagesAt('warn')[0]!, 'it belongs to cluster');
});

scenario('ends when the cluster is rolled back, and drops the lost writes when reopened', async (site) => {
  const saved = join(site.directory, 'saved');
  await site.direct.put('kept', 'x');
  await site.server.stop();
  cpSync(site.nodePath, saved, { recursive: true });
  await site.start();
  const [running, closed] = await Promise.all([site.replica({ memory: true }), site.replica()]);
  await running.put('lost', 'x');
  await closed.get('lost');
  await closed.close();
  site.proxy.freeze();
  await site.server.stop();
  rmSync(site.nodePath, { recursive: true });
  cpSync(saved, site.nodePath, { recursive: true });
  await site.start();
  // The new history is the longer one, and has the same terms.
  for (let i = 0; i < 10; i++) await site.direct.put('new', `${i}`);
  site.proxy.cut();
  site.proxy.thaw();
  await until(async () => (await codeOf(running.get('lost', SEQUENTIAL))) === 'CLUSTER_MISMATCH');
  assert.equal(await (await site.replica()).getMany(['kept', 'lost', 'new']), ['x', undefined, '9']);
});

scenario("refuses a store's directory, as stores refuse a replica's, and changes nothing", async (site) => {
  const path = join(site.directory, 'store');
  await (await open({ path })).close();
  await (await site.replica()).close();
  const before = [contentOf(path), contentOf(site.path)];
  assert.match((await rejects(site.replica({ path }), 'INVALID_ARGUMENT')).message, 'data of its own');
  assert.match((await rejects(open({ path: site.path }), 'INVALID_ARGUMENT')).message, 'only with `join`');
  const server = { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' };
  await rejects(startServer({ path: site.path, config: { server } }), 'INVALID_ARGUMENT');
  assert.equal([contentOf(path), contentOf(site.path)], before);
});

scenario('refuses wrong options before it creates anything', async (site) => {
  const cases: readonly [options: object, message: string][] = [
    [{ join: '' }, 'join'],
    [{ join: [] }, 'join'],
    [{ join: undefined }, 'join is undefined'],
    [{ shared: true }, '`shared` cannot be combined'],
    [{ backup: { to: 'archive' } }, '`backup` cannot be combined'],
    [{ join: null }, 'join'],
    [{ join: `${site.address},` }, 'HOST:PORT'],
    [{ join: undefined, maxStaleMs: 500 }, 'applies only to a replica'],
    [{ maxStaleMs: 99 }, 'maxStaleMs'],
    [{ maxStaleMs: Number.NaN }, 'maxStaleMs'],
    [{ onProgress: true }, 'onProgress'],
    [{ joinAs: 'root' }, 'joinAs'],
    [{ joinAs: { pasword: 'x' } }, 'password'],
    [{ maxStalMs: 500, strict: false }, 'maxStaleMs'],
    [{ join: undefined, joins: site.address, strict: false }, 'join'],
    [{ join: undefined, endpoints: [site.address], strict: true }, 'endpoints'],
  ];
  for (const [options, message] of cases)
    assert.match((await rejects(site.replica(options), 'INVALID_ARGUMENT')).message, message);
  assert.not.ok(existsSync(site.path));
});

scenario(
  'lets several join at once, reports progress, and survives an onProgress that throws',
  async (site) => {
    await fill(site, 30);
    const reports: CopyProgress[] = [];
    const logger = new RecordedLogger();
    const fail = (): never => assert.unreachable('a bug in the application') as never;
    const replicas = await Promise.all([
      site.replica({ onProgress: (progress) => reports.push(progress) }),
      site.replica({ memory: true, onProgress: fail, logger }),
      ...[1, 2, 3, 4].map(() => site.replica({ memory: true })),
    ]);
    for (const replica of replicas) assert.is(await replica.get('large/29', SEQUENTIAL), LARGE);
    const { bytes, totalBytes } = reports.at(-1)!;
    assert.ok(reports[0]!.bytes < bytes && bytes === totalBytes && bytes > MIB);
    assert.equal(
      logger.messagesAt('error').map((message) => message.split(',')[0]),
      ['onProgress threw'],
    );
  },
);

scenario('asks again how far the cluster is once its download has ended', async (site) => {
  await site.replica();
  assert.ok(site.count('readIndex') >= 3, 'for the directory, before the download, and after it');
});

scenario('ends before the first entry of a feature level that it does not know', async (site) => {
  const replica = await site.replica();
  const event = codeOf(replica.watch({ key: 'later' })[Symbol.asyncIterator]().next());
  await replica.get('earlier');
  // Both entries then arrive in one page.
  site.proxy.freeze();
  await site.direct.put('earlier', 'y');
  await finishAsLaterRelease(site);
  await site.direct.put('later', 'x');
  site.proxy.thaw();
  assert.is(await event, 'UNSUPPORTED_VERSION');
  const { message } = await rejects(replica.get('earlier', SEQUENTIAL), 'UNSUPPORTED_VERSION');
  assert.match(message, "upgrade the application's kvorum package");
  await replica.close();
  await rejects(site.replica(), 'UNSUPPORTED_VERSION');
  // The second start finds the copy that the first has downloaded.
  for (const _ of [1, 2]) await rejects(site.replica({ path: `${site.path}2` }), 'UNSUPPORTED_VERSION');
});

scenario('reports a full disk when opening and reading, and goes on when there is space', async (site) => {
  await fill(site, 5);
  const ports = realPorts();
  const transport = await resolveTransport({ endpoints: [site.address] });
  const cluster = new ClusterClient({ ...transport, ports, timeoutMs: 1_000 });
  const disk = new MemoryDisk();
  const config = parseConfig(SHORT_LOG);
  const options = { cluster, disk, path: '/replica', config, ports, logger: silentLogger, maxStaleMs: 200 };
  try {
    disk.takeSpace(100_000);
    await rejects(ApplicationReplica.open(options), 'NO_SPACE');
    disk.makeSpace();
    const replica = await ApplicationReplica.open(options);
    const read = () => replica.getValue(new Uint8Array([1, 1]), 'sequential');
    const fillUp = async (): Promise<void> => {
      disk.takeSpace();
      await fill(site, 80);
      await until(async () => (await codeOf(read)) === 'STALE');
    };
    try {
      await fillUp();
      assert.match((await rejects(read, 'STALE')).message, 'not enough disk space');
      disk.makeSpace();
      await until(async () => (await codeOf(read)) === 'fine');
      await fillUp();
    } finally {
      await replica.close();
    }
  } finally {
    cluster.close();
  }
});

test.run();
