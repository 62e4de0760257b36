/**
 * Tests that a node resuming from a process pause serves no reads staler than their consistency level allows.
 */

import * as assert from 'uvu/assert';
import type { KvError } from '../../src/foundation/errors.ts';
import { text } from '../support/bytes.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';
import { ClusterLab } from './cluster_lab.ts';

useVirtualTime();

const SLEEP_MS = 500;

/** Reads the key `x`. Returns undefined if the read fails with a retryable error. */
async function read(
  store: { get(key: string, options: object): Promise<Uint8Array | undefined> },
  level: string,
): Promise<string | undefined> {
  return store.get('x', { level, timeoutMs: 2_000 }).then(text, (error: KvError) => {
    assert.ok(error.retryable, error.message);
    return undefined;
  });
}

for (const who of ['leader', 'follower'] as const) {
  for (const first of ['timers', 'frames'] as const) {
    test(`serves no stale read from a ${who} paused past an election, when its ${first} run first`, async () => {
      await using lab = await ClusterLab.start(3);
      const leader = await lab.leader();
      await leader.store.put('x', 'old');
      const sleeper = who === 'leader' ? leader : lab.follower(leader);
      await until(
        async () => text(await sleeper.store.get('x', { level: 'eventual' })) === 'old',
        'x to arrive',
      );
      const awake = [...lab.nodes.values()].find(({ id }) => id !== sleeper.id && id !== leader.id)!;
      lab.sleep(sleeper.id);
      await sleep(SLEEP_MS);
      await until(
        () =>
          awake.store.put('x', 'new', { timeoutMs: 300 }).then(
            () => true,
            () => false,
          ),
        'the others to go on',
      );
      // Read just before and after the node resumes, in the same event loop turn, then repeatedly while it
      // catches up.
      const answers = ['linearizable', 'sequential'].map((level) => read(sleeper.store, level));
      lab.wake(sleeper.id, first);
      for (let i = 0; i < 40; i++) {
        for (const level of ['linearizable', 'sequential']) answers.push(read(sleeper.store, level));
        await sleep(i < 20 ? 0 : 5);
      }
      for (const answer of await Promise.all(answers))
        assert.ok(answer === undefined || answer === 'new', `a stale answer: ${answer}`);
      await until(
        async () => (await read(sleeper.store, 'sequential')) === 'new',
        'sequential reads to go on',
      );
      await until(async () => (await read(sleeper.store, 'linearizable')) === 'new', 'reads to go on');
    });
  }
}

test('serves no stale sequential read when a paused follower resumes in a partition', async () => {
  await using lab = await ClusterLab.start(3);
  const leader = await lab.leader();
  await leader.store.put('x', 'old');
  const sleeper = lab.follower(leader);
  const others = [...lab.nodes.keys()].filter((id) => id !== sleeper.id);
  lab.sleep(sleeper.id);
  await sleep(SLEEP_MS);
  await leader.store.put('x', 'new');
  for (const other of others) lab.network.setLink(other, sleeper.id, { blocked: true });
  sleeper.ports.wake();
  for (let i = 0; i < 30; i++) {
    const started = read(sleeper.store, 'sequential');
    assert.not.equal(await Promise.race([started, sleep(5).then(() => 'no answer yet')]), 'old');
    await sleep(2);
  }
  lab.network.heal();
  await until(async () => (await read(sleeper.store, 'sequential')) === 'new', 'reads to go on');
});

test.run();
