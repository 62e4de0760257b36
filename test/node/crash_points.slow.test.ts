/**
 * Cuts power to a single node at each disk operation in turn, under every data loss rule. The workload covers
 * all write types, expiry, history compaction, checkpoints, flushes, table compactions, log rotation and log
 * truncation. Acknowledged writes must survive. Unacknowledged writes must be either complete or absent.
 */

import * as assert from 'uvu/assert';
import type { Store } from '../../src/client/types/store_types.ts';
import { KvError } from '../../src/foundation/errors.ts';
import type { ConfigInput } from '../../src/foundation/settings/config.ts';
import { checkDirectory } from '../../src/node/offline/check_directory.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { LOSS_RULES, type LossRule } from '../../src/storage/disk/memory_disk_nodes.ts';
import { timeBudgetMs } from '../support/budget.ts';
import { text } from '../support/bytes.ts';
import { seeded } from '../support/seeded.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';
import { ClusterLab, WAIT_MS } from './cluster_lab.ts';

useVirtualTime();

const KIB = 1024;
const MIB = 1024 * KIB;
const BUDGET_MS = timeBudgetMs(40_000, 'KVORUM_CRASH_MS');
/** Minimum number of power cuts, even if a slow machine exceeds the time budget. */
const MIN_POWER_CUTS = 20;
const SPEEDUP = 100;
const CONFIG = {
  raft: { tickMs: 5, electionTicks: 12 },
  storage: {
    memtableSizeBytes: MIB,
    segmentSizeBytes: 256 * KIB,
    preallocateBytes: 32 * KIB,
    checkpointLogBytes: MIB,
    logRetainBytes: 0,
  },
  node: { historyRevisions: 8 },
} satisfies ConfigInput;

type Model = Map<string, string>;
interface Step {
  readonly run: (store: Store) => Promise<{ readonly revision: number } | boolean>;
  readonly change: (model: Model) => void;
}

/**
 * Steps run sequentially, so a crash leaves the state after either the last acknowledged step or the step in
 * flight.
 */
function steps(): Step[] {
  const list: Step[] = [];
  const value = (i: number, bytes: number): string => `${i}:`.padEnd(bytes, 'v');
  const put = (key: string, text: string): void => {
    list.push({ run: (store) => store.put(key, text), change: (model) => void model.set(key, text) });
  };
  for (let i = 0; i < 64; i++) {
    put(`a/${i % 7}`, value(i, 60 * KIB));
    if (i % 3 === 0) {
      const text = value(i, 20 * KIB);
      list.push({
        run: (store) =>
          store.batch([
            { type: 'put', key: `left/${i % 5}`, value: text },
            { type: 'put', key: `right/${i % 5}`, value: text },
            { type: 'delete', key: `a/${(i + 1) % 7}` },
          ]),
        change: (model) => {
          model
            .set(`left/${i % 5}`, text)
            .set(`right/${i % 5}`, text)
            .delete(`a/${(i + 1) % 7}`);
        },
      });
    }
    if (i % 6 === 1)
      list.push({ run: (store) => store.put(`t/${i}`, 'short', { ttlMs: 3 }), change: () => undefined });
    if (i % 6 === 2)
      list.push({ run: (store) => store.touch('a/2', { ttlMs: 3_600_000 }), change: () => undefined });
    if (i % 9 === 4) {
      list.push({
        run: (store) => store.txn({ then: [{ type: 'deleteRange', start: 'left/', end: 'left/3' }] }),
        change: (model) => {
          for (const key of [...model.keys()]) if (key >= 'left/' && key < 'left/3') model.delete(key);
        },
      });
    }
  }
  return list;
}

interface Outcome {
  /** The recovered state must equal one of these models. */
  readonly allowed: readonly Model[];
  readonly revision: number;
}

/** Runs the workload until it completes or the disk loses power. */
async function runWorkload(lab: ClusterLab): Promise<Outcome> {
  const model: Model = new Map();
  let revision = 0;
  const { store } = await lab.leader();
  for (const step of steps()) {
    const after = new Map(model);
    step.change(after);
    try {
      const answer = await step.run(store);
      if (typeof answer === 'object') revision = Math.max(revision, answer.revision);
      step.change(model);
    } catch (error) {
      if (!(error instanceof KvError)) throw error;
      return { allowed: error.maybeApplied ? [model, after] : [model], revision };
    }
  }
  return { allowed: [model], revision };
}

function modelsEqual(a: Model, b: Model): boolean {
  if (a.size !== b.size) return false;
  for (const [key, value] of a) if (b.get(key) !== value) return false;
  return true;
}

async function contentOf(store: Store): Promise<Model> {
  const found: Model = new Map();
  for await (const { key, value } of store.scan()) {
    const name = text(key)!;
    if (name.startsWith('t/')) assert.is(text(value), 'short');
    else found.set(name, text(value)!);
  }
  return found;
}

