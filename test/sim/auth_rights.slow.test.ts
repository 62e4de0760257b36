/**
 * Revokes and grants a permission while users write, read and watch, and while nodes crash or are
 * partitioned. No operation may succeed without the permission.
 *
 * The administrator revokes the permission, waits for the response and writes a marker key. Later it writes a
 * second marker and grants the permission again. A user's write or watch event with a revision between the
 * markers is a violation. So is a successful read that starts and ends in that interval. A store that skips
 * permission checks at apply time shows that the checker detects violations.
 */

import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import { StateMachine } from '../../src/kv/state_machine.ts';
import { type SimClient, World } from '../../src/sim.ts';
import { test } from '../support/suite.ts';

const ROUNDS = 6;
const USERS = ['ann1', 'ann2', 'ann3'];

interface Observations {
  /** Revision intervals in which the user had no permission. */
  readonly denied: [number, number][];
  readonly written: number[];
  readonly watched: number[];
  /** Number of reads that started and succeeded while the permission was revoked. */
  readsDenied: number;
  refusals: number;
}

/**
 * Retries a call that a fault interrupted. `done` is the error code which means that an earlier attempt
 * succeeded.
 */
async function retryUntilDone<T>(
  world: World,
  done: string | undefined,
  run: () => Promise<T>,
): Promise<T | undefined> {
  for (;;) {
    try {
      return await run();
    } catch (error) {
      if (!(error instanceof KvError)) throw error;
      if (error.code === done) return undefined;
      if (!error.retryable && !error.maybeApplied) throw error;
      await world.sleep(20);
    }
  }
}

async function setUp(world: World): Promise<void> {
  const { auth } = world.client('first').store;
  await retryUntilDone(world, 'USER_EXISTS', () => auth.addUser('root', 'r'));
  await retryUntilDone(world, undefined, () => auth.grantRole('root', 'root'));
  await retryUntilDone(world, 'USER_EXISTS', () => auth.addUser('ann', 'a'));
  await retryUntilDone(world, 'ROLE_EXISTS', () => auth.addRole('app'));
  await retryUntilDone(world, undefined, () => auth.grantRole('ann', 'app'));
  await retryUntilDone(world, undefined, () => auth.grant('app', 'readwrite', { prefix: 'a/' }));
  // Once authentication is enabled, a retry by this anonymous client fails with USER_EMPTY.
  await retryUntilDone(world, 'USER_EMPTY', () => auth.enable());
}

class Scenario {
  readonly seen: Observations = { denied: [], written: [], watched: [], readsDenied: 0, refusals: 0 };
  private running = true;
  /** Odd while the user's permission is revoked. */
  private epoch = 0;
  private readonly world: World;

  constructor(world: World) {
    this.world = world;
  }

  async run(): Promise<void> {
    const { world } = this;
    const root = world.client('root', { user: 'root', password: 'r' });
    const users = USERS.map((name) => world.client(name, { user: 'ann', password: 'a' }));
    const work = [
      ...users.map((client) => this.write(client)),
      this.read(users[0] as SimClient),
      this.watch(users[1] as SimClient),
      this.injectFaults(),
    ];
    for (let round = 0; round < ROUNDS; round++) await this.revokeAndGrant(root);
    this.running = false;
    world.heal();
    await Promise.all(work);
  }

  private async revokeAndGrant({ store }: SimClient): Promise<void> {
    const { world } = this;
    const random = world.random.fork(`round ${this.epoch}`);
    await world.sleep(random.between(50, 400));
    await retryUntilDone(world, 'PERMISSION_NOT_GRANTED', () => store.auth.revoke('app', { prefix: 'a/' }));
    this.epoch++;
    const from = await retryUntilDone(world, undefined, () => store.put('a/mark', 'taken'));
    await world.sleep(random.between(50, 400));
    const to = await retryUntilDone(world, undefined, () => store.put('a/mark', 'given'));
    this.epoch++;
    if (from !== undefined && to !== undefined) this.seen.denied.push([from.revision, to.revision]);
    await retryUntilDone(world, undefined, () => store.auth.grant('app', 'readwrite', { prefix: 'a/' }));
  }

  private async write({ name, store, process }: SimClient): Promise<void> {
    for (let i = 0; this.running; i++) {
      try {
        const { revision } = await store.put(`a/${name}`, `${i}`, { timeoutMs: 2_000 });
        this.seen.written.push(revision);
      } catch (error) {
        if (!(error instanceof KvError)) throw error;
        this.seen.refusals += error.code === 'PERMISSION_DENIED' ? 1 : 0;
        await process.sleep(5);
      }
    }
  }

