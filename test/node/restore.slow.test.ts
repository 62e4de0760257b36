/** Tests exporting snapshots and restoring new clusters from them. */
import { createHash } from 'node:crypto';
import * as assert from 'uvu/assert';
import { silentLogger } from '../../src/foundation/observability/logger.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import type { ImportStep } from '../../src/kv/model/import_types.ts';
import { storedKey } from '../../src/kv/model/keyspace.ts';
import { KvorumNode } from '../../src/node/node.ts';
import { type RestoreOptions, restoreDirectory, restoreImported } from '../../src/node/offline/restore.ts';
import { signToken } from '../../src/security/tokens.ts';
import { INTERNAL_IDENTITY } from '../../src/service/identity.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { sizeWithTrailer, withTrailer } from '../../src/storage/snapshot/trailer.ts';
import { encodeCommand, encodePut } from '../../src/wire/commands/command_codec.ts';
import { MemoryNetwork } from '../../transports/memory.ts';
import { bytes } from '../support/bytes.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { sleep } from '../support/waiting.ts';
import { ClusterLab, LAB_CONFIG } from './cluster_lab.ts';

useVirtualTime();

const ports = testPorts;
const config = parseConfig(LAB_CONFIG);
const MEMBERS = [1, 2, 3].map((id) => ({ id, peerAddress: `memory:${id}`, clientAddress: `client:${id}` }));

async function concatChunks(chunks: AsyncIterable<Uint8Array>): Promise<Buffer> {
  const parts: Uint8Array[] = [];
  for await (const chunk of chunks) parts.push(chunk);
  return Buffer.concat(parts);
}

async function diskWith(name: string, content: Uint8Array): Promise<MemoryDisk> {
  const disk = new MemoryDisk();
  const file = await disk.open(name, 'create');
  await file.write([content], 0);
  await file.sync();
  await file.close();
  return disk;
}

function restoreOptions(disk: MemoryDisk, more: Partial<RestoreOptions> = {}): RestoreOptions {
  const bumpRevision = 1_000;
  return {
    disk,
    ports,
    config,
    file: '/backup',
    path: '/new',
    nodeId: 1,
    members: MEMBERS.slice(0, 1),
    bumpRevision,
    ...more,
  };
}

function startOn(disk: MemoryDisk, path: string, network: MemoryNetwork): Promise<KvorumNode> {
  return KvorumNode.start({
    path,
    config,
    ports,
    disk,
    logger: silentLogger,
    version: 'test',
    pid: 1,
    rssBytes: () => 0,
    create: () => Promise.reject(new Error('the directory should hold a node')),
    transport: (identity) => network.transport(identity.nodeId),
    endpoints: [],
    batching: 'turn',
    onEnd: () => undefined,
  });
}

/**
 * Takes snapshots of a three-node cluster that has some history and one open session. Also returns its
 * revision.
 */
async function backup(): Promise<{ plain: Buffer; padded: Buffer; revision: number; clusterId: string }> {
  await using lab = await ClusterLab.start(3);
  const { store, node } = await lab.leader();
  await node.service.write(encodeCommand({ type: 'openSession' }));
  for (let i = 0; i < 200; i++) await store.put(`k${i % 50}`, `value ${i}`);
  for (let i = 0; i < 10; i++) await store.delete(`k${i}`);
  await node.service.changeAlarm('raise', { type: 'corrupt', member: 2, byNode: false });
  const { revision, sizeBytes, chunks } = await node.service.snapshot();
  const plain = await concatChunks(chunks);
  assert.is(plain.length, sizeBytes);
  assert.is(revision, 211);
  const padded = await concatChunks(withTrailer((await node.service.snapshot()).chunks));
  return { plain, padded, revision, clusterId: node.identity.clusterId };
}

const sharedBackup = backup();

test('pads a snapshot and appends the SHA-256 trailer that etcd clients expect', async () => {
  const { plain, padded } = await sharedBackup;
  assert.is(padded.length % 512, 32);
  assert.is(padded.length, sizeWithTrailer(plain.length));
  assert.ok(padded.subarray(0, plain.length).equals(plain));
  const content = padded.subarray(0, -32);
  assert.ok(createHash('sha256').update(content).digest().equals(padded.subarray(-32)));
  assert.is(sizeWithTrailer(512), 544);
  assert.is(sizeWithTrailer(513), 1_056);
});

