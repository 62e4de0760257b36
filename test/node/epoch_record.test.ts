/**
 * Tests a member's record of its own and its peers' epochs, which is used to detect members that have lost
 * state.
 */
import * as assert from 'uvu/assert';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { initialMemberIdentity } from '../../src/node/directory/bootstrap.ts';
import { EpochRecord, writeFirstRecord } from '../../src/node/directory/epoch_record.ts';
import { openStorage } from '../../src/node/directory/node_storage.ts';
import { checkDirectory } from '../../src/node/offline/check_directory.ts';
import { makeDurableDirectory } from '../../src/storage/disk/disk.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';

const FILE = 'node/epochs.json';
const { random } = realPorts();
const IDENTITY = initialMemberIdentity(
  random,
  1,
  [1, 2, 3].map((id) => ({ id, peerAddress: `memory:${id}`, clientAddress: `client:${id}` })),
  'tables',
);
const { configuration } = IDENTITY;

async function newDisk(): Promise<MemoryDisk> {
  const disk = new MemoryDisk();
  await makeDurableDirectory(disk, 'node');
  await writeFirstRecord(disk, 'node', IDENTITY);
  return disk;
}

const open = (disk: MemoryDisk): Promise<EpochRecord> => EpochRecord.open(disk, 'node', IDENTITY);

test("reuses a node's startup epoch across restarts until it is confirmed", async () => {
  const disk = await newDisk();
  let record = await open(disk);
  assert.ok(record.founding);
  await record.begin(random);
  const first = record.own;
  assert.is(first.number, 1);
  for (let start = 0; start < 3; start++) {
    disk.crash('all', () => 0);
    record = await open(disk);
    await record.begin(random);
    assert.equal(record.own, first);
  }
  await record.confirm();
  disk.crash('all', () => 0);
  record = await open(disk);
  assert.not(record.founding);
  await record.begin(random);
  assert.is(record.own.number, 2);
  assert.is.not(record.own.mark, first.mark);
});

test('accepts a peer only with its known startup epoch or a later one, also after a crash', async () => {
  const disk = await newDisk();
  let record = await open(disk);
  assert.ok(await record.acceptPeerEpoch(2, { number: 5, mark: 'aa' }, configuration));
  for (let start = 0; start < 2; start++) {
    assert.ok(await record.acceptPeerEpoch(2, { number: 5, mark: 'aa' }, configuration));
    assert.not(await record.acceptPeerEpoch(2, { number: 5, mark: 'bb' }, configuration));
    assert.not(await record.acceptPeerEpoch(2, { number: 4, mark: 'aa' }, configuration));
    disk.crash('all', () => 0);
    record = await open(disk);
  }
  assert.ok(await record.acceptPeerEpoch(2, { number: 9, mark: 'cc' }, configuration));
});

test('forgets the startup epochs of removed peers', async () => {
  const disk = await newDisk();
  const record = await open(disk);
  await record.acceptPeerEpoch(2, { number: 5, mark: 'aa' }, configuration);
  const members = configuration.members.filter(({ id }) => id !== 2);
  await record.acceptPeerEpoch(3, { number: 1, mark: 'bb' }, { ...configuration, members });
  const kept = JSON.parse(new TextDecoder().decode(await disk.readFile(FILE)));
  assert.equal(
    kept.peers.map(({ id }: { id: number }) => id),
    [3],
  );
});

test("keeps a member's last startup epoch and refuses to bootstrap when the disk is full", async () => {
  const disk = await newDisk();
  disk.capacityBytes = disk.usedBytes();
  const founder = await open(disk);
  assert.is(await founder.begin(random).catch(({ code }) => code), 'NO_SPACE');
  disk.makeSpace();
  const record = await open(disk);
  await record.begin(random);
  await record.confirm();
  const { own } = record;
  disk.capacityBytes = disk.usedBytes();
  await record.begin(random);
  assert.equal(record.own, own);
  assert.ok(await record.acceptPeerEpoch(2, { number: 5, mark: 'aa' }, configuration));
  disk.makeSpace();
  await record.begin(random);
  await record.confirm();
  assert.not(
    await (await open(disk)).acceptPeerEpoch(2, { number: 4, mark: 'aa' }, configuration),
    'written down by now',
  );
});

test('detects any flipped bit in epochs.json that changes its content', async () => {
  const disk = await newDisk();
  const record = await open(disk);
  await record.begin(random);
  await record.acceptPeerEpoch(2, { number: 5, mark: 'aa' }, configuration);
  const { length } = await disk.readFile(FILE);
  for (let offset = 0; offset < length; offset++) {
    const damaged = disk.fork();
    damaged.damage(FILE, offset, 1 << (offset % 8));
    const code = await codeOf(open(damaged));
    if (code === 'fine') assert.equal((await open(damaged)).own, record.own, `offset ${offset}`);
    else assert.is(code, 'CORRUPT', `offset ${offset}`);
  }
});

test('`kvorum check` reports a corrupt epochs.json and a data directory marked unusable', async () => {
  const disk = new MemoryDisk();
  const config = parseConfig({});
  const ports = realPorts();
  const storage = await openStorage({ disk, path: 'node', config, ports, create: async () => IDENTITY });
  await storage.close();
  const check = () => checkDirectory(disk, 'node', () => undefined);
  assert.equal((await check()).damages, []);
  await (await open(disk)).markUnusable('it was emptied');
  const { damages, notes } = await check();
  assert.equal(damages, []);
  assert.ok(notes.some(({ file, problem }) => file === FILE && problem === 'it was emptied'));
  disk.damage(FILE, 30, 1);
  assert.equal(
    (await check()).damages.map(({ file }) => file),
    [FILE],
  );
});

test.run();
