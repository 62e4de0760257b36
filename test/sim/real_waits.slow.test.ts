/** Tests the warning for simulated code that waits for something real. */
import { scrypt } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { setTimeout as realSleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import * as assert from 'uvu/assert';
import type { Store } from '../../src/client/types/store_types.ts';
import { World } from '../../src/sim/world.ts';
import { test } from '../support/suite.ts';

async function warningsOf(body: (store: Store, world: World) => Promise<unknown>): Promise<string[]> {
  const warnings: string[] = [];
  const listener = ({ code, message }: NodeJS.ErrnoException): void => {
    if (code === 'KVORUM_SIM_REAL_WAIT') warnings.push(message);
  };
  const world = new World({ seed: 1 });
  process.on('warning', listener);
  try {
    await world.run(() => world.start());
    const { store } = world.client('a');
    await world.run(async () => {
      await world.sleep(2_000);
      await body(store, world);
    });
  } finally {
    process.off('warning', listener);
    world.close();
  }
  return warnings;
}

const REAL_WAITS = {
  scrypt: () => promisify(scrypt)('password', 'salt', 8),
  'a file': () => readFile(new URL(import.meta.url)),
  'a real timer': () => realSleep(1),
};

for (const [name, wait] of Object.entries(REAL_WAITS)) {
  test(`warns once, and finishes the run, when code waits for ${name} between calls`, async () => {
    const warnings = await warningsOf(async (store) => {
      for (const key of ['a', 'b']) {
        await wait();
        await store.put(key, 'value');
      }
    });
    assert.is(warnings.length, 1);
    assert.match(warnings[0]!, 'startTestCluster');
  });

  test(`warns when a run ends with a wait for ${name}`, async () => {
    assert.is((await warningsOf(wait)).length, 1);
  });
}

test('does not warn of long virtual waits beside a real timer and another world', async () => {
  const wait = async (_store: Store, world: World): Promise<void> => {
    const unrelated = setInterval(() => world.nowMs, 1);
    await world.sleep(60_000).finally(() => clearInterval(unrelated));
  };
  assert.equal(await Promise.all([warningsOf(wait), warningsOf(wait)]), [[], []]);
});

test('does not warn of chains of ticks, as streams make them', async () => {
  const warnings = await warningsOf(async (_store, world) => {
    for (let round = 0; round < 10; round++) {
      for (let i = 0; i < 100; i++) await new Promise((resolve) => process.nextTick(resolve));
      await world.sleep(1);
    }
  });
  assert.equal(warnings, []);
});

test.run();
