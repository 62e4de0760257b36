/** Tests how the memory limit is found in control groups, and the warning about a budget above it. */
import * as assert from 'uvu/assert';
import { open } from '../../src/index.ts';
import { findLimit, type Machine, memoryLimit } from '../../src/storage/memory_limit.ts';
import { test } from '../support/suite.ts';

const MIB = 1024 * 1024;
const TOTAL_MIB = 16_384;
const V1_NONE = '9223372036854771712';

/** Returns the limits of the memory and the heap in MiB. `files` are below /sys/fs/cgroup. */
function limitsMib(groups: string, files: Record<string, string | number>, more: Partial<Machine> = {}) {
  const all = new Map([['/proc/self/cgroup', `${groups}\n`]]);
  for (const [name, value] of Object.entries(files))
    all.set(`/sys/fs/cgroup/${name}`, `${typeof value === 'number' ? value * MIB : value}\n`);
  const { limitBytes, heapBytes } = findLimit({
    totalBytes: TOTAL_MIB * MIB,
    constrainedBytes: 0,
    heapBytes: 4144 * MIB,
    flags: '',
    exists: (path) => [...all.keys()].some((name) => `${name}/`.startsWith(`${path}/`)),
    read: (path) => all.get(path) ?? '',
    ...more,
  });
  return [limitBytes / MIB, heapBytes / MIB];
}

test('takes the least limit at any depth, wherever the mount begins', () => {
  const names = ['a', 'b:c', 'd'];
  const kinds = [
    ['0::', '', 'memory.max', 'max'],
    ['0::', '', 'memory.high', 'max'],
    ['0::/\n4:memory:', 'memory/', 'memory.limit_in_bytes', V1_NONE],
    ['4:cpu,memory:', 'cpu,memory/', 'memory.limit_in_bytes', V1_NONE],
  ] as const;
  for (const [line, mount, file, none] of kinds)
    for (let hidden = 0; hidden <= names.length; hidden++)
      for (let least = hidden; least <= names.length; least++)
        for (const others of [none, 1024]) {
          const files: Record<string, string | number> = { [`${mount}sibling/${file}`]: 64 };
          for (let depth = hidden; depth <= names.length; depth++)
            files[mount + [...names.slice(hidden, depth), file].join('/')] = depth === least ? 512 : others;
          assert.equal(limitsMib(`${line}/${names.join('/')}`, files), [512, 262], JSON.stringify(files));
        }
});

test('takes the limit of a hidden parent in version 1', () => {
  const stat = `rss 1\nhierarchical_memory_limit ${1024 * MIB}\nhierarchical_memsw_limit ${MIB}`;
  const files = { 'memory/memory.limit_in_bytes': V1_NONE, 'memory/memory.stat': stat };
  for (const group of ['/', '/ecs/task/one'])
    assert.equal(limitsMib(`4:memory:${group}`, files), [1024, 524]);
});

test('takes the limit of a cgroup namespace only for a process inside it', () => {
  assert.equal(limitsMib('0::/', { 'memory.max': 256 }), [256, 259]);
  assert.equal(limitsMib('0::/../other', { 'memory.max': 256 }), [TOTAL_MIB, 4144]);
});

test('ignores a soft limit, but keeps the small heap that V8 has derived from it', () => {
  const node = { constrainedBytes: 256 * MIB, heapBytes: 259 * MIB };
  for (const [hard, expected] of [
    [V1_NONE, TOTAL_MIB],
    [2048, 2048],
    [256, 256],
  ] as const) {
    const files = { 'memory/a/memory.limit_in_bytes': hard, 'memory/a/memory.soft_limit_in_bytes': 256 };
    assert.equal(limitsMib('4:memory:/a', files, node), [expected, 259]);
  }
});

test('believes Node.js when the files say nothing', () => {
  assert.equal(limitsMib('', {}, { constrainedBytes: 700 * MIB, heapBytes: 400 * MIB }), [700, 400]);
  for (const constrainedBytes of [0, undefined, 2 ** 64])
    assert.equal(limitsMib('0::/a', { 'a/memory.max': '' }, { constrainedBytes }), [TOTAL_MIB, 4144]);
});

test('keeps a heap size that the operator has set', () => {
  const flags = '--max-old-space-size=400';
  assert.equal(limitsMib('0::/', { 'memory.max': 512 }, { flags, heapBytes: 448 * MIB }), [512, 448]);
});

test('warns a program without a logger of a budget above the limit', async () => {
  const { limitBytes } = memoryLimit();
  const warned: number[] = [];
  for (const memoryBytes of [limitBytes, limitBytes + MIB]) {
    const listener = (warning: Error & { code?: string }): void => {
      if (warning.code === 'KVORUM_MEMORY_BUDGET') warned.push(memoryBytes);
    };
    process.on('warning', listener);
    await (await open({ memory: true, config: { storage: { memoryBytes } } })).close();
    await new Promise(setImmediate);
    process.off('warning', listener);
  }
  assert.equal(warned, [limitBytes + MIB]);
});

test('leaves watches and connections only what a small old generation has free', () => {
  const lastingMib = (flags: string, oldMib: number): number => {
    const files = { exists: () => false, read: () => '' };
    const machine = { totalBytes: 8192 * MIB, constrainedBytes: 0, heapBytes: (oldMib + 48) * MIB, flags };
    return Math.round(findLimit({ ...machine, ...files }).lastingHeapBytes / MIB);
  };
  assert.is(lastingMib('', 4096), 4144);
  assert.is(lastingMib('--max-old-space-size=0', 4096), 4144);
  assert.is(lastingMib('--max-old-space-size=2048', 2048), 2096);
  assert.is(lastingMib('--max-old-space-size=256', 256), 259);
  assert.is(lastingMib('--max-old-space-size=2048 --max_old_space_size=64', 64), 41);
  assert.is(lastingMib('--max-old-space-size=16', 16), 5);
});

test.run();
