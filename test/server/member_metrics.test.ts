/** Tests that the leader's metrics report unresponsive members by id. */
import * as assert from 'uvu/assert';
import { MetricsRegistry, prometheusText } from '../../src/foundation/observability/metrics/registry.ts';
import { addMemberMetrics } from '../../src/server/metrics/raft_metrics.ts';
import { memberHealthMetrics, priorityMetrics } from '../../src/service/member_metrics.ts';
import { FakeService } from '../api/fake_service.ts';
import { test } from '../support/suite.ts';
import { Scrape } from './scrape.ts';

function scrapeAs(role: 'leader' | 'follower'): Scrape {
  const conditions = memberHealthMetrics([
    { id: 2, silentMs: 90_000, replacedInMs: 0 },
    { id: 4, isSpare: true },
  ]);
  const metrics = { ...priorityMetrics(3), ...(role === 'leader' ? conditions : {}) };
  const status = { ...new FakeService().status(), role, metrics };
  const registry = new MetricsRegistry();
  addMemberMetrics(
    registry,
    () => status,
    () => [1, 2, 3, 4],
  );
  return new Scrape(prometheusText(registry.collect()));
}

test('only the leader exports per-member metrics, and only for silent or spare members', () => {
  const members = (scrape: Scrape): string[] =>
    [...scrape.values].flatMap(([name, value]) =>
      name.startsWith('kvorum_member_') ? [`${name} ${value}`] : [],
    );
  assert.equal(members(scrapeAs('leader')), [
    'kvorum_member_replaced_in_seconds{peer="2"} 0',
    'kvorum_member_silent_seconds{peer="2"} 90',
    'kvorum_member_spare{peer="4"} 1',
  ]);
  assert.equal(members(scrapeAs('follower')), []);
  assert.is(scrapeAs('follower').value('kvorum_leader_priority'), 3);
});

test.run();
