/**
 * Runs a short cluster simulation with mixed operations and faults, to compute its trace hash.
 *
 *     node build/test/sim/life.js SEED ...     prints the hash for each seed
 */
import { fileURLToPath } from 'node:url';
import { KvError } from '../../src/foundation/errors.ts';
import type { TraceEvent } from '../../src/sim/core/trace.ts';
import { World } from '../../src/sim/world.ts';

/** Awaits a call and ignores a `KvError`, which is expected during crashes and partitions. */
async function ignoreKvError(call: Promise<unknown>): Promise<void> {
  try {
    await call;
  } catch (error) {
    if (!(error instanceof KvError)) throw error;
  }
}

async function runMixedScenario(world: World): Promise<void> {
  await world.start();
  const clients = ['client-1', 'client-2', 'client-3'].map((name) =>
    world.client(name, { timeoutMs: 2_000 }),
  );
  const random = world.random.fork('life');
  const work = clients.map(async ({ store }) => {
    for (let i = 0; i < 60; i++) {
      const key = `key-${random.int(0, 20)}`;
      const kind = random.int(0, 4);
      if (kind === 0) await ignoreKvError(store.get(key));
      else if (kind === 1) await ignoreKvError(store.delete(key));
      else await ignoreKvError(store.put(key, `${i}-${'x'.repeat(random.int(0, 2_000))}`));
    }
  });
  await world.sleep(20);
  const follower = world.running().find((node) => node !== world.leader())!;
  world.setLink(follower.id, world.leader()!.id, { duplicateRate: 0.2, reorderRate: 0.2, dropRate: 0.1 });
  await world.sleep(100);
  world.crash(follower.id, 'random');
  await world.sleep(300);
  world.setClock(1, { offsetMs: 5_000, rate: 1.01 });
  await ignoreKvError(world.startNode(follower.id));
  const { id } = await world.untilLeader();
  world.partition(
    [id],
    [1, 2, 3].filter((other) => other !== id),
  );
  await world.sleep(1_500);
  world.heal();
  world.pause(follower.id);
  await world.sleep(700);
  world.resume(follower.id);
  await Promise.all(work);
  await ignoreKvError(world.addMember());
  await world.sleep(500);
  world.crash(1, 'torn1');
  await world.sleep(100);
  await ignoreKvError(world.startNode(1));
  await world.sleep(1_000);
  for (const client of clients) await client.close();
}

export async function scenarioHash(
  seed: number,
  options: { readonly record?: boolean } = {},
): Promise<string> {
  const world = new World({ seed, ...options });
  await world.run(() => runMixedScenario(world), { deadlineMs: 120_000 });
  world.close();
  return world.trace.hash;
}

/** Returns all trace events of a run. */
export async function scenarioEvents(seed: number): Promise<readonly TraceEvent[]> {
  const world = new World({ seed, record: true });
  await world.run(() => runMixedScenario(world), { deadlineMs: 120_000 });
  world.close();
  return world.trace.events;
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  for (const seed of process.argv.slice(2)) console.log(await scenarioHash(Number(seed)));
}