/** Starts the node. Returns false if the disk loses power during startup. */
async function tryStart(lab: ClusterLab, disk: MemoryDisk): Promise<boolean> {
  try {
    const { node } = await lab.startNode(1);
    await node.whenLed(5_000);
    await node.whenApplied(5_000);
    return true;
  } catch (error) {
    if (!disk.down) throw error;
    return false;
  }
}

async function crash(lab: ClusterLab, disk: MemoryDisk, rule: LossRule, random: () => number): Promise<void> {
  if (lab.nodes.has(1)) lab.crash(1, rule, random);
  else disk.crash(rule, random);
}

/**
 * Cuts power at disk operation `at` of the workload, then at operation `again` of the restart (0 for no
 * second cut). Returns the total number of operations.
 */
async function cutPowerAt(at: number, again: number, rule: LossRule, seed: number): Promise<number> {
  const lab = ClusterLab.create(1, CONFIG, SPEEDUP);
  try {
    return await runPowerCut(lab, at, again, rule, seeded(seed));
  } finally {
    // A node left running after a failure would keep the process from exiting.
    await lab.stop();
  }
}

async function runPowerCut(
  lab: ClusterLab,
  at: number,
  again: number,
  rule: LossRule,
  random: () => number,
): Promise<number> {
  const disk = new MemoryDisk();
  lab.disks.set(1, disk);
  disk.crashAt(at);
  let outcome: Outcome = { allowed: [new Map()], revision: 0 };
  if (await tryStart(lab, disk)) outcome = await runWorkload(lab);
  const operations = disk.operations;
  await crash(lab, disk, rule, random);
  if (again > 0) {
    disk.crashAt(again);
    await tryStart(lab, disk);
    await crash(lab, disk, rule, random);
  }
  assert.ok(await tryStart(lab, disk), 'the node starts again');
  const { store, node } = lab.node(1);
  const status = node.service.status();
  assert.ok(status.revision >= outcome.revision, `revision ${status.revision} after ${outcome.revision}`);
  const found = await contentOf(store);
  if (!outcome.allowed.some((model) => modelsEqual(model, found))) {
    assert.equal(
      [...found.entries()].map(abbreviateEntry),
      [...outcome.allowed[0]!.entries()].map(abbreviateEntry),
    );
    assert.unreachable('the content is neither what was acknowledged nor what was under way');
  }
  await store.put('after', 'the crash');
  await lab.stopNode(1);
  const { damages } = await checkDirectory(disk, 'node-1', () => undefined);
  assert.equal(damages, []);
  return operations;
}

const abbreviateEntry = ([key, value]: [string, string]): string =>
  `${key}=${value.slice(0, 8)}#${value.length}`;

test('loses no acknowledged write when the power fails at any disk operation', async () => {
  const total = await cutPowerAt(Number.MAX_SAFE_INTEGER, 0, 'none', 1);
  assert.ok(total > 150, `${total} operations: too few to show anything`);
  const tryStart = performance.now();
  let runs = 0;
  // Spread the crash points over the whole workload with increasing density. Once all are covered, repeat
  // with another loss rule.
  const spread = (at: number): number => (at * 0.618034) % 1;
  const order = Array.from({ length: total }, (_, i) => i + 1).sort((a, b) => spread(a) - spread(b));
  for (; runs < Math.min(total, MIN_POWER_CUTS) || performance.now() - tryStart < BUDGET_MS; runs++) {
    const at = order[runs % total]!;
    const rule = LOSS_RULES[(runs + Math.floor(runs / total)) % LOSS_RULES.length]!;
    const again = runs % 3 === 0 ? 1 + (runs % 17) : 0;
    try {
      await cutPowerAt(at, again, rule, runs);
    } catch (error) {
      console.error(
        `power cut at operation ${at} of ${total}, again at ${again}, rule ${rule}, seed ${runs}`,
      );
      // Wrap the error, because the test runner cannot handle the `details` of a KvError.
      throw new Error(String((error as Error).stack), { cause: error });
    }
  }
  if (process.env['KVORUM_VERBOSE'] !== undefined) console.log(`${runs} power cuts over ${total} operations`);
});

test('the power cut workload covers flushes, log truncation and compaction', async () => {
  const disk = new MemoryDisk();
  await using lab = ClusterLab.create(1, CONFIG, SPEEDUP);
  lab.disks.set(1, disk);
  let removedTables = 0;
  disk.observer = {
    operation: (operation, path) => {
      if (operation === 'remove' && path.endsWith('.kvt')) removedTables++;
    },
  };
  await tryStart(lab, disk);
  await runWorkload(lab);
  const { compactRevision } = lab.node(1).node.service.status();
  assert.ok(compactRevision > 0, 'history was compacted');
  const segmentNumbers = async (): Promise<number[]> =>
    (await disk.list('node-1/log')).map((name) => Number.parseInt(name, 16));
  await until(async () => Math.min(...(await segmentNumbers())) > 1, 'the log to be cut', WAIT_MS);
  await until(
    () => (disk.counts.get('rename') ?? 0) >= 2,
    'a checkpoint or a table beside the identity',
    WAIT_MS,
  );
  await until(() => removedTables > 0, 'tables to be merged, and removed', WAIT_MS);
});

test.run();
