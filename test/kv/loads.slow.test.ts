/** Tests that the memory held for an entry is bounded, however much data its commands read. */

import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import * as assert from 'uvu/assert';
import type { StorageEngine } from '../../src/storage/engine/engine.ts';
import { ColdTree } from '../storage/async_tree.ts';
import { test } from '../support/suite.ts';
import { code, compare, put, range, remove, txn } from './commands.ts';
import { createEngine, HIGH_LIMITS, Member, MIB, name, STATE, tablesTree } from './members.ts';

setFlagsFromString('--expose-gc');
const collectGarbage: unknown = runInNewContext('gc');

/** Returns the off-heap bytes in use. Keys and values are stored off-heap. */
function offHeapBytes(): number {
  if (typeof collectGarbage !== 'function') throw new Error('there is no gc()');
  collectGarbage();
  return process.memoryUsage().arrayBuffers;
}

/**
 * Allows for 64 MiB of prefetched data, some pages in flight, two copies of a result of up to 16 MiB, and the
 * tree's 128 MiB compaction pool.
 */
const MAX_MEMORY_BYTES = 256 * MIB;
const VALUE_BYTES = 256 * 1024;
const KEYS = 400;

/** Creates a store with 100 MiB on disk and nothing in memory. */
async function largeStore(): Promise<{ member: Member; tree: ColdTree }> {
  const tables = await tablesTree();
  const tree = new ColdTree(tables);
  const engine = createEngine(tree);
  const member = new Member(engine, HIGH_LIMITS);
  for (let n = 0; n < KEYS; n += 8) {
    const operations = Array.from({ length: 8 }, (_, at) =>
      put(name(n + at), '', { value: new Uint8Array(VALUE_BYTES).fill(n + at) }),
    );
    await member.entry([txn(operations)], 1_000);
    if (engine.behind) await engine.caughtUp();
  }
  await member.checkpoint();
  // Wait for compaction, which uses additional memory.
  await tables.settled();
  return { member, tree };
}

/** Runs `work` and returns the peak memory use sampled during its tree reads. */
function peakMemoryBytes(tree: ColdTree, work: () => void): number {
  let most = 0;
  const { scanNow } = tree;
  tree.scanNow = (request) => {
    const page = scanNow(request);
    if (tree.blockingReads % 12 === 0) most = Math.max(most, offHeapBytes());
    return page;
  };
  work();
  tree.scanNow = scanNow;
  assert.ok(most > 0, 'the tree was read');
  return most;
}

test('bounds the memory for a log entry whose ranges cover the whole store many times', async () => {
  const { member, tree } = await largeStore();
  const { machine } = member;
  const engine = member.engine as StorageEngine;
  const everywhere = Array.from({ length: 100 }, (_, n) => compare('value', '!=', name(n), 'x', 'z'));
  const before = offHeapBytes();
  // Value comparisons need the values: 100 comparisons over 100 MiB each.
  await engine.load(machine.reads(txn([put('new', '')], everywhere), HIGH_LIMITS));
  const ahead = tree.prefetchedBytes;
  assert.ok(ahead > 48 * MIB && ahead < 80 * MIB, `${ahead} bytes were read ahead`);
  // Data that was not prefetched is read on demand and not retained.
  const context = { index: 1_000, term: 1, timeMs: 2_000, limits: HIGH_LIMITS };
  const peak = peakMemoryBytes(tree, () => {
    const result = machine.apply(context, txn([put('new', '')], everywhere.slice(0, 1)));
    assert.is(result.type === 'txn' && result.succeeded, true);
    const tooMany = machine.apply(context, txn([put('new', '')], everywhere));
    assert.is(code(tooMany), 'REQUEST_TOO_LARGE');
  });
  assert.ok(peak - before < MAX_MEMORY_BYTES, `${peak - before} bytes were held`);
  engine.afterEntry(1_000, 1, () => STATE);
  // A page ends with the record that passes its limit and the look-ahead of 4 KiB.
  assert.ok(
    tree.maxBlockingPageBytes <= MIB + 4096 + VALUE_BYTES,
    `a page of ${tree.maxBlockingPageBytes} bytes`,
  );

  // Deleting keys, counting them and comparing their versions need no values.
  const lean = txn(
    [remove('a', 'j'), remove(name(0), 'z'), range('a', name(40), { countOnly: true })],
    [compare('version', '=', 'a', 1, 'l')],
  );
  tree.prefetchedBytes = 0;
  await engine.load(machine.reads(lean, HIGH_LIMITS));
  assert.ok(tree.prefetchedBytes < 64 * KEYS, `${tree.prefetchedBytes} bytes were read for keys`);
  const readsNow = tree.blockingReads;
  const removed = machine.apply({ ...context, index: 1_001 }, lean);
  assert.is(
    removed.type === 'txn' && removed.results[1]?.type === 'delete' && removed.results[1].deleted,
    KEYS + 1,
  );
  assert.is(tree.blockingReads, readsNow, 'all of it was there');
  await member.close();
});

test('rejects an oversized result without loading it into memory', async () => {
  const { member, tree } = await largeStore();
  const { machine } = member;
  const context = { index: 1_000, term: 1, timeMs: 2_000, limits: HIGH_LIMITS };
  const large = [
    range('a', 'z'),
    range('a', 'z', { sortTarget: 'version', sortOrder: 'descend' }),
    remove('a', 'z', true),
  ];
  for (const operation of large) {
    const before = offHeapBytes();
    const peak = peakMemoryBytes(tree, () => {
      const result = machine.apply(context, txn(Array.from({ length: 50 }, () => operation)));
      assert.is(code(result), 'REQUEST_TOO_LARGE');
    });
    assert.ok(peak - before < MAX_MEMORY_BYTES, `${peak - before} bytes were held`);
  }
  assert.is(machine.revision, KEYS / 8 + 1, 'nothing was removed');
  await member.close();
});

test.run();
