/** Tests that small writes which rewrite or return large values wait for memory, and share no entry. */

import * as assert from 'uvu/assert';
import { ResponseBudget } from '../../src/api/response_budget.ts';
import { KvError } from '../../src/foundation/errors.ts';
import type { Command, CommandResult, Operation } from '../../src/kv/model/command.ts';
import type { KvorumNode } from '../../src/node/node.ts';
import { callerOf } from '../../src/service/caller.ts';
import type { CallOptions } from '../../src/service/service.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { ByteWriter } from '../../src/wire/bytes/varint.ts';
import { encodeCommand } from '../../src/wire/commands/command_codec.ts';
import { encodeResult } from '../../src/wire/commands/result_codec.ts';
import { compare, increment, nested, put, range, remove, touch, txn, write } from '../kv/commands.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';
import { ClusterLab } from './cluster_lab.ts';
import { startSingleNode } from './single_node.ts';

useVirtualTime();

const KIB = 1024;
const VALUE_BYTES = 128 * KIB;
const LARGE = 'x'.repeat(VALUE_BYTES);
/** A pool holds two values. */
const CONFIG = {
  limits: { maxValueBytes: 256 * KIB, maxCommandBytes: 512 * KIB },
  node: { maxPendingBytes: 1200 * KIB, requestTimeoutMs: 60_000 },
};
const CALLERS = 8;

const times = <T>(count: number, make: (at: number) => T): T[] =>
  Array.from({ length: count }, (_, at) => make(at));
const connection = (more: CallOptions = {}): CallOptions => ({ caller: callerOf('rest', {}), ...more });
const send = async (node: KvorumNode, command: Command, call?: CallOptions): Promise<CommandResult> =>
  node.service.write(encodeCommand(command), call);
const alone = (operation: Operation): Command => txn([operation]);

/** Each reads the value of its key, which it may delete. */
const COSTLY: Record<string, (key: string) => Command> = {
  touch: (key) => write(touch(key, 60_000)),
  ignoreValue: (key) => write(put(key, '', { ignoreValue: true })),
  prevKv: (key) => write(put(key, '', { prevKv: true })),
  delete: (key) => write(remove(key, undefined, true)),
  rangeDelete: (key) => write(remove(key, `${key}~`, true)),
  increment: (key) => write(increment(key, 1)),
  get: (key) => alone(range(key)),
  range: (key) => alone(range(key, `${key}~`)),
  last: (key) => alone(range(key, `${key}~`, { limit: 1, sortOrder: 'descend' })),
  compare: (key) => txn([], [compare('value', '=', key, 'other')]),
  nestedElse: (key) => alone(nested([], [compare('version', '=', key, 0)], [range(key)])),
};

interface Subject {
  /** Takes the writes. */
  readonly node: KvorumNode;
  readonly leader: KvorumNode;
}

function everywhere(title: string, work: (subject: Subject) => Promise<void>): void {
  for (const [durability, batching] of [
    ['fsync', 'io'],
    ['os', 'turn'],
  ] as const)
    test(`${title} (single node, ${durability})`, async () => {
      const { store, node } = await startSingleNode(
        new MemoryDisk(),
        { ...CONFIG, storage: { durability } },
        batching,
        { ports: testPorts },
      );
      await work({ node, leader: node }).finally(() => store.close());
    });
  test(`${title} (through a follower)`, async () => {
    const lab = await ClusterLab.start(3, CONFIG);
    const leader = await lab.leader();
    await work({ node: lab.follower(leader).node, leader: leader.node }).finally(() => lab.stop());
  });
}

/** Returns the number of commands of each entry that `work` makes the node apply. */
async function commandsPerEntry({ parts }: KvorumNode, work: () => Promise<unknown>): Promise<number[]> {
  const { stateMachine } = parts.replication;
  const apply = stateMachine.apply.bind(stateMachine);
  const counts = new Map<number, number>();
  stateMachine.apply = (context, command) => {
    counts.set(context.index, (counts.get(context.index) ?? 0) + 1);
    return apply(context, command);
  };
  await work().finally(() => Object.assign(stateMachine, { apply }));
  return [...counts.values()];
}

