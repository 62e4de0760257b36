/** Tests that every load works through every API that offers it, so that none is drawn in vain. */
// needs: nats-server
import * as assert from 'uvu/assert';
import { CALLS, COMMAND_CALLS } from '../../../../src/service/calls.ts';
import { test } from '../../../support/suite.ts';
import { CALL_LOADS, RECIPES } from './call_loads.ts';
import { COMMAND_LOADS } from './command_loads.ts';
import { apisOf } from './draw.ts';
import { clusterOptions, IS_VERBOSE, LimitedCluster } from './limited_cluster.ts';
import { runRound } from './round.ts';

test('has loads, or a reason against them, for every call and command', () => {
  assert.equal(['write', ...Object.keys(CALL_LOADS)].sort(), Object.keys(CALLS).sort());
  assert.equal(Object.keys(COMMAND_LOADS).sort(), Object.keys(COMMAND_CALLS).sort());
  for (const [name, row] of Object.entries({ ...COMMAND_LOADS, ...CALL_LOADS }))
    assert.ok(typeof row === 'string' || Object.keys(row).length > 0, name);
  for (const name of RECIPES.keys()) assert.ok(apisOf(name).length > 0, name);
});

test('serves every load through every API when it has one caller', async () => {
  const options = clusterOptions(1);
  if (options === undefined) return;
  const cluster = new LimitedCluster(options);
  const problems: string[] = [];
  try {
    await cluster.start();
    for (const [name, { needsLogin = false }] of RECIPES) {
      const size = { bytes: 10, connections: 1, callers: 1, stalls: false };
      const loads = apisOf(name).map((api) => ({ name, api, ...size }));
      const outcome = await runRound(cluster, { loads, isSecured: needsLogin }, 0);
      problems.push(...outcome.problems);
      if (IS_VERBOSE) console.error(name, outcome);
    }
  } finally {
    await cluster.stop();
  }
  assert.equal(problems, []);
});

test.run();
