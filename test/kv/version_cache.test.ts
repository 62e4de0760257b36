/** Tests the version cache against a Map, and the state machine with the cache against one without it. */

import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { hashOf, VersionCache } from '../../src/kv/key_writer.ts';
import type { Command } from '../../src/kv/model/command.ts';
import { StateMachine } from '../../src/kv/state_machine.ts';
import { KEPT_RESULTS } from '../../src/wire/commands/result_codec.ts';
import { bytes } from '../support/bytes.ts';
import { seeded } from '../support/seeded.ts';
import { test } from '../support/suite.ts';
import { key, LIMITS, NO_ID, put, remove, txn, write } from './commands.ts';
import { Member, MIB } from './members.ts';
import { PlainEngine } from './plain_engine.ts';
import { anyCommand } from './random_commands.ts';

function store(cache: VersionCache, name: string, createRevision: number, version: number): void {
  cache.find(bytes(name));
  cache.set(bytes(name), createRevision, version);
}

function cached(cache: VersionCache, name: string): [number, number] | undefined {
  return cache.find(bytes(name)) ? [cache.createRevision, cache.version] : undefined;
}

test('adds a key to the version cache on overwrite, while an insert only updates a cached one', () => {
  const cache = new VersionCache(MIB);
  store(cache, 'a', 5, 1);
  assert.is(cache.sizeBytes, 0);
  store(cache, 'a', 2 ** 53 - 1, 2 ** 29 - 1);
  assert.equal(cached(cache, 'a'), [2 ** 53 - 1, 2 ** 29 - 1]);
  store(cache, 'a', 5, 2 ** 29);
  assert.is(cached(cache, 'a'), undefined, 'a version that leaves no room for the length is read instead');
  store(cache, 'a', 5, 2);
  cache.invalidate(bytes('a'));
  assert.is(cached(cache, 'a'), undefined);
  store(cache, 'a', 9, 1);
  assert.equal(cached(cache, 'a'), [9, 1]);
});

test('caches the versions of keys up to 255 bytes and ignores longer keys', () => {
  const cache = new VersionCache(MIB);
  store(cache, 'k'.repeat(255), 1, 2);
  store(cache, 'k'.repeat(256), 3, 4);
  assert.equal(cached(cache, 'k'.repeat(255)), [1, 2]);
  assert.is(cached(cache, 'k'.repeat(256)), undefined);
});

test('grows the version cache for keys that return, and not for those that do not', () => {
  const sizeAfter = (keys: number): number => {
    const cache = new VersionCache(64 * MIB);
    const random = seeded(1);
    for (let n = 0; n < 400_000; n++) store(cache, `key${Math.floor(random() * keys)}`, 1, 2);
    return cache.sizeBytes;
  };
  const [returning, passing] = [sizeAfter(200_000), sizeAfter(1e9)];
  assert.ok(passing < returning, `${passing} and ${returning} bytes`);
});

test('holds nothing in the version cache when it is disabled or suspended', () => {
  const disabled = new VersionCache(0);
  store(disabled, 'a', 1, 2);
  assert.is(disabled.sizeBytes, 0);
  const cache = new VersionCache(MIB);
  store(cache, 'a', 1, 2);
  cache.suspend();
  store(cache, 'b', 1, 2);
  assert.equal([cached(cache, 'a'), cached(cache, 'b')], [undefined, undefined]);
  cache.reset();
  store(cache, 'b', 1, 3);
  assert.equal(cached(cache, 'b'), [1, 3]);
});

test('evicts from the version cache only past its limit and never returns a wrong version', () => {
  const count = 20_000;
  const nameOf = (n: number) => `${n}`.padEnd(n % 50 === 0 ? 250 : 12, '.');
  for (const limitBytes of [41_000, 300_000, 4 * MIB]) {
    const cache = new VersionCache(limitBytes);
    for (const version of [2, 3]) for (let n = 0; n < count; n++) store(cache, nameOf(n), n, version);
    assert.ok(cache.sizeBytes <= limitBytes, `${cache.sizeBytes} of ${limitBytes} bytes`);
    let hits = 0;
    for (let n = 0; n < count; n++) {
      const found = cached(cache, nameOf(n));
      if (found === undefined) continue;
      assert.equal(found, [n, 3]);
      hits++;
    }
    assert.ok(hits >= Math.min(count, limitBytes / 200), `${hits} hits in ${limitBytes} bytes`);
  }
});

