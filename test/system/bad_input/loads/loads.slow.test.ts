/**
 * Tests that no load ends a node with 512 MiB and 1,024 files. `npm run harness -- loads` draws more of them.
 */
// needs: nats-server
// last: it keeps two cores busy
import * as assert from 'uvu/assert';
import { firstSeed, scaledBudget } from '../../../support/budget.ts';
import { test } from '../../../support/suite.ts';
import { clusterOptions } from './limited_cluster.ts';
import type { Load } from './load.ts';
import { type Draw, runRounds } from './rounds.ts';

const SECONDS = 1;

/** Each of these has ended a node, taken it beyond its limit, or got no answer. */
const FOUND: readonly Partial<Load>[] = [
  { name: 'watch:events', api: 'rest', bytes: 1e6, connections: 1_200, callers: 1 },
  { name: 'write:write:touch', api: 'binary', bytes: 8e6, connections: 64, callers: 1 },
  { name: 'snapshot', api: 'grpc', bytes: 8e6, connections: 300, callers: 16 },
  { name: 'rangePage:whole', api: 'gateway', bytes: 8e6, connections: 32, callers: 1 },
  { name: 'range:sorted', api: 'grpc', bytes: 6e4, connections: 32, callers: 250 },
  { name: 'get', api: 'grpc', bytes: 6e4, connections: 32, callers: 250 },
  { name: 'scan:pages', api: 'restHttp2', bytes: 6e4, connections: 8, callers: 1_000, stalls: true },
  { name: 'scan:pages', api: 'restHttp2', bytes: 1e6, connections: 600, callers: 1, stalls: true },
  { name: 'write:txn:puts', api: 'natsJson', bytes: 8e6, connections: 16, callers: 1 },
  { name: 'scan:search', api: 'restHttp2', bytes: 1e5, connections: 32, callers: 250 },
  { name: 'leases.list', api: 'restHttp2', bytes: 1e6, connections: 2_000, callers: 4 },
];

async function check(members: number, draws: readonly Draw[]): Promise<void> {
  const options = clusterOptions(members);
  if (options === undefined) return;
  const failures = await runRounds(options, draws);
  assert.is(failures.length, 0, failures.join('\n'));
}

const drawn = (from: number, count: number): Draw[] =>
  Array.from({ length: scaledBudget(count) }, (_, at) => ({
    seed: firstSeed() + from + at,
    seconds: SECONDS,
  }));

test('keeps a node within its limits under the loads that once exceeded them', () =>
  check(
    1,
    FOUND.map((load) => ({ seed: 2, given: { stalls: false, ...load }, seconds: SECONDS })),
  ));

test('keeps a node within its limits under drawn loads', () => check(1, drawn(0, 12)));

test('keeps three nodes within their limits under drawn loads', () => check(3, drawn(19, 9)));

test.run();
