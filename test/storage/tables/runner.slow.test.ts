/** Tests the job runners: inline, on a worker thread, and after that thread dies. */
import { spawn, spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import type { Worker } from 'node:worker_threads';
import * as assert from 'uvu/assert';
import { KvError } from '../../../src/foundation/errors.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import { DiskError } from '../../../src/storage/disk/disk.ts';
import { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { NodeDisk } from '../../../src/storage/disk/node_disk.ts';
import { Memtable } from '../../../src/storage/memtable/memtable.ts';
import type { TableInfo } from '../../../src/storage/tables/format/format.ts';
import { deserializeError, serializeError } from '../../../src/storage/tables/jobs/job_messages.ts';
import {
  type FlushJob,
  fileNumberAllocator,
  InlineRunner,
  type JobRunner,
  type MergeControl,
  type MergeJob,
} from '../../../src/storage/tables/jobs/job_runner.ts';
import { SharedRunner } from '../../../src/storage/tables/jobs/shared_runner.ts';
import { WorkerRunner } from '../../../src/storage/tables/jobs/worker_runner.ts';
import { TablesTree } from '../../../src/storage/tables/tables_tree.ts';
import { verifyTree } from '../../../src/storage/tables/verify_tree.ts';
import { createWasmMemory } from '../../../src/storage/wasm_module.ts';
import { test } from '../../support/suite.ts';
import { flushMemtable, keyOf, NEWEST, outcome, records, SMALL_SETTINGS, stateAt } from './tree_lab.ts';

const OPTIONS = {
  blockSizeBytes: 4096,
  bitsPerKey: 10,
  compression: 'none',
  tableSizeBytes: 256 * 1024,
} as const;
const UNTHROTTLED: MergeControl = { take: () => undefined, cancelled: false };

function memtableOf(from: number, to: number, revision: number): Memtable {
  const memtable = new Memtable({ sizeBytes: 1024 * 1024 });
  for (const record of records(from, to, revision, 500))
    memtable.put(record.key, record.value, record.modRevision, record.createRevision, 1, 0, 0, 0n, 0);
  return memtable;
}

function flushJob(directory: string, memtable: Memtable, first: number): FlushJob {
  return {
    directory,
    memory: memtable.sharedMemory,
    compactRevision: 0,
    options: OPTIONS,
    numbers: { first, count: 50 },
  };
}

function mergeJob(directory: string, inputs: readonly (readonly TableInfo[])[], first: number): MergeJob {
  return {
    directory,
    inputs,
    compactRevision: 0,
    below: [],
    options: OPTIONS,
    numbers: { first, count: 50 },
  };
}

async function onRealDisk(run: (directory: string) => Promise<void>): Promise<void> {
  const directory = mkdtempSync(join(tmpdir(), 'kvorum-jobs-'));
  try {
    await run(directory);
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

async function flushAndMerge(runner: JobRunner, directory: string): Promise<void> {
  const newer = await runner.flush(flushJob(directory, memtableOf(500, 1_500, 10_000), 1));
  const older = await runner.flush(flushJob(directory, memtableOf(0, 1_000, 1), 100));
  assert.ok(newer.length > 1 && older.length > 1);
  assert.is(newer[0]!.fileNumber, 1);
  let asked = 0;
  const control: MergeControl = {
    take: async (bytes) => {
      asked += bytes;
    },
    cancelled: false,
  };
  const merged = await runner.merge(mergeJob(directory, [newer, older], 200), control);
  assert.is(
    merged.reduce((sum, info) => sum + info.recordCount, 0),
    2_000,
  );
  assert.ok(asked > 500_000, `asked for ${asked} B`);
  assert.equal(new Uint8Array(merged[0]!.smallestKey), new Uint8Array(keyOf(0)));
  const cancelled = await outcome(
    runner.merge(mergeJob(directory, [newer, older], 300), { take: () => undefined, cancelled: true }),
  );
  assert.is(cancelled, 'CANCELLED');
  const bad = await runner
    .merge(mergeJob(directory, [[{ ...newer[0]!, fileNumber: 77 }]], 400), UNTHROTTLED)
    .catch((error: unknown) => error);
  assert.ok(bad instanceof DiskError && bad.code === 'NOT_FOUND' && bad.path.includes('77'));
}

test('writes the same tables on a worker thread as on the main thread', async () => {
  const disk = new MemoryDisk();
  await disk.makeDirectory('/t');
  const inline = InlineRunner.timeSliced(disk, realPorts());
  await flushAndMerge(inline, '/t');
  await inline.close();
  await onRealDisk(async (directory) => {
    const worker = new WorkerRunner();
    await flushAndMerge(worker, directory);
    const names = await new NodeDisk().list(directory);
    assert.ok(
      names.every((name) => name.endsWith('.kvt')),
      'a cancelled job leaves nothing',
    );
    await worker.close();
    assert.is(await outcome(worker.flush(flushJob(directory, memtableOf(0, 1, 1), 900))), 'CLOSED');
  });
});

test('stops the compaction thread only when idle and starts a new one for the next job', async () => {
  await onRealDisk(async (directory) => {
    const threads: Worker[] = [];
    const onWorker = (worker: Worker) => threads.push(worker);
    process.on('worker', onWorker);
    const runner = new WorkerRunner();
    for (const first of [1, 100]) {
      const flushed = runner.flush(flushJob(directory, memtableOf(0, 1_000, 1), first));
      for (let call = 0; call < 3; call++) runner.stopIfIdle();
      assert.is((await flushed)[0]!.fileNumber, first);
      runner.stopIfIdle();
      runner.stopIfIdle();
    }
    await runner.close();
    process.off('worker', onWorker);
    assert.equal(
      threads.map(({ threadId }) => threadId),
      [-1, -1],
    );
  });
});

test('changes no byte when memory is prefaulted while it is being written', async () => {
  await onRealDisk(async (directory) => {
    const runner = new WorkerRunner();
    const memory = createWasmMemory(1024 * 1024, 1024 * 1024);
    const bytes = new Uint8Array(memory.buffer);
    for (let n = 0; n < 2_000; n++) runner.prefault({ memory, fromByte: 0 });
    let isDone = false;
    const flushed = runner.flush(flushJob(directory, memtableOf(0, 1, 1), 1)).finally(() => (isDone = true));
    for (let round = 0; !isDone; round++) {
      for (let at = 0; at < bytes.length; at += 4096) assert.is(bytes[at]!++, round % 256);
      await new Promise((resolve) => setImmediate(resolve));
    }
    await flushed;
    await runner.close();
  });
});

test('closes a compaction runner that never ran a job', async () => {
  await new WorkerRunner().close();
});

test('pauses a running compaction so that a flush is not delayed', async () => {
  const disk = new MemoryDisk();
  await disk.makeDirectory('/t');
  const order: string[] = [];
  const rest = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));
  const runner = new InlineRunner({ disk, rest });
  const inputs = [
    await runner.flush(flushJob('/t', memtableOf(0, 1_500, 10_000), 1)),
    await runner.flush(flushJob('/t', memtableOf(0, 1_500, 1), 100)),
  ];
  let flushed: Promise<unknown> | undefined;
  let stepsDuring = 0;
  let flushing = false;
  const merged = runner.merge(mergeJob('/t', inputs, 200), {
    take: () => {
      if (flushing) stepsDuring++;
      if (flushed !== undefined) return;
      flushing = true;
      flushed = runner.flush(flushJob('/t', memtableOf(0, 1_500, 20_000), 300)).then(() => {
        flushing = false;
        order.push('flush');
      });
    },
    cancelled: false,
  });
  await merged;
  order.push('merge');
  await flushed;
  assert.equal(order, ['flush', 'merge']);
  assert.ok(stepsDuring <= 1, `${stepsDuring} steps of the merge while a flush was under way`);
});

test('aborts a job that writes more tables than it has file numbers for', async () => {
  const next = fileNumberAllocator({ first: 7, count: 2 });
  assert.equal([next(), next()], [7, 8]);
  assert.throws(next, (error: unknown) => error instanceof KvError && error.code === 'INTERNAL');
});

test('preserves the details of an error passed from the compaction thread', () => {
  const inner = new DiskError('NO_SPACE', '/some/file', 'full', new Error('ENOSPC'));
  const error = new KvError('CORRUPT', 'damaged', { details: { file: 'f', offset: 3 }, cause: inner });
  const crossed = deserializeError(structuredClone(serializeError(error)));
  assert.ok(crossed instanceof KvError);
  if (!(crossed instanceof KvError)) return;
  assert.is(crossed.code, 'CORRUPT');
  assert.equal(crossed.details, { file: 'f', offset: 3 });
  const cause = crossed.cause;
  assert.ok(cause instanceof DiskError && cause.code === 'NO_SPACE' && cause.path === '/some/file');
  const other = deserializeError(serializeError(new TypeError('oops')));
  assert.ok(other instanceof KvError && other.code === 'INTERNAL' && /oops/.test(other.message));
  assert.match(deserializeError(serializeError('a text')).message, 'a text');
  let chain: Error = new Error('end');
  for (let i = 0; i < 100; i++) chain = new KvError('INTERNAL', `link ${i}`, { cause: chain });
  let length = 0;
  for (let at: unknown = deserializeError(serializeError(chain)); at instanceof Error; at = at.cause)
    length++;
  assert.ok(length < 10, 'chains are cut');
});

test('fails current and later jobs when the compaction thread dies', async () => {
  await onRealDisk(async (directory) => {
    const dying: [string, string][] = [
      [
        'throws',
        "import { parentPort } from 'node:worker_threads'; parentPort.on('message', () => { throw new Error('struck'); });",
      ],
      [
        'exits',
        "import { parentPort } from 'node:worker_threads'; parentPort.on('message', () => process.exit(3));",
      ],
    ];
    for (const [name, source] of dying) {
      const script = join(directory, `${name}.mjs`);
      writeFileSync(script, source);
      const runner = new WorkerRunner({ script: pathToFileURL(script) });
      const job = flushJob(directory, memtableOf(0, 10, 1), 1);
      const results = [runner.flush(job), runner.merge(mergeJob(directory, [], 1), UNTHROTTLED)].map(outcome);
      assert.equal(await Promise.all(results), ['STORAGE_FAILED', 'STORAGE_FAILED'], name);
      const error = await runner.flush(job).catch((failure: unknown) => failure);
      assert.match(error instanceof Error ? error.message : '', name === 'throws' ? 'struck' : 'code 3');
      await runner.close();
    }
  });
});

test('shares a limited number of threads, keeps one for its last store, and replaces one that died', async () => {
  await onRealDisk(async (directory) => {
    const workers: Worker[] = [];
    const started = (worker: Worker): number => workers.push(worker);
    process.on('worker', started);
    let flushes = 0;
    const flush = (runner: JobRunner) =>
      outcome(runner.flush(flushJob(directory, memtableOf(0, 10, 1), 50 * ++flushes)));
    const runners = Array.from({ length: 5 }, () => new SharedRunner(2, true));
    const [ok] = await Promise.all(runners.map(flush));
    assert.is(workers.length, 2);
    const busy = runners.pop()!;
    for (const idle of [...runners, ...runners]) idle.stopIfIdle();
    for (const idle of runners) await idle.close();
    assert.equal([await flush(busy), workers.length], [ok, 2]);
    await Promise.all(workers.map((worker) => worker.terminate()));
    const next = new SharedRunner(1, true);
    assert.equal([await flush(busy), await flush(next)], ['STORAGE_FAILED', ok]);
    await Promise.all([busy.close(), next.close()]);
    process.off('worker', started);
  });
});

test('writes tables on the main thread when no worker thread can be started', async () => {
  await onRealDisk(async (directory) => {
    const warnings: string[] = [];
    const warned = (warning: Error): number => warnings.push(warning.message);
    process.on('warning', warned);
    const runner = new WorkerRunner({ script: pathToFileURL(join(directory, 'missing.mjs')) });
    const [tables] = await Promise.all([runner.flush(flushJob(directory, memtableOf(0, 10, 1), 1))]);
    assert.is(tables[0]?.recordCount, 10);
    // Each job tries to start the worker again.
    const merged = await runner.merge(mergeJob(directory, [tables], 50), UNTHROTTLED);
    assert.is(merged[0]?.recordCount, 10);
    await runner.close();
    await new Promise((resolve) => setImmediate(resolve));
    process.off('warning', warned);
    assert.is(warnings.length, 2);
    assert.match(warnings[0]!, 'missing.mjs');
  });
});

test('fails the next flush but still serves reads when the compaction thread has died', async () => {
  await onRealDisk(async (directory) => {
    const disk = new NodeDisk();
    const path = join(directory, 'tree');
    const open = (runner?: WorkerRunner): Promise<TablesTree> => {
      const options = { disk, path, ports: realPorts(), settings: SMALL_SETTINGS };
      return TablesTree.open(runner === undefined ? options : { ...options, runner });
    };
    let tree = await open();
    await flushMemtable(tree, records(0, 100, 1), stateAt(1));
    await tree.close();
    const script = join(directory, 'dies.mjs');
    writeFileSync(
      script,
      "import { parentPort } from 'node:worker_threads'; parentPort.on('message', () => process.exit(1));",
    );
    tree = await open(new WorkerRunner({ script: pathToFileURL(script) }));
    assert.is(await outcome(flushMemtable(tree, records(0, 100, 200), stateAt(2))), 'STORAGE_FAILED');
    assert.is(await outcome(flushMemtable(tree, records(0, 100, 200), stateAt(2))), 'STORAGE_FAILED');
    assert.is((await tree.get(keyOf(3), NEWEST))?.modRevision, 4);
    await tree.close();
    tree = await open(new WorkerRunner());
    assert.is(tree.durable?.index, 1);
    await tree.close();
  });
});

test('keeps all data on a real disk when closed amid threaded flushes and compactions', async () => {
  await onRealDisk(async (directory) => {
    const disk = new NodeDisk();
    const path = join(directory, 'tree');
    const settings = { ...SMALL_SETTINGS, tableSizeBytes: 64 * 1024, levelBaseBytes: 256 * 1024 };
    const open = (): Promise<TablesTree> =>
      TablesTree.open({ disk, path, ports: realPorts(), settings, runner: new WorkerRunner() });
    let tree = await open();
    for (let index = 1; index <= 9; index++) {
      await flushMemtable(tree, records(0, 700, index * 1_000, 200), stateAt(index));
      tree.compact(index * 1_000 - 500);
    }
    await tree.close();
    assert.equal((await verifyTree(disk, path)).damages, []);
    tree = await open();
    assert.is(tree.durable?.index, 9);
    await tree.settled();
    for (let i = 0; i < 700; i++) assert.is((await tree.get(keyOf(i), NEWEST))?.modRevision, 9_000 + i);
    assert.ok(tree.tableStats().runs < 4);
    assert.is((await disk.list(`${path}/tables`)).length, tree.tableStats().cache.openTables);
    await tree.close();
  });
});

test("leaves the program's stdout untouched when the compaction thread runs", async () => {
  const directory = mkdtempSync(join(tmpdir(), 'kvorum-test-'));
  const script = fileURLToPath(new URL('./stdout_writer.js', import.meta.url));
  // Larger than any pipe buffer, so a single write completes only if it blocks until the reader catches up.
  const sizeBytes = 8 * 1024 * 1024;
  try {
    const child = spawn(process.execPath, [script, directory, String(sizeBytes)]);
    let told = '';
    let read = 0;
    child.stderr.on('data', (chunk: Buffer) => {
      told += chunk.toString();
      if (told.startsWith('ready')) child.stdout.on('data', (part: Buffer) => (read += part.length));
    });
    const status = await new Promise((resolve) => child.on('close', resolve));
    assert.is(status, 0, told);
    assert.is(told, `ready\n${sizeBytes}\n`);
    assert.is(read, sizeBytes);
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
});

test('forwards the output of the compaction thread to stderr', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'kvorum-test-'));
  const thread = join(directory, 'thread.mjs');
  const program = join(directory, 'program.mjs');
  const module = new URL('../../../src/storage/tables/jobs/worker_runner.js', import.meta.url).href;
  const output = new URL('../../../src/storage/tables/jobs/thread_output.js', import.meta.url).href;
  writeFileSync(thread, `import ${JSON.stringify(output)}; console.log('said'); console.error('warned');`);
  writeFileSync(
    program,
    `import { WorkerRunner } from ${JSON.stringify(module)};
    const runner = new WorkerRunner({ script: new URL('./thread.mjs', import.meta.url) });
    await runner.flush({}).catch(() => undefined);`,
  );
  try {
    const { stdout, stderr } = spawnSync(process.execPath, [program], { encoding: 'utf8' });
    assert.is(stdout, '');
    assert.match(stderr, 'said');
    assert.match(stderr, 'warned');
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
});

test.run();
