/** Tests snapshots between nodes whose disks hold twice the data, or too little. */

import { randomBytes } from 'node:crypto';
import { buffer } from 'node:stream/consumers';
import * as assert from 'uvu/assert';
import { checkDirectory } from '../../src/node/offline/check_directory.ts';
import { LOSS_RULES } from '../../src/storage/disk/memory_disk_nodes.ts';
import { tablePath } from '../../src/storage/tables/format/format.ts';
import { codeOrMessageOf } from '../support/outcomes.ts';
import { seeded } from '../support/seeded.ts';
import { test } from '../support/suite.ts';
import { blockFor, testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';
import { health, type LabNode, putWithRetry, WAIT_MS } from './cluster_lab.ts';
import {
  assertCatchesUp,
  cutLog,
  damageTable,
  flush,
  KIB,
  MIB,
  metricsOf,
  partsOf,
  SPEEDUP,
  stallTransfers,
  startWith,
  stopLabs,
  VALUE_BYTES,
} from './snapshot_lab.ts';

useVirtualTime();

/** Counts the bytes that a leader sends as snapshot chunks. */
function countSent(leader: LabNode): { bytes: number } {
  const { snapshots } = partsOf(leader);
  const read = snapshots.read.bind(snapshots);
  const sent = { bytes: 0 };
  snapshots.read = (...request) => {
    const chunk = read(...request);
    sent.bytes += chunk?.length ?? 0;
    return chunk;
  };
  return sent;
}

test('two followers catch up with one transfer each on disks of twice the data', async () => {
  const { lab, leader, id, other, limitDisks, leaveBehind } = await startWith(8 * MIB, { count: 5 });
  await leaveBehind(id, other);
  limitDisks(16 * MIB);
  const sent = countSent(leader);
  for (const node of await Promise.all([lab.startNode(id), lab.startNode(other)])) {
    await leader.store.put('meanwhile', '1');
    await assertCatchesUp(lab, node);
    await until(() => health(node) === 'ok', 'good health');
  }
  assert.ok(sent.bytes > 16 * MIB && sent.bytes < 20 * MIB, `${sent.bytes} bytes`);
  for (const [one, disk] of lab.disks) assert.equal(await disk.list(`node-${one}/snapshots`), []);
});

test('a client and a new learner get a snapshot from a disk of twice the data', async () => {
  const { lab, leader, limitDisks } = await startWith(8 * MIB, { count: 1 });
  limitDisks(16 * MIB);
  const { chunks, sizeBytes } = await leader.node.service.snapshot();
  await sleep(500);
  await leader.store.put('meanwhile', '1');
  assert.is((await buffer(chunks)).length, sizeBytes);
  assert.is(partsOf(leader).snapshots.latest(), undefined);
  const learner = await lab.join(leader);
  limitDisks(16 * MIB);
  await assertCatchesUp(lab, learner);
});

test('a follower catches up when its much larger old data fills its disk', async () => {
  const { lab, leader, id, disk } = await startWith(8 * MIB);
  await lab.stopNode(id);
  for (let i = 48; i < 128; i++) await leader.store.delete(`k/${i}`);
  await leader.node.service.compact({ revision: leader.node.service.status().revision, physical: true });
  await cutLog(leader);
  disk.capacityBytes = disk.usedBytes();
  await assertCatchesUp(lab, await lab.startNode(id));
});

test('compressed tables fit although their snapshot is larger than the disk', async () => {
  const value = (): Uint8Array => Buffer.concat([randomBytes(VALUE_BYTES / 8)], VALUE_BYTES);
  const { lab, id, disk, leaveBehind } = await startWith(8 * MIB, { storage: { compression: 'lz4' }, value });
  await leaveBehind(id);
  disk.capacityBytes = 3 * MIB;
  await assertCatchesUp(lab, await lab.startNode(id));
});

test('a follower without space says how much it needs, keeps its data, and downloads nothing', async () => {
  const { lab, leader, id, disk, logged } = await startWith(MIB);
  await lab.stopNode(id);
  for (let i = 0; i < 128; i++) await leader.store.put(`more/${i}`, randomBytes(VALUE_BYTES));
  await cutLog(leader);
  disk.capacityBytes = 7 * MIB;
  const sent = countSent(leader);
  const node = await lab.startNode(id);
  await sleep(3_000);
  // About 60 offers of 32 bytes. One at each heartbeat would add 150.
  assert.ok(sent.bytes < 3 * KIB, `${sent.bytes} bytes`);
  assert.is(health(node), 'NO_SPACE');
  assert.equal(
    logged.map((line) => /needs 10 MiB; free [34] MiB more/.test(line)),
    [true],
    logged.join(),
  );
  assert.is((await node.store.get('k/0', { level: 'eventual' }))?.length, VALUE_BYTES);
  disk.capacityBytes += metricsOf(node)['snapshot_missing_bytes']! + 16 * KIB;
  await assertCatchesUp(lab, node);
  assert.is(metricsOf(node)['snapshot_missing_bytes'], undefined);
});

test('a reclaim names the shortage of a follower without space, and finishes the others', async () => {
  const { lab, leader, id, disk } = await startWith(MIB);
  await lab.stopNode(id);
  for (let i = 0; i < 64; i++) await leader.store.put(`more/${i}`, randomBytes(VALUE_BYTES));
  await cutLog(leader);
  disk.capacityBytes = 4 * MIB;
  const node = await lab.startNode(id);
  await until(() => health(node) === 'NO_SPACE', 'the refusal');
  const hurry = testPorts.timers.every(10, () => blockFor(8));
  const { members } = await leader.store.maintenance.reclaim().finally(() => hurry.cancel());
  for (const member of members)
    assert.match(member.problem, member.id === id ? /no disk space for a snapshot/ : /^$/);
});

test('a follower downloads only once more when its estimate was too low', async () => {
  const { lab, leader, id, disk } = await startWith(MIB);
  await lab.stopNode(id);
  for (let i = 0; i < 96; i++) await leader.store.put(`more/${i}`, randomBytes(VALUE_BYTES));
  await cutLog(leader);
  // As from a leader that alone compresses its tables.
  partsOf(leader).metrics.push(() => ({ storage_tree_bytes: MIB }));
  disk.capacityBytes = 4 * MIB;
  const sent = countSent(leader);
  const node = await lab.startNode(id);
  await sleep(4_000);
  assert.is(health(node), 'NO_SPACE');
  disk.capacityBytes = 14 * MIB;
  await assertCatchesUp(lab, node);
  assert.ok(sent.bytes < 15 * MIB, `${sent.bytes} bytes`);
});

for (const restarts of [false, true]) {
  test(`the majority returns when the leader dies after a follower has emptied its tree (restart: ${restarts})`, async () => {
    const { lab, leader, id, other, limitDisks, leaveBehind } = await startWith(8 * MIB);
    await leaveBehind(id);
    limitDisks(16 * MIB);
    stallTransfers(leader);
    let node = await lab.startNode(id);
    await until(() => partsOf(node).engine.durable?.index === 0, 'the tree to be emptied');
    assert.is.not(health(node), 'ok');
    lab.crash(leader.id);
    if (restarts) {
      lab.crash(id);
      node = await lab.startNode(id);
    }
    const { engine, log, stateMachine } = partsOf(node);
    assert.is(await codeOrMessageOf(flush(node)), 'UNAVAILABLE');
    const read = engine.get(Buffer.from('\u0001k/0'), stateMachine.revision);
    const append = log.append.bind(log);
    let loggedWithoutData = 0;
    log.append = (hardState, entries, mustSync) => {
      if (engine.durable?.index === 0) loggedWithoutData += entries.length;
      return append(hardState, entries, mustSync);
    };
    await putWithRetry(lab, 'after', '1', [lab.node(other)]);
    await assertCatchesUp(lab, node);
    assert.is(loggedWithoutData, 0);
    assert.is((await read)?.value.length, VALUE_BYTES);
  });
}

test('a follower with space keeps its tree, and continues from the log of the next leader', async () => {
  const { lab, leader, id, leaveBehind } = await startWith(2 * MIB);
  await leaveBehind(id);
  stallTransfers(leader);
  const node = await lab.startNode(id);
  await until(() => partsOf(node).snapshots.installing, 'the transfer');
  await sleep(200);
  assert.is((await node.store.get('k/0', { level: 'eventual' }))?.length, VALUE_BYTES);
  lab.crash(leader.id);
  await assertCatchesUp(lab, node);
  assert.is(partsOf(node).snapshots.installedCount, 0);
});

test('a follower rejects a corrupt transfer and accepts the next', async () => {
  const { lab, leader, id, leaveBehind } = await startWith(2 * MIB);
  await leaveBehind(id);
  const { snapshots } = partsOf(leader);
  const read = snapshots.read.bind(snapshots);
  snapshots.read = (index, offset, maxBytes) => {
    const chunk = read(index, offset, maxBytes);
    if (offset < MIB || !chunk?.length) return chunk;
    snapshots.read = read;
    return chunk.with(100, chunk[100]! ^ 1);
  };
  await assertCatchesUp(lab, await lab.startNode(id));
  assert.is(snapshots.read, read);
});

test('a chunk that is sent twice does not double the rest of the transfer', async () => {
  const { lab, leader, id, leaveBehind } = await startWith(4 * MIB);
  await leaveBehind(id);
  const sent = countSent(leader);
  const { installer } = partsOf(await lab.startNode(id)).snapshots;
  const receive = installer.receive.bind(installer);
  installer.receive = (chunks) => {
    receive(chunks);
    if (chunks[0]!.data.length < VALUE_BYTES) return;
    installer.receive = receive;
    receive(chunks);
  };
  await assertCatchesUp(lab, lab.node(id));
  assert.ok(sent.bytes < 4 * MIB + VALUE_BYTES, `${sent.bytes} bytes`);
});

test('a leader keeps no snapshot for a follower that died during the transfer', async () => {
  const { lab, leader, id, leaveBehind } = await startWith(2 * MIB);
  await leaveBehind(id);
  stallTransfers(leader);
  await lab.startNode(id);
  await sleep(500);
  assert.ok(partsOf(leader).snapshots.latest());
  lab.crash(id);
  await sleep(80_000 / SPEEDUP);
  assert.is(partsOf(leader).snapshots.latest(), undefined);
});

test('a download that keeps deleted tables gives way to writes', async () => {
  const { leader, limitDisks } = await startWith(8 * MIB, { count: 1 });
  limitDisks(16 * MIB);
  const { chunks } = await leader.node.service.snapshot();
  for (let i = 0; i < 256; i++) await leader.store.put(`k/${i % 128}`, randomBytes(VALUE_BYTES));
  assert.is(await codeOrMessageOf(buffer(chunks)), 'UNAVAILABLE');
});

test('starts after a crash that left its disk full of unfinished tables', async () => {
  const { lab, id, disk } = await startWith(MIB / 2);
  lab.crash(id);
  const file = await disk.open(tablePath(`node-${id}/tree/tables`, 1_000_000), 'create');
  await file.write([new Uint8Array(4 * MIB)], 0);
  disk.copyOnWrite = true;
  disk.capacityBytes = disk.usedBytes() - MIB;
  await assertCatchesUp(lab, await lab.startNode(id));
});

test('logs a damaged tree that it sets aside when its log covers everything', async () => {
  const { lab, id, disk, logged } = await startWith(MIB, { cutsLogs: false });
  await lab.stopNode(id);
  await damageTable(disk, id);
  await assertCatchesUp(lab, await lab.startNode(id));
  assert.match(logged.join(), 'set a damaged tree aside');
});

for (const need of ['lags', 'has a damaged tree']) {
  test(`keeps its vote and entries after a crash at each disk operation when a tight follower ${need}`, async () => {
    const { lab, leader, id, disk, leaveBehind } = await startWith(MIB / 2);
    const { log } = partsOf(lab.node(id));
    if (need === 'lags') await leaveBehind(id);
    else {
      await lab.stopNode(id);
      await damageTable(disk, id);
    }
    disk.capacityBytes = MIB;
    for (const one of [...lab.nodes.keys()]) lab.crash(one, 'none');
    // Peers refuse a member whose directory was rolled back, so each run copies all disks.
    const disks = new Map(lab.disks);
    for (let at = 1; ; at++) {
      for (const [one, original] of disks) lab.disks.set(one, original.fork());
      const copy = lab.disks.get(id)!;
      for (const one of disks.keys()) if (one !== id) await lab.startNode(one);
      await sleep(50);
      lab.node(leader.id).node.campaign();
      await cutLog(await lab.leader());
      copy.crashAt(at);
      const first = await lab.startNode(id).catch((error: unknown) => {
        if (!copy.down) throw error;
      });
      await until(
        () => copy.down || partsOf(first!).snapshots.installedCount > 0,
        `the end at ${at}`,
        WAIT_MS,
      );
      if (!copy.down) {
        assert.ok(at > 30, `${at} operations`);
        assert.not(await copy.exists(`node-${id}/tree.damaged-1`));
        break;
      }
      const source = await lab.leader();
      const { match } = partsOf(source)
        .raft.status()
        .progress.find((peer) => peer.id === id)!;
      const rule = LOSS_RULES[at % LOSS_RULES.length]!;
      if (lab.nodes.has(id)) lab.crash(id, rule, seeded(at));
      else copy.crash(rule, seeded(at));
      if (need === 'lags')
        assert.equal((await checkDirectory(copy, `node-${id}`, () => undefined)).damages, []);
      // The sender never returns.
      lab.crash(source.id);
      const node = await lab.startNode(id);
      const { hardState } = partsOf(node).log;
      assert.ok(hardState.term >= log.hardState.term, `term at ${at}`);
      if (hardState.term === log.hardState.term) assert.is(hardState.vote, log.hardState.vote);
      assert.ok(partsOf(node).log.lastIndex() >= Math.max(match, log.lastIndex()), `entries at ${at}`);
      if (need !== 'lags') {
        // With one other copy left, a node that still has its damaged tables keeps them, and needs space.
        const keepsTables = (): boolean => 'snapshot_lacking_copies' in metricsOf(node);
        await until(() => keepsTables() || health(node) === 'ok', `the decision at ${at}`, WAIT_MS);
        if (keepsTables()) {
          assert.ok((await copy.list(`node-${id}/tree.damaged-1/tables`)).length > 0, `tables at ${at}`);
          copy.makeSpace();
        }
      }
      await assertCatchesUp(lab, node);
      await lab.stop();
    }
  });
}

test.after.each(stopLabs);

test.run();