const pendingBytes = ({ parts }: KvorumNode): number =>
  parts.replication.storage.memory.usage().find(({ part }) => part === 'pending_writes')!.heldBytes;

everywhere('applies few writes at a time when their values are large', async ({ node, leader }) => {
  for (const [kind, commandOf] of Object.entries(COSTLY)) {
    for (const place of ['memtable', 'tables', 'pending put']) {
      const keyOf = (n: number): string => `${kind}/${place}/${place === 'pending put' ? 0 : n}/`;
      const fill = (n: number) => send(node, write(put(keyOf(n), LARGE)));
      if (place !== 'pending put') for (let n = 0; n < CALLERS; n++) await fill(n);
      if (place === 'tables') {
        const { engine, applier } = node.parts.replication;
        await engine.checkpoint(applier.appliedIndex, applier.appliedTerm, applier.capture);
      }
      // These leave the value small for the next caller.
      if (place === 'pending put' && ['prevKv', 'delete', 'rangeDelete'].includes(kind)) continue;
      const counts = await commandsPerEntry(leader, async () => {
        const filling = place === 'pending put' ? fill(0) : undefined;
        const results = await Promise.all(
          times(CALLERS, (n) => send(node, commandOf(keyOf(n)), connection())),
        );
        await filling;
        const expected = kind === 'increment' ? 'INVALID_ARGUMENT' : undefined;
        for (const result of results) assert.is(result.type === 'failed' ? result.code : undefined, expected);
      });
      assert.ok(Math.max(...counts) <= 3, `${kind} of a value in the ${place}: entries of ${counts}`);
    }
  }
  await until(() => pendingBytes(node) + pendingBytes(leader) === 0, 'the release of all memory');
});

everywhere('lets small writes pass those that wait, except on their own connection', async ({ node }) => {
  await send(node, write(put('large', LARGE)));
  const [busy, other] = [connection(), connection()];
  const costly = times(CALLERS, () => send(node, write(touch('large', 60_000)), busy));
  const later = send(node, write(put('later', '')), busy);
  const small = await send(node, write(touch('small', 60_000)), other);
  const revisions = (await Promise.all([...costly, later])).map(({ revision }) => revision);
  assert.equal(
    revisions,
    revisions.toSorted((a, b) => a - b),
  );
  // A node without fsync may apply each write within its call, so that none waits.
  if (node.parts.replication.batching === 'io') assert.ok(small.revision < revisions.at(-2)!);
});

everywhere('applies a write only when its connection has memory for the result', async ({ node }) => {
  const budget = new ResponseBudget({ limitBytes: 8 * VALUE_BYTES, ports: testPorts });
  const responseMemory = budget.connect(undefined, () => undefined);
  const call = connection({ responseMemory });
  await send(node, write(put('large', LARGE)));
  let [unreadBytes, mostBytes, done] = [0, 0, 0];
  const calls = times(CALLERS, async () => {
    const out = new ByteWriter();
    encodeResult(await send(node, txn([range('large'), put('mark', '')]), call), out);
    unreadBytes += out.sizeBytes;
    mostBytes = Math.max(mostBytes, unreadBytes);
    responseMemory.setOutput(unreadBytes);
    done++;
  });
  while (done < CALLERS) {
    await until(() => done === CALLERS || (unreadBytes > 0 && budget.waitingReads > 0), 'a full connection');
    unreadBytes = 0;
    responseMemory.setOutput(0);
  }
  await Promise.all(calls);
  assert.ok(mostBytes < 4 * VALUE_BYTES, `${mostBytes} bytes were unread`);
  await until(() => budget.heldBytes === 0, 'the release of all memory');
});