test('distinguishes keys with the same hash in the version cache', () => {
  const [first, second] = ['costarring', 'liquid'];
  const [third, fourth] = ['declinate', 'macallums'];
  assert.is(hashOf(bytes(first)), hashOf(bytes(second)));
  assert.is(hashOf(bytes(third)), hashOf(bytes(fourth)));
  const cache = new VersionCache(MIB);
  for (const name of [first, third]) store(cache, name, 1, 2);
  for (const name of [second, fourth]) assert.is(cached(cache, name), undefined);
  store(cache, fourth, 7, 8);
  assert.equal(cached(cache, third), [1, 2]);
  assert.equal(cached(cache, fourth), [7, 8]);
});

test('declines to cache a key when too many keys collide on its hash slot', () => {
  const crowd: string[] = [];
  // The top bits select the shard, and the low bits the slot.
  for (let n = 0; crowd.length < 40; n++) if ((hashOf(bytes(`${n}`)) & 0xfc00007f) === 0) crowd.push(`${n}`);
  const cache = new VersionCache(MIB);
  for (const [n, name] of crowd.entries()) store(cache, name, n, 2);
  for (const [n, name] of crowd.entries()) assert.equal(cached(cache, name), n < 32 ? [n, 2] : undefined);
});

test('reads nothing from storage for a repeated overwrite unless it needs the previous record', () => {
  const engine = new PlainEngine();
  const machine = new StateMachine({ results: KEPT_RESULTS, engine, limits: LIMITS, versionCacheBytes: MIB });
  const latest = engine.latest.bind(engine);
  let reads = 0;
  engine.latest = (stored) => {
    reads++;
    return latest(stored);
  };
  let index = 0;
  const isRead = (command: Command): boolean => {
    const isPlanned =
      machine.reads(command).keys.length > 0 || (machine.reads(command).headers?.length ?? 0) > 0;
    reads = 0;
    machine.apply({ index: ++index, term: 1, timeMs: 1_000, limits: LIMITS }, command);
    assert.is(isPlanned, reads > 0, 'the plan names what the command reads');
    return isPlanned;
  };
  const plain = write(put('a', 'x'));
  assert.equal([plain, plain, plain, txn([put('a', 'y')])].map(isRead), [true, true, false, false]);
  assert.equal([latest(key('a'))?.createRevision, latest(key('a'))?.version], [2, 4]);
  assert.ok(isRead(write(put('a', 'x', { prevKv: true }))));
  assert.equal([write(put('a', 'x', { ttlMs: 50 })), plain, plain].map(isRead), [false, true, false]);
  assert.equal([write(remove('a')), plain, plain].map(isRead), [true, true, false]);
  machine.restore(machine.captureState());
  assert.equal([plain, plain].map(isRead), [true, false]);
  machine.writer.onEvents = () => undefined;
  machine.writer.eventsWithPrevious = true;
  assert.ok(isRead(plain));
});

test('gives the same results for random commands with and without the version cache', async () => {
  const leases = [7n, 8n].map((lease): Command => ({ type: 'leaseGrant', id: NO_ID, lease, ttlMs: 1e9 }));
  const property = fc.property(fc.array(anyCommand, { minLength: 60 }), async (commands) => {
    const engines = [new PlainEngine(), new PlainEngine()] as const;
    const [plain, caching] = [new Member(engines[0]), new Member(engines[1], LIMITS, MIB)];
    for (const [n, command] of [...leases, ...commands].entries())
      assert.equal(
        await caching.entry([command], 1_000 + 3 * n),
        await plain.entry([command], 1_000 + 3 * n),
      );
    assert.equal(engines[1].chains, engines[0].chains);
  });
  await fc.assert(property, { numRuns: 40 });
});

test.run();
