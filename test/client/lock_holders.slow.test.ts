/** Tests that a lock has one holder when its takers share a lease, and that a lock can be tried. */
import * as assert from 'uvu/assert';
import type { ContendOptions, Held, KeptLease } from '../../src/client/types/lease_types.ts';
import type { Store } from '../../src/client/types/store_types.ts';
import { KvError } from '../../src/foundation/errors.ts';
import { ClusterLab, LAB_CONFIG } from '../node/cluster_lab.ts';
import { text } from '../support/bytes.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { pending, sleep, until } from '../support/waiting.ts';
import { warningsOf } from './options/words.ts';

useVirtualTime();

interface Scene {
  /** A follower's store, and a lease that it keeps alive. */
  readonly store: Store;
  readonly lease: KeptLease;
  /** The leader's store. */
  readonly other: Store;
  /** Cuts `store` off, and returns a function that reconnects it. */
  isolate(): () => void;
}

function scenario(title: string, run: (scene: Scene) => Promise<void>): void {
  test(title, async () => {
    const lab = await ClusterLab.start(3, LAB_CONFIG);
    try {
      const leader = await lab.leader();
      const { store, id } = lab.follower(leader);
      const lease = await store.leases.keepAlive((await store.leases.grant({ ttlMs: 600_000 })).id);
      const rest = [...lab.nodes.keys()].filter((one) => one !== id);
      const isolate = () => {
        lab.network.partition([id], rest);
        return () => lab.network.heal();
      };
      await run({ store, lease, other: leader.store, isolate });
    } finally {
      for (const { store } of lab.nodes.values()) await store.close();
      await lab.stop();
    }
  });
}

const holds = async (store: Store, { held }: Held): Promise<boolean> =>
  (await store.txn({ compare: [held], then: [{ type: 'put', key: 'guarded', value: '' }] })).succeeded;

const outcomeOf = (taking: Promise<Held>): Promise<unknown> =>
  taking.then(
    () => 'taken',
    (error) => (error instanceof KvError && error.details['reason'] === 'lockHeld' ? 'held' : error.code),
  );

scenario('serves takers in call order when they share a lease, by any view or handle', async (scene) => {
  const { store, lease } = scene;
  const twin = await store.leases.keepAlive(lease.id);
  const steps: number[] = [];
  const fences = await Promise.all(
    [
      store.lock('a/l', { lease }),
      store.withPrefix('a/').lock('l', { lease }),
      store.election('a/l').campaign('me', { lease }),
      store.lock('a/l', { lease: twin }),
    ].map(async (taking, index) => {
      await using held = await taking;
      steps.push(index);
      await sleep(50);
      steps.push(index);
      return held.fence;
    }),
  );
  assert.equal(steps, [0, 0, 1, 1, 2, 2, 3, 3]);
  assert.ok(fences.every((fence, index) => fence > (fences[index - 1] ?? 0)));
  assert.is(await store.count('a/'), 0);
});

for (const end of ['release', 'failed release', 'deleted key', 'lost handle'])
  scenario(`fences off the old holder of a shared lease after a ${end}`, async ({ store, lease }) => {
    const loss = new AbortController();
    const old = await store.lock('l', { lease: { ...lease, signal: loss.signal } });
    const waiting = store.lock('l', { lease });
    assert.ok(await pending(waiting));
    if (end === 'release') await old.release();
    else if (end === 'deleted key') await store.delete(old.key);
    else if (end === 'lost handle') loss.abort();
    else assert.is(await codeOf(old.release({ signal: AbortSignal.abort() })), 'CANCELLED');
    const next = await waiting;
    assert.ok(next.fence > old.fence);
    assert.not(await holds(store, old));
    await old.release();
    assert.ok(await holds(store, next));
    assert.is(await outcomeOf(store.lock('l', { lease, timeoutMs: 0 })), 'held');
  });

scenario('keeps the leader and its value when candidates of its lease give up', async ({ store, lease }) => {
  const election = store.election('e');
  const first = await election.campaign('first', { lease });
  const stop = new AbortController();
  const quitters = [{ timeoutMs: 30 }, { signal: stop.signal }].map((options) =>
    outcomeOf(election.campaign('quitter', { lease, ...options })),
  );
  const last = election.campaign('last', { lease });
  stop.abort();
  assert.equal(await Promise.all(quitters), ['held', 'CANCELLED']);
  assert.ok(await pending(last));
  assert.is(text((await election.leader())?.value), 'first');
  await first.resign();
  await last;
  assert.is(await codeOf(first.proclaim('late')), 'NOT_ELECTED');
  assert.is(text((await election.leader())?.value), 'last');
});

