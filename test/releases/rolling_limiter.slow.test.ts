/** Tests that a rate limit stays exact through a rolling upgrade, and leaves a downgrade possible. */
// waits: for nodes that start and stop
import * as assert from 'uvu/assert';
import { connect, open, type Store } from '../../src/index.ts';
import { CALLS_BETWEEN_QUESTIONS } from '../../src/layers/bounded_increments.ts';
import { rateLimit } from '../../src/layers/limiter.ts';
import { askForLevel, sendsIncrement } from '../layers/limiter_forms.ts';
import { killAll, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { previousLibrary, unpackProgram } from './kept_program.ts';
import { RollingCluster } from './rolling_cluster.ts';

const RULE = { limit: 1_000, windowMs: 600_000 };

test('keeps one count for clients of both forms while the cluster is upgraded and restarted', async () => {
  const cluster = await RollingCluster.start(3, unpackProgram().main);
  const { endpoints } = cluster;
  const store = await connect({ endpoints });
  let used = 0;
  /** A new client begins with transactions, which are also the calls of the previous release. */
  const check = async (step: string, isRaised: boolean): Promise<void> => {
    await askForLevel(store, CALLS_BETWEEN_QUESTIONS);
    assert.is(await sendsIncrement(store), isRaised, step);
    await using fresh = await connect({ endpoints });
    const calls = Array.from({ length: 40 }, (_, n) => rateLimit(n % 2 ? store : fresh, 'ann', RULE));
    const counts = (await Promise.all(calls)).map(({ count }) => count).sort((a, b) => a - b);
    assert.equal(
      counts,
      calls.map(() => ++used),
      step,
    );
    await cluster.state();
  };
  await check('old members only', false);
  const [first, ...others] = cluster.members;
  await cluster.restartWith(first!, undefined);
  await cluster.admin.moveLeader(first!.id);
  await check('a new leader', false);
  for (const member of others) await cluster.restartWith(member, undefined);
  await check('new members only', false);
  await cluster.admin.finishUpgrade();
  await check('the new level', true);
  await cluster.restartWith(await cluster.leader(), undefined);
  await check('after a restart', true);
  await store.close();
  await cluster.close();
});

test('leaves an embedded store readable for the previous release', async () => {
  const path = temporaryDirectory();
  {
    await using store: Store = await open({ path });
    await askForLevel(store);
    assert.not(await sendsIncrement(store));
    await rateLimit(store, 'ann', RULE);
  }
  await using store = await (await previousLibrary()).open({ path });
  assert.is(await store.count(['limiter']), 1);
});

test.after(() => killAll());

test.run();