test('gives a restored store a new cluster id, a higher revision and no readable history', async () => {
  const { plain, padded, revision, clusterId } = await sharedBackup;
  for (const content of [plain, padded]) {
    const disk = await diskWith('/backup', content);
    const restored = await restoreDirectory(restoreOptions(disk));
    assert.is(restored.revision, revision + 1_000);
    assert.is.not(restored.clusterId, clusterId);
    assert.not(await disk.exists('/new.restoring'));
    const node = await startOn(disk, '/new', new MemoryNetwork({ ports }));
    try {
      await node.whenLed(5_000);
      await node.whenApplied(5_000);
      const { service } = node;
      assert.is(service.status().revision, revision + 1_000);
      assert.equal((await service.alarms()).alarms, []);
      const read = { level: 'linearizable', minRevision: 0, revision: 0 } as const;
      const { record } = await service.get({ ...read, key: storedKey(bytes('k20')) });
      assert.is(Buffer.from(record!.value).toString(), 'value 170');
      assert.is((await service.get({ ...read, key: storedKey(bytes('k5')) })).record, undefined);
      const sink = { deliver: () => true, end: () => undefined };
      const from = (fromRevision: number) =>
        service.watch({ start: storedKey(bytes('k')), end: undefined, fromRevision, prevKv: false }, sink);
      for (const seen of [revision - 5, revision, revision + 7])
        assert.is(await codeOf(from(seen)), 'COMPACTED');
      assert.is(await codeOf(from(revision + 999)), 'COMPACTED');
      assert.is(await codeOf(from(revision + 1_000)), 'fine', 'the newest revision');
      assert.is(await codeOf(from(revision + 1_001)), 'fine');
      const result = await service.write(encodePut('new', '1', 0, 0, 0, 0));
      assert.is(result.revision, revision + 1_001);
    } finally {
      await node.stop();
    }
    const again = await startOn(disk, '/new', new MemoryNetwork({ ports }));
    await again.whenApplied(5_000);
    assert.is(again.service.status().revision, revision + 1_001);
    await again.stop();
  }
});

test('forms one cluster from three members restored from the same snapshot', async () => {
  const { plain } = await sharedBackup;
  const network = new MemoryNetwork({ ports });
  const nodes: KvorumNode[] = [];
  const ids = new Set<string>();
  try {
    for (const { id } of MEMBERS) {
      const disk = await diskWith('/backup', plain);
      const { clusterId } = await restoreDirectory(restoreOptions(disk, { nodeId: id, members: MEMBERS }));
      ids.add(clusterId);
      nodes.push(await startOn(disk, '/new', network));
    }
    assert.is(ids.size, 1);
    await nodes[0]!.whenLed(10_000);
    const result = await nodes[0]!.service.write(encodePut('a', '1', 0, 0, 0, 0), { timeoutMs: 10_000 });
    assert.is(result.type, 'put');
    const { differing, members } = await nodes[0]!.service.clusterHash();
    assert.equal(differing, []);
    assert.is(members.filter(({ hash }) => hash !== undefined).length, 3);
  } finally {
    for (const node of nodes) await node.stop();
  }
});

test('gives all restored members one new token secret that the snapshot does not determine', async () => {
  const lab = await ClusterLab.start(1);
  const nodes: KvorumNode[] = [];
  try {
    const { service } = (await lab.leader()).node;
    await service.auth.change({ type: 'userAdd', user: 'root', password: 'secret' });
    await service.auth.change({ type: 'userGrantRole', user: 'root', role: 'root' });
    await service.auth.change({ type: 'enable' });
    const { identity } = await service.auth.authenticate('root', 'secret');
    const snapshot = await concatChunks((await service.snapshot({ identity })).chunks);
    const restoreAll = async (): Promise<KvorumNode[]> => {
      const network = new MemoryNetwork({ ports });
      for (const { id } of MEMBERS) {
        const disk = await diskWith('/backup', snapshot);
        await restoreDirectory(restoreOptions(disk, { nodeId: id, members: MEMBERS }));
        nodes.push(await startOn(disk, '/new', network));
      }
      const members = nodes.slice(-MEMBERS.length);
      for (const node of members) await node.service.auth.status({ timeoutMs: 10_000 });
      return members;
    };
    const [members, twins] = [await restoreAll(), await restoreAll()];
    const restored = await members[0]!.service.auth.authenticate('root', 'secret');
    const signedByOthers = [(await lab.leader()).node, twins[0]!].map(({ parts }) =>
      signToken(parts.replication.stateMachine.auth.secret, restored.identity),
    );
    for (const { service: one } of members) {
      assert.is((await one.auth.identify(restored.token))?.user, 'root');
      for (const token of signedByOthers)
        assert.is(await codeOf(() => one.auth.identify(token)), 'UNAUTHENTICATED');
    }
  } finally {
    for (const node of nodes) await node.stop();
    await lab.stop();
  }
});