for (const code of ['LEASE_EXPIRED', 'CLOSED'])
  for (const isRenewed of [true, false])
    scenario(`fails the waiters of a shared lease with ${code} (renewed: ${isRenewed})`, async (scene) => {
      const { store, lease, other } = scene;
      await store.lock('l', { lease });
      const waiters = [1, 2].map(() => outcomeOf(store.lock('l', { lease })));
      if (!isRenewed) lease.close();
      await (code === 'CLOSED' ? store.close() : other.leases.revoke(lease.id));
      assert.equal(await Promise.all(waiters), [code, code]);
    });

scenario('adopts a lock when another store takes over its lease', async ({ store, lease, other }) => {
  const { fence } = await store.lock('l', { lease });
  const waiter = other.lock('l');
  assert.ok(await pending(waiter));
  await store.close();
  const adopted = await other.lock('l', { lease: await other.leases.keepAlive(lease.id), timeoutMs: 0 });
  assert.is(adopted.fence, fence);
  await adopted.release();
  await waiter;
});

const TAKERS: Record<string, (store: Store, options: ContendOptions) => Promise<Held>> = {
  lock: (store, options) => store.lock('a/l', options),
  view: (store, options) => store.withPrefix('a/').lock('l', options),
  election: (store, options) => store.election('a/l').campaign('me', options),
};

for (const [name, take] of Object.entries(TAKERS))
  for (const order of ['closes first', 'closes first, and the new one tries', 'closes last'])
    scenario(`lets a new keeper adopt by ${name} when the old keeper ${order}`, async (scene) => {
      const { store, lease, other } = scene;
      const old = await take(store, { lease });
      const ofOldKeeper = take(store, { lease });
      const stranger = other.lock('a/l');
      const keeper = await store.leases.keepAlive(lease.id);
      if (order !== 'closes last') lease.close();
      const taking = take(store, { lease: keeper, timeoutMs: order.endsWith('tries') ? 0 : 5_000 });
      if (order === 'closes last') assert.ok(await pending(taking));
      lease.close();
      const adopted = await taking;
      assert.is(adopted.fence, old.fence);
      await old[Symbol.asyncDispose]();
      assert.ok(await holds(store, adopted), 'the old handle releases nothing');
      assert.is(await outcomeOf(take(store, { lease: keeper, timeoutMs: 0 })), 'held');
      assert.ok(await pending(Promise.race([ofOldKeeper, stranger])));
      await adopted[Symbol.asyncDispose]();
      await (await stranger).release();
      assert.ok((await ofOldKeeper).fence > old.fence);
    });

scenario('lets one new keeper adopt a lock that a closed keeper still waited for', async (scene) => {
  const { store, lease, other } = scene;
  const holder = await other.lock('l');
  const old = store.lock('l', { lease });
  const keepers = [await store.leases.keepAlive(lease.id), await store.leases.keepAlive(lease.id)];
  lease.close();
  const [first, second] = keepers.map((keeper) => store.lock('l', { lease: keeper, timeoutMs: 5_000 }));
  assert.ok(await pending(first!));
  await holder.release();
  assert.is((await first!).fence, (await old).fence);
  assert.is(await outcomeOf(second!), 'held');
});

scenario('gives a new fence when the holder closes its keeper and releases at once', async (scene) => {
  const { store, lease } = scene;
  const old = await store.lock('l', { lease });
  const waiting = store.lock('l', { lease: await store.leases.keepAlive(lease.id) });
  lease.close();
  await old.release();
  assert.ok((await waiting).fence > old.fence);
});

scenario('warns after a second when a taker waits for a holder with its own lease', async (scene) => {
  const { store, lease, other } = scene;
  const again = { lease, timeoutMs: 1_100 };
  await Promise.all([store.lock('own/l', { lease }), store.election('own/e').campaign('a', { lease })]);
  await Promise.all([other.lock('foreign'), store.lock('separate')]);
  const takeTurn = async (): Promise<void> => {
    await using _ = await store.lock('busy', { lease });
    await sleep(600);
  };
  const harmless = await warningsOf(() =>
    Promise.all([
      outcomeOf(store.lock('own/l', { lease, timeoutMs: 900 })),
      outcomeOf(store.lock('separate', { timeoutMs: 1_100 })),
      ...[1, 2].map(() => outcomeOf(store.lock('foreign', again))),
      ...[1, 2, 3].map(takeTurn),
    ]),
  );
  assert.equal(harmless, []);
  const warnings = await warningsOf(async () => {
    assert.is(await outcomeOf(store.lock('own/l', again)), 'held');
    assert.is(await outcomeOf(store.election('own/e').campaign('b', again)), 'held');
  });
  assert.equal(
    warnings.map((warning) => /"(.*)".*same lease/.exec(warning)?.[1]),
    ['own/l', 'own/e'],
  );
});

