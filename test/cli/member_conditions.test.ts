/** Tests the status text for dead members and spares. */
import * as assert from 'uvu/assert';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { conditionText, conditionTexts } from '../../src/service/member_conditions.ts';
import {
  DEFAULT_PRIORITY,
  memberHealthMetrics,
  memberHealthOf,
  priorityOf,
} from '../../src/service/member_metrics.ts';
import type { MemberInfo, NodeStatus } from '../../src/wire/messages/messages.ts';
import { test } from '../support/suite.ts';

const NOW_MS = Date.UTC(2026, 11, 24, 8, 30);

test('shows since when a member is dead and when it will be replaced', () => {
  const text = (condition: object, hasSpare = true): string =>
    conditionText({ id: 3, ...condition }, hasSpare, NOW_MS);
  const since = 'dead since 2026-12-24T08:00:00Z';
  const silentMs = 1_800_000;
  assert.is(text({}), '');
  assert.is(text({ isSpare: true }), 'spare');
  assert.is(text({ silentMs }), since);
  assert.is(text({ silentMs, replacedInMs: 180_000 }), `${since}, replaced in 3 min`);
  assert.is(text({ silentMs, replacedInMs: 0 }), `${since}, due to be replaced`);
  assert.is(text({ silentMs, replacedInMs: 0 }, false), `${since}, not replaced: there is no spare`);
});

test('takes member health from the leader with the highest term', () => {
  const node = (role: string, term: number, silentMs: number) =>
    ({ role, term, metrics: memberHealthMetrics([{ id: 3, silentMs }]) }) as unknown as NodeStatus;
  const nodes = [node('leader', 4, 9_000), node('leader', 5, 7_000), node('follower', 6, 1_000)];
  assert.is(memberHealthOf(nodes, 3).silentMs, 7_000);
  assert.is(memberHealthOf(nodes, 2).silentMs, undefined);
  assert.equal([...conditionTexts([{ id: 2 }, { id: 3 }] as MemberInfo[], nodes, NOW_MS).keys()], [3]);
  assert.equal([...conditionTexts([{ id: 3 }] as MemberInfo[], [], NOW_MS).keys()], []);
});

test('disables automatic member replacement by default, and rejects a delay under 10 s', () => {
  const { membership } = parseConfig({});
  assert.is(membership.replaceAfterMs, 0);
  assert.is(membership.priority, DEFAULT_PRIORITY);
  assert.is(priorityOf({ metrics: {} }), DEFAULT_PRIORITY);
  assert.throws(
    () => parseConfig({ membership: { replaceAfterMs: 10 } }),
    /membership\.replaceAfterMs.* 10s or more/,
  );
  assert.throws(
    () => parseConfig({ membership: { replaceAfter: 600_000 } }),
    /did you mean replaceAfterMs\?/,
  );
});

test.run();
