/** Tests `queueActivity` and `clocks` on followers, without a leader and with rights, and `work`'s deaths. */
import * as assert from 'uvu/assert';
import { encodeTuple } from '../../src/client/requests/tuples.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { QueueKeys } from '../../src/layer_rules/queue/job_keys.ts';
import type { JobChange } from '../../src/layer_rules/queue/job_moves.ts';
import { DEFAULT_RULES } from '../../src/layer_rules/queue/job_notes.ts';
import { singleCall } from '../../src/layer_rules/queue/work_codec.ts';
import { prefixOfQueue } from '../../src/layers/queue/reports/queue_names.ts';
import { queue } from '../../src/layers/queue.ts';
import { rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';
import { type LabNode, withLab } from './cluster_lab.ts';

useVirtualTime();

const HOUR_MS = 3_600_000;
const rangeOf = (name: string) => new QueueKeys(prefixOfQueue(name)).all;
const activityAt = ({ node }: LabNode) => node.service.queueActivity(rangeOf('q'));

async function failOnce({ store }: LabNode, name: string): Promise<void> {
  const jobs = queue(store, name);
  await jobs.enqueue(1, { id: 'j' });
  await (await jobs.claim())!.fail('x'.repeat(1_000));
}

test("a follower returns the leader's activity, and nothing when the leader is gone", () =>
  withLab(3, async (lab) => {
    const leader = await lab.leader();
    const follower = lab.follower(leader);
    for (const name of ['p', 'q', 'q2']) await failOnce(leader, name);
    const [report, ...others] = (await activityAt(follower))!;
    assert.equal([report!.lastMinute, report!.newestFailure?.id, others], [{ done: 0, failed: 1 }, 'j', []]);
    assert.ok(report!.newestFailure!.error.length <= 300);

    for (const { id } of [...lab.nodes.values()]) if (id !== follower.id) lab.crash(id);
    assert.is(await activityAt(follower), undefined);
    await until(() => follower.node.service.status().leader === 0);
    assert.is(await activityAt(follower), undefined);
  }));

test("a follower with a wrong clock sets a pattern by the leader's, and by its own once that is gone", () =>
  withLab(3, async (lab) => {
    const leader = await lab.leader();
    const follower = lab.follower(leader);
    follower.ports.wallOffsetMs = 5 * HOUR_MS;
    const jobs = queue(follower.store, 'q');
    await jobs.schedule('s', 1, { cron: '* * * * *' });
    const waitMs = (await jobs.schedules())[0]!.nextRunMs! - leader.ports.clock.wallMs();
    assert.ok(Math.abs(waitMs) <= 60_000, `the first run is in ${waitMs} ms`);

    for (const { id } of [...lab.nodes.values()]) if (id !== follower.id) lab.crash(id);
    const { storeMs, wallMs } = await follower.node.service.clocks();
    assert.is(Math.round((wallMs - storeMs) / HOUR_MS), 5);
  }));

test('a follower counts the workers that wait on any node', () =>
  withLab(3, async (lab) => {
    const leader = await lab.leader();
    const follower = lab.follower(leader);
    const claims = [leader, follower].map(({ store }) => queue(store, 'q').claim({ waitMs: 5_000 }));
    await until(async () => (await activityAt(follower))?.[0]?.waitingWorkers === 2);
    await Promise.all(claims);
    assert.equal(await activityAt(follower), []);
  }));

test('a leader reports no error of its earlier term', () =>
  withLab(3, async (lab) => {
    const first = await lab.leader();
    await failOnce(first, 'q');
    assert.is((await activityAt(first))?.length, 1);
    const second = lab.follower(first);
    await first.node.service.moveLeader(second.id);
    await second.node.service.moveLeader(first.id);
    assert.equal(await activityAt(await lab.leader()), []);
  }));

test('reports the activity only to a user who may read the whole queue', () =>
  withLab(3, async (lab) => {
    const leader = await lab.leader();
    await failOnce(leader, 'q');
    const { auth } = leader.store;
    for (const name of ['root', 'ann']) await auth.addUser(name, 'pw');
    await auth.addRole('ann');
    await auth.grant('ann', 'read', { prefix: encodeTuple(['queue', 'q']) });
    await auth.grant('ann', 'write', { prefix: encodeTuple(['queue', 'p']) });
    await auth.grant('ann', 'read', { prefix: encodeTuple(['queue', 'p', 'ready']) });
    for (const name of ['root', 'ann']) await auth.grantRole(name, name);
    await auth.enable();
    const { service } = lab.follower(leader).node;
    const { identity } = await service.auth.authenticate('ann', 'pw');
    assert.is((await service.queueActivity(rangeOf('q'), { identity }))?.length, 1);
    await rejects(service.queueActivity(rangeOf('p'), { identity }), 'PERMISSION_DENIED');
  }));

test('tells the audit log of any node which failures were the last attempts', () =>
  withLab(3, async (lab) => {
    const leader = await lab.leader();
    for (const { node, store } of [leader, lab.follower(leader)]) {
      const jobs = queue(store, 'q');
      for (const maxAttempts of [2, 1]) await jobs.enqueue(1, { maxAttempts });
      const work = (limit: number, changes: JobChange[]) =>
        node.service.work({
          ...singleCall(realPorts().random),
          ...{ isRetry: false, stops: false, prefix: prefixOfQueue('q'), waitMs: 0, limit, changes },
          rules: { ...DEFAULT_RULES, backoffMs: 3_600_000 },
        });
      const action = { type: 'fail', failure: { error: 'no' }, isFinal: false } as const;
      const changes = (await work(2, [])).jobs.map(({ id, fence }) => ({ id, fence, action }));
      assert.equal((await work(0, changes)).dead, [1]);
    }
  }));

test.run();