for (const timeoutMs of [0, 1])
  scenario(`lets exactly one of many tries win when timeoutMs is ${timeoutMs}`, async (scene) => {
    const { store, lease, other } = scene;
    await store.put('beside data/!', '');
    const takers: Record<string, (name: string, options: ContendOptions) => Promise<Held>> = {
      own: (name, options) => store.lock(name, options),
      shared: (name, options) => store.lock(name, { ...options, lease }),
      election: (name, options) => store.election(name).campaign('me', options),
      'beside data': (name, options) => store.lock(name, options),
    };
    for (const [name, take] of Object.entries(takers)) {
      const tries = Array.from({ length: 8 }, () => take(name, { timeoutMs }));
      assert.equal((await Promise.all(tries.map(outcomeOf))).sort(), [...Array(7).fill('held'), 'taken']);
      await (await Promise.any(tries))[Symbol.asyncDispose]();
      await using _ = await other.lock(name, { timeoutMs });
      const late = [1, 2].map(() => outcomeOf(take(name, { timeoutMs })));
      assert.equal(await Promise.all(late), ['held', 'held'], name);
    }
    assert.is(await store.count({ prefix: '' }), 1);
    assert.equal(await store.leases.list(), [lease.id]);
  });

scenario('writes no key that could block others when a try fails', async ({ store, lease, other }) => {
  await other.put('data/!', '');
  for (const name of ['bare', 'data']) {
    const { fence } = await other.lock(name);
    assert.is(await outcomeOf(store.lock(name, { lease, timeoutMs: 0 })), 'held');
    assert.is((await store.txn({ then: [{ type: 'get', key: 'k' }] })).revision, fence);
  }
});

scenario('fails a try when a taker of the same lease waits for another holder', async (scene) => {
  const { store, lease, other } = scene;
  const holder = await other.lock('l');
  const waiter = store.lock('l', { lease });
  assert.is(await outcomeOf(store.lock('l', { lease, timeoutMs: 0 })), 'held');
  await holder.release();
  assert.ok(await holds(store, await waiter));
});

scenario('does not call a lock held when the cluster is unreachable', async ({ store, lease, isolate }) => {
  const heal = isolate();
  const startMs = testPorts.clock.monotonicMs();
  const tries = [undefined, lease, lease, lease].map((lease) => store.lock('l', { lease, timeoutMs: 0 }));
  for (const outcome of await Promise.all(tries.map(outcomeOf))) assert.match(String(outcome), /^[A-Z_]+$/);
  assert.ok(testPorts.clock.monotonicMs() - startMs < 5_000);
  heal();
  await (await store.lock('l', { lease })).release();
  assert.is(await store.count('l/'), 0);
});

scenario('removes the keys of a shared lease when an outage has ended', async (scene) => {
  const { store, lease, other, isolate } = scene;
  const held = await store.lock('l/held', { lease });
  await other.lock('l/awaited');
  const waiter = outcomeOf(store.lock('l/awaited', { lease, timeoutMs: 3_000 }));
  assert.ok(await pending(waiter));
  const heal = isolate();
  await waiter;
  await codeOf(held.release({ timeoutMs: 100 }));
  await sleep(1_000);
  assert.is(await other.count('l/'), 3);
  heal();
  await until(async () => (await other.count('l/')) === 1);
});

scenario('keeps a lock and names the release when its store is closed', async ({ store, other }) => {
  await (await store.lock('given back')).release();
  await store.lock('jobs/nightly', { ttlMs: 8_000 });
  const warnings = await warningsOf(() => store.close());
  assert.is(warnings.length, 1);
  assert.match(warnings[0]!, /held "jobs\/nightly", so others wait up to 8000 ms .* lock\.release\(\)/);
  assert.is(await other.count({ prefix: 'jobs/nightly/' }), 1);
});

test.run();
