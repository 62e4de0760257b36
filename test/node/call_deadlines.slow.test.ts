/** Tests that a call ends at its own deadline, and says so if the cluster lacks a leader or a majority. */

import * as assert from 'uvu/assert';
import type { KvError } from '../../src/foundation/errors.ts';
import { scenario } from '../client/memory_servers.ts';
import { test } from '../support/suite.ts';
import { testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';
import { withLab } from './cluster_lab.ts';

useVirtualTime({ turnMs: 1 });

const GET = { key: Uint8Array.of(1, 1), level: 'linearizable', minRevision: 0, revision: 0 } as const;

/** Returns a call's error code, and its duration in whole seconds. */
async function timed(call: () => unknown): Promise<string> {
  const startMs = testPorts.clock.monotonicMs();
  const ended = Promise.resolve(call()).then(
    () => 'ok',
    (error: KvError) => error.code,
  );
  const outcome = await Promise.race([ended, sleep(20_000).then(() => 'no answer')]);
  return `${outcome} after ${Math.round((testPorts.clock.monotonicMs() - startMs) / 1_000)} s`;
}

const failureOf = (call: Promise<unknown>): Promise<KvError> =>
  call.then(
    () => assert.unreachable('the call succeeded') as never,
    (error: KvError) => error,
  );

scenario('gives each read its own time, whatever round it joins', 3, async (servers) => {
  servers.network.partition(['3']);
  const service = servers.service(3);
  await until(() => service.summary().leader === 0);
  const first = timed(() => service.get(GET));
  await sleep(3_000);
  const outcomes = await Promise.all([
    first,
    timed(() => service.get(GET)),
    timed(() => service.get(GET, { timeoutMs: 4_000 })),
    timed(() => service.get(GET, { timeoutMs: 9_000 })),
    timed(() => service.leases.list({ timeoutMs: 1_000 })),
    timed(() => service.leases.timeToLive(1n, false, { timeoutMs: 7_000 })),
    timed(() => service.auth.users({ timeoutMs: 1_000 })),
  ]);
  assert.equal(
    outcomes,
    [5, 5, 4, 9, 1, 7, 1].map((seconds) => `NO_LEADER after ${seconds} s`),
  );
});

test('ends a read at its deadline while the node waits for a repair', () =>
  withLab(3, async (lab) => {
    const { node } = lab.follower(await lab.leader());
    const repair = new Promise<void>(() => undefined);
    node.parts.replication.listener.pendingRepair = () => repair;
    const page = {
      start: GET.key,
      end: Uint8Array.of(2),
      reverse: false,
      keysOnly: true,
      limit: 1,
      maxBytes: 1,
    };
    const outcomes = await Promise.all([
      timed(() => node.service.get({ ...GET, level: 'eventual' }, { timeoutMs: 1_000 })),
      timed(() => node.service.scan({ ...GET, ...page }, { timeoutMs: 2_000 })),
      timed(() => node.service.leases.list()),
    ]);
    assert.equal(outcomes, ['TIMEOUT after 1 s', 'TIMEOUT after 2 s', 'TIMEOUT after 5 s']);
  }));

scenario('names the lost majority in the timeouts of clients and members', 3, async (servers) => {
  const stores = [await servers.connect(1, 2, 3), servers.server(1).store, servers.server(2).store];
  const leases = await Promise.all(stores.map((store) => store.leases.grant({ ttlMs: 60_000 })));
  const withoutSession = [await servers.connect(1, 2, 3), servers.server(3).store];
  for (const id of [1, 2, 3]) servers.delaysMs.set(id, 100_000);
  const errors = await Promise.all(
    [300, 3_000].flatMap((timeoutMs) => [
      ...stores.flatMap((store, i) => [
        failureOf(store.put(`key${timeoutMs}`, 'x', { timeoutMs })),
        failureOf(store.get('other', { timeoutMs })),
        failureOf(store.leases.timeToLive(leases[i]!, { timeoutMs })),
      ]),
      ...withoutSession.map((store) => failureOf(store.put(`key${timeoutMs}`, 'x', { timeoutMs }))),
    ]),
  );
  assert.equal(
    errors.filter(({ code, message }) => code !== 'TIMEOUT' || !/leader|majority/.test(message)).map(String),
    [],
  );
  assert.equal([errors[0]!.maybeApplied, errors[1]!.maybeApplied], [true, false]);
});

test.run();