test('refuses a write that waits too long, and those of its session that would overtake it', async () => {
  await using lab = await ClusterLab.start(3, CONFIG);
  const { node, id: leader } = await lab.leader();
  const opened = await send(node, { type: 'openSession' });
  const session = opened.type === 'session' ? opened.session : 0;
  await send(node, write(put('large', LARGE)));
  const followers = [1, 2, 3].filter((id) => id !== leader);
  for (const id of followers) lab.sleep(id);
  const holding = Promise.all(times(2, () => send(node, write(touch('large', 60_000)), connection())));
  const call = connection();
  const id = (sequence: number) => ({ session, sequence, acknowledgedBelow: 1 });
  const errors = await Promise.all(
    [
      send(node, write(touch('large', 60_000), id(1)), { ...call, timeoutMs: 20 }),
      send(node, write(put('later', ''), id(2)), { ...call, timeoutMs: 1_000 }),
    ].map((result) => result.catch((error: unknown) => error)),
  );
  for (const error of errors) {
    assert.ok(error instanceof KvError);
    assert.equal([error.code, error.maybeApplied], ['OVERLOADED', false]);
    assert.match(error.message, 'node.maxPendingBytes');
  }
  for (const id of followers) lab.wake(id, 'frames');
  await holding;
  assert.is(pendingBytes(node), 0);
});

test('counts the writes that a follower has forwarded as pending, and refuses those beyond the limit', async () => {
  await using lab = await ClusterLab.start(3, CONFIG);
  const leader = await lab.leader();
  const { node } = lab.follower(leader);
  const codes = await Promise.all(times(20, (at) => codeOf(send(node, write(put(`k${at}`, LARGE))))));
  assert.is(codes.filter((code) => code === 'OVERLOADED').length, 11);
  assert.is(node.parts.forwarding.failedWrites, 0, 'they never left the follower');
  assert.is(pendingBytes(node), 0);
  const sent = send(node, write(put('k', LARGE)));
  assert.ok(pendingBytes(node) > VALUE_BYTES);
  await sent;
});

test('gives a costly write an entry of its own when the memory admits many', async () => {
  const config = { node: { maxPendingBytes: 1024 * 1024 * KIB }, storage: { durability: 'fsync' } } as const;
  const { store, node } = await startSingleNode(new MemoryDisk(), config, 'io', { ports: testPorts });
  try {
    // Otherwise the flush of this value raises the level, with a command of its own.
    await node.features.finish();
    await store.put('large', new Uint8Array(5 * KIB * KIB));
    const touches = () => Promise.all(times(3, () => send(node, write(touch('large', 60_000)))));
    assert.equal(await commandsPerEntry(node, touches), [1, 1, 1]);
    await store.put('small', 'x');
    const cheap = () => Promise.all(times(100, () => send(node, write(touch('small', 60_000)))));
    assert.equal(await commandsPerEntry(node, cheap), [100]);
  } finally {
    await store.close();
  }
});

test('takes no more entries than its backlog holds when a follower cannot apply them', async () => {
  await using lab = await ClusterLab.start(3, { storage: { memoryBytes: 64 * KIB * KIB } });
  const leader = await lab.leader();
  const { applier, log, storage, stateMachine } = lab.follower(leader).node.parts.replication;
  const { backlogBytes } = storage.memory.plan;
  await applier.pause();
  let revision = 0;
  for (let bytes = 0; bytes < 2 * backlogBytes; bytes += KIB * KIB)
    ({ revision } = await leader.store.put('large', new Uint8Array(KIB * KIB)));
  assert.ok(log.bytesAfter(applier.appliedIndex) < 1.5 * backlogBytes);
  applier.resume();
  await until(() => stateMachine.revision === revision, 'the follower');
});

test('refuses remote transactions whose operations would outgrow the heap, but no small or local one', async () => {
  const lab = await ClusterLab.start(3);
  const leader = await lab.leader();
  const batch = (count: number): Command => txn(times(count, (at) => put(`k${at}`, '')));
  for (const { node } of [leader, lab.follower(leader)]) {
    const heap = leader.node.parts.writes.operationHeap;
    heap.limitBytes = 2_500 * KIB;
    const local = times(node === leader.node ? 5 : 0, () => send(node, batch(1_000)));
    const remote = times(5, () => codeOf(send(node, batch(1_000), connection())));
    await Promise.all([...local, send(node, batch(16), connection())]);
    assert.is((await Promise.all(remote)).filter((code) => code === 'OVERLOADED').length, 3);
    await send(node, batch(5_000), connection());
    assert.is(heap.heldBytes, 0);
  }
  await lab.stop();
});

test.run();
