/** Reads snapshots with the entries of later etcd releases, and fuzzes the reader with real ones. */
// needs: etcd, etcdctl
import { readFileSync } from 'node:fs';
import protobuf from 'protobufjs';
import * as assert from 'uvu/assert';
import { KvError } from '../../../src/foundation/errors.ts';
import { parseConfig } from '../../../src/foundation/settings/config.ts';
import { MAX_LEASE_TTL_MS } from '../../../src/kv/leases.ts';
import { readEtcdSnapshot, wholeImport } from '../../../src/transfer/etcd/etcd_snapshot.ts';
import { decodeCommand, encodeCommand } from '../../../src/wire/commands/command_codec.ts';
import { decodeState, encodeState } from '../../../src/wire/state_codec.ts';
import { startEtcd } from '../../api/etcd/differential/servers.ts';
import { Etcdctl } from '../../api/etcd/etcdctl.ts';
import { keyName, Store } from '../../kv/commands.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { firstSeed } from '../../support/budget.ts';
import { failureOf } from '../../support/outcomes.ts';
import { killAll, temporaryDirectory } from '../../support/processes.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';
import { boltSnapshot, type Entries, fileOf, revisionKey, sealed } from './bolt_writer.ts';
import { enableAuth, Gateway, writeRandomly } from './etcd_content.ts';

const { limits } = parseConfig({});
const PAGE_BYTES = 4_096;
const ROUNDS = process.env['KVORUM_FULL'] === '1' ? 6_000 : 800;
test.after(killAll);

/** Encodes protobuf fields, numbered from 1. A list is a repeated field. */
function proto(...fields: (number | string | Uint8Array | Uint8Array[])[]): Uint8Array {
  const writer = protobuf.Writer.create();
  for (const [i, field] of fields.entries())
    for (const one of Array.isArray(field) ? field : [field]) {
      if (typeof one === 'number') writer.uint32((i + 1) << 3).int64(one);
      else writer.uint32(((i + 1) << 3) | 2).bytes(Buffer.from(one));
    }
  return writer.finish();
}

const version = (key: string, revision: number, created = revision, number = 1, lease = 0) =>
  [revisionKey(revision), proto(key, created, revision, number, 'v', lease)] as const;

/** Applies the snapshot as a restore does, but through the codecs, which must accept every step. */
async function load(bytes: Buffer): Promise<Store> {
  const store = new Store(limits);
  for await (const step of wholeImport(await readEtcdSnapshot(fileOf(bytes)))) {
    const result = store.run(decodeCommand(encodeCommand({ type: 'import', ...step })));
    if (result.type === 'failed') throw new KvError(result.code, result.message);
  }
  decodeState(encodeState(store.machine.captureState()));
  return store;
}

const loadBuckets = (buckets: Record<string, Entries>): Promise<Store> =>
  load(boltSnapshot({ key: [], meta: [], ...buckets }));

test('reads the entries of etcd 3.5 to 3.7, and a revision that etcdutl has bumped', async () => {
  const store = await loadBuckets({
    cluster: [['clusterVersion', '3.6.0']],
    key: [version('a', 7, 3, 4), [revisionKey(1_000_000_007), '']],
    meta: [
      ['confState', '{"voters":[1]}'],
      ['finishedCompactRev', revisionKey(7)],
      ['scheduledCompactRev', revisionKey(1_000_000_007)],
      ['storageVersion', '3.7.0'],
      ['term', new Uint8Array(8)],
    ],
    lease: [[new Uint8Array(8), proto(9, 60, 12)]],
  });
  const { revision, compactRevision, leases } = store.machine;
  assert.equal([revision, compactRevision, leases.get(9n)?.ttlMs], [1_000_000_007, 1_000_000_007, 60_000]);
  const keys = store.all().map((one) => [keyName(one.key), one.createRevision, one.modRevision, one.version]);
  assert.equal(keys, [['a', 3, 7, 4]]);
});

test('never expires a key whose lease etcd has lost', async () => {
  const { machine } = await loadBuckets({ key: [version('a', 2, 2, 1, 5)] });
  assert.is(machine.leases.get(5n)?.ttlMs, MAX_LEASE_TTL_MS);
});