test('starts imported leases with the cluster when any two of three members elect the first leader', async () => {
  const source = { clusterId: 0n, revision: 1, compactRevision: 0, settledRevision: 0, enablesAuth: true };
  const accounts = [
    { type: 'userAdd', user: 'root', passwordHash: undefined },
    { type: 'userGrantRole', user: 'root', role: 'root' },
  ] as const;
  async function* steps(): AsyncGenerator<ImportStep> {
    yield { run: 1, step: 'begin', source, accounts };
    yield {
      run: 1,
      step: 'changes',
      from: { revision: 0, sub: 0 },
      to: { revision: 2, sub: 0 },
      changes: [],
    };
    yield { run: 1, step: 'leases', leases: [{ lease: 7n, ttlMs: 3_600_000 }] };
    yield { run: 1, step: 'finish', secret: new Uint8Array(32) };
  }
  const secrets = new Set<string>();
  for (const isolated of MEMBERS) {
    const network = new MemoryNetwork({ ports });
    const nodes: KvorumNode[] = [];
    const call = { identity: INTERNAL_IDENTITY, timeoutMs: 10_000 };
    try {
      for (const { id } of MEMBERS) {
        const disk = new MemoryDisk();
        await restoreImported(restoreOptions(disk, { nodeId: id, members: MEMBERS }), bytes('etcd'), steps());
        nodes.push(await startOn(disk, '/new', network));
      }
      // A first start waits for an answer from every peer, but elects no leader this soon.
      await sleep(100);
      const majority = nodes.filter(({ identity }) => identity.nodeId !== isolated.id);
      network.partition(
        [isolated.id],
        majority.map(({ identity }) => identity.nodeId),
      );
      await majority[0]!.service.write(encodePut('a', '1', 0, 0, 0, 0), call);
      network.heal();
      for (const { service, parts } of nodes) {
        await service.auth.status(call);
        const { auth, leases, timeMs } = parts.replication.stateMachine;
        assert.ok(leases.get(7n)!.expiresAtMs > timeMs + 3_000_000);
        secrets.add(auth.secret.join());
      }
    } finally {
      for (const node of nodes) await node.stop();
    }
  }
  assert.is(secrets.size, MEMBERS.length, 'one secret for each cluster');
});

test('refuses a restore cleanly for a corrupt snapshot, a used directory or invalid numbers', async () => {
  const { plain, padded, revision } = await sharedBackup;
  const attempt = async (content: Uint8Array, more: Partial<RestoreOptions> = {}): Promise<string> => {
    const disk = await diskWith('/backup', content);
    const code = await codeOf(restoreDirectory(restoreOptions(disk, more)));
    if (code !== 'fine')
      assert.equal([await disk.exists('/new'), await disk.exists('/new.restoring')], [false, false]);
    return code;
  };
  const spoilt = (content: Uint8Array, at: number): Uint8Array => {
    const copy = new Uint8Array(content);
    copy[at] = copy[at]! ^ 1;
    return copy;
  };
  for (const at of [0, 40, plain.length >> 1, plain.length - 1])
    assert.is(await attempt(spoilt(plain, at)), 'CORRUPT', `byte ${at}`);
  for (const at of [60, plain.length, padded.length - 33, padded.length - 1])
    assert.is(await attempt(spoilt(padded, at)), 'CORRUPT', `padded, byte ${at}`);
  for (const size of [0, 10, plain.length - 1]) assert.is(await attempt(plain.subarray(0, size)), 'CORRUPT');
  assert.is(await attempt(padded.subarray(0, -1)), 'CORRUPT');
  assert.is(await attempt(Buffer.concat([plain, Buffer.alloc(1)])), 'CORRUPT');
  for (const bumpRevision of [-1, 0.5, Number.NaN, 2 ** 52])
    assert.is(await attempt(plain, { bumpRevision }), 'INVALID_ARGUMENT');
  assert.is(await attempt(plain, { nodeId: 9 }), 'INVALID_ARGUMENT');
  assert.is(await attempt(plain, { file: '/none' }), 'NOT_FOUND');

  const disk = await diskWith('/backup', plain);
  const restored = await restoreDirectory(restoreOptions(disk, { bumpRevision: 0 }));
  assert.is(restored.revision, revision);
  assert.is(await codeOf(restoreDirectory(restoreOptions(disk))), 'INVALID_ARGUMENT', 'never over a store');
});

test.run();