  private async read({ store, process }: SimClient): Promise<void> {
    while (this.running) {
      const epoch = this.epoch;
      try {
        await store.get('a/mark', { timeoutMs: 2_000 });
        if (epoch % 2 === 1 && epoch === this.epoch) this.seen.readsDenied++;
      } catch (error) {
        if (!(error instanceof KvError)) throw error;
      }
      await process.sleep(3);
    }
  }

  private async watch({ store, process }: SimClient): Promise<void> {
    while (this.running) {
      const abort = new AbortController();
      const timer = this.world.ports.timers.every(100, () => {
        if (!this.running) abort.abort();
      });
      const epoch = this.epoch;
      try {
        for await (const { revision } of store.watch({
          prefix: 'a/',
          signal: abort.signal,
          timeoutMs: 2_000,
        })) {
          // A watch that starts after the next grant may legitimately receive events from the revoked
          // interval.
          if (epoch === this.epoch || epoch + 1 === this.epoch) this.seen.watched.push(revision);
        }
      } catch (error) {
        if (!(error instanceof KvError)) throw error;
      }
      timer.cancel();
      await process.sleep(10);
    }
  }

  /**
   * Restricts the users to one node and delays replication to it, so that the node still sees revoked
   * permissions.
   */
  private pinToLaggingNode(id: number): void {
    const { world } = this;
    for (const other of world.nodes.keys()) {
      if (other === id) continue;
      world.setLink(other, id, { delayMs: [20, 80] });
      for (const name of USERS) {
        world.setClientLink(name, other, 'both', { refused: true });
        world.resetClient(name, other);
      }
    }
  }

  private async injectFaults(): Promise<void> {
    const { world } = this;
    const random = world.random.fork('faults');
    while (this.running) {
      await world.sleep(random.between(100, 500));
      const id = random.int(1, 3);
      const kind = random.int(0, 2);
      if (kind === 0) {
        this.pinToLaggingNode(id);
        await world.sleep(random.between(400, 1_500));
        world.heal();
      } else if (kind === 1) {
        world.crash(id);
        await world.sleep(random.between(50, 300));
        await world.startNode(id);
      } else {
        world.partition(
          [id],
          [1, 2, 3].filter((other) => other !== id),
        );
        await world.sleep(random.between(100, 800));
        world.heal();
      }
    }
  }
}

async function scenario(seed: number): Promise<Observations> {
  const world = new World({ seed, nodes: 3 });
  try {
    return await world.run(async () => {
      await world.start();
      await setUp(world);
      const one = new Scenario(world);
      await one.run();
      return one.seen;
    });
  } finally {
    world.close();
  }
}

/** Returns the write or event revisions that fall in an interval without permission. */
function violations({ denied }: Observations, revisions: readonly number[]): number[] {
  return revisions.filter((revision) => denied.some(([from, to]) => revision > from && revision < to));
}

test('no simulated request succeeds without a permission valid at that time', async () => {
  let refusals = 0;
  for (let seed = 1; seed <= 3; seed++) {
    const seen = await scenario(seed);
    assert.is(seen.denied.length, ROUNDS);
    assert.ok(seen.written.length > 20 && seen.watched.length > 5, `seed ${seed}: the user worked`);
    assert.equal(violations(seen, seen.written), [], `seed ${seed}: writes`);
    assert.equal(violations(seen, seen.watched), [], `seed ${seed}: events`);
    assert.is(seen.readsDenied, 0, `seed ${seed}: reads`);
    refusals += seen.refusals;
  }
  assert.ok(refusals > 20, `${refusals} writes were refused`);
});

test('the simulator detects a store that skips permission checks at apply time', async () => {
  const { apply } = StateMachine.prototype;
  StateMachine.prototype.apply = function (context, command) {
    const { read, write } = this.auth.permissionsOf('');
    this.auth.permissionsOf = () => ({ root: true, read, write });
    try {
      return apply.call(this, context, command);
    } finally {
      Reflect.deleteProperty(this.auth, 'rightsOf');
    }
  };
  try {
    for (let seed = 1; seed <= 10; seed++) {
      const seen = await scenario(seed);
      if (violations(seen, seen.written).length > 0) return;
    }
  } finally {
    StateMachine.prototype.apply = apply;
  }
  assert.unreachable('nothing was found');
});

test.run();