test('merges repeated rights, and drops empty ranges and roles that no longer exist', async () => {
  const rights = [proto(0, 'a', 'b'), proto(1, 'a', 'b'), proto(2, 'z', 'c')];
  const { auth } = (
    await loadBuckets({
      authRoles: [['app', proto('app', rights)]],
      authUsers: [['ann', proto('ann', '', [Buffer.from('app'), Buffer.from('gone')])]],
    })
  ).machine;
  assert.equal(auth.user('ann')?.roles, ['app']);
  const grants = auth.role('app')?.grants.map(({ kind, key }) => [kind, keyName(key)]);
  assert.equal(grants, [['readwrite', 'a']]);
});

test('names what it cannot read in a file with a right checksum', async () => {
  const cases: [Record<string, Entries>, RegExp][] = [
    [{ meta: [['storageVersion', '3.8.0']] }, /format of etcd "3.8.0"; supported: 3.4 to 3.7/],
    [{ key: [version('a', 3), version('b', 2), version('c', 4)] }, /revision 2 is out of order/],
    [{ key: [version('a', 2, 3)] }, /revision 2 contradicts itself/],
    [{ key: [version('a', 2), version('a', 3, 2, 3)] }, /revision 3 of etcd does not follow/],
    [{ key: [['short', '']] }, /is not a revision/],
    [
      { authUsers: [['ann', proto('ann', `$2a$20$${'a'.repeat(53)}`)]] },
      /"ann" is not a bcrypt hash of cost 14/,
    ],
  ];
  for (const [buckets, message] of cases)
    assert.match((await failureOf(loadBuckets(buckets))).message, message);
  assert.match((await failureOf(load(boltSnapshot({ other: [] })))).message, 'has no bucket of keys');
});

const binaries = requireBinaries(['etcd', 'etcdctl']);
if (binaries !== undefined)
  test('loads or refuses a real snapshot whose pages are changed under a new checksum', async () => {
    const server = await startEtcd(binaries.etcd, 128);
    const etcd = new Gateway(server.url);
    await writeRandomly(etcd, firstSeed(), 60);
    await etcd.call('kv/compaction', { revision: 20, physical: true });
    await enableAuth(etcd);
    const file = `${temporaryDirectory()}/etcd.db`;
    await new Etcdctl(binaries.etcdctl, [server.url], ['--user', 'root:secret']).lines([
      'snapshot',
      'save',
      file,
    ]);
    await server.stop();
    const original = readFileSync(file).subarray(0, -32);
    const pageCount = original.length / PAGE_BYTES;
    const random = seeded(firstSeed());
    const below = (limit: number): number => Math.floor(random() * limit);
    const outcomes = new Set<string>();
    for (let round = 0; round < ROUNDS; round++) {
      const pages = Buffer.from(original);
      for (let changes = 1 + below(6); changes > 0; changes--) {
        // Headers and elements are at the start of a page.
        const at = below(pageCount) * PAGE_BYTES + below([16, 64, 512, PAGE_BYTES - 4][below(4)]!);
        if (below(2) === 0) pages[at] = below(256);
        else pages.writeUInt32LE([0, 1, below(pageCount), 0xffffffff][below(4)]!, at - (at % 4));
      }
      const kept = below(20) === 0 ? (1 + below(pages.length / 512)) * 512 : pages.length;
      try {
        await load(sealed(pages.subarray(0, kept)));
        outcomes.add('loaded');
      } catch (error) {
        if (!(error instanceof KvError) || error.code === 'PROTOCOL')
          throw new Error(`round ${round}`, { cause: error });
        outcomes.add(
          error.message.replace(/.*invalid snapshot of etcd: /, '').replace(/[\da-f]*\d[\da-f]*/g, 'N'),
        );
      }
    }
    for (const outcome of [
      'loaded',
      'a page is neither a branch nor a leaf',
      'page N has another number',
      'an entry is outside its place in the page',
    ])
      assert.ok(outcomes.has(outcome), outcome);
  });

test('refuses pages that point at themselves', async () => {
  const pages = boltSnapshot({}, 512).subarray(0, -32);
  pages.writeUInt32LE(0x1_0001, 1_024 + 8);
  pages.writeUInt32LE(2, 1_024 + 24);
  assert.match((await failureOf(load(sealed(pages)))).message, 'used twice');
  const long = Buffer.concat([pages, Buffer.alloc(100 * 512)]);
  assert.match((await failureOf(load(sealed(long)))).message, 'form a cycle');
});

test.run();
