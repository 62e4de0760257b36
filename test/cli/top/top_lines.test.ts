/** Tests how `kvorum top` renders a cluster, for any window size and node status. */
import * as assert from 'uvu/assert';
import { plainTable, topLines, truncateTo, type Window, widthOf } from '../../../src/cli/top/top_lines.ts';
import { oneLine } from '../../../src/foundation/observability/text_lines.ts';
import { type ClusterSample, viewOf } from '../../../src/service/cluster_view.ts';
import { memberHealthMetrics } from '../../../src/service/member_metrics.ts';
import type { MemberInfo, NodeStatus } from '../../../src/wire/messages/messages.ts';
import { test } from '../../support/suite.ts';

const WIDE: Window = { columns: 200, rows: 40, hasColours: false };

function node(id: number, more: Partial<NodeStatus> = {}): NodeStatus {
  return {
    ...{ id, clusterId: '77', role: 'follower', pid: 100 + id, term: 3, leader: 1, commitIndex: 500 },
    ...{ appliedIndex: 500, revision: 480, compactRevision: 1, version: '0.2.0', uptimeMs: 60_000 },
    ...{ rssBytes: 100 * 2 ** 20, dataBytes: 3 * 2 ** 30, health: 'ok', alarms: [] },
    ...{ endpoints: [`10.0.0.${id}:7400`], metrics: {} },
    ...more,
  };
}

function member(id: number, more: Partial<MemberInfo> = {}): MemberInfo {
  const addresses = { peerAddress: `10.0.0.${id}:7401`, clientAddress: `10.0.0.${id}:7400` };
  return { id, ...addresses, role: 'voter', leader: id === 1, matchIndex: 500, ...more };
}

const loadMetrics = (reads: number, writes: number): Record<string, number> => ({
  'activity{kind="reads"}': reads,
  'activity{kind="writes"}': writes,
  'activity_ms{kind="reads",quantile="0.99"}': 0.25,
  'activity_ms{kind="writes",quantile="0.99"}': 42.4,
});

/** Node 3 is dead, node 4 a spare. */
const conditions = memberHealthMetrics([
  { id: 3, silentMs: 60_000, replacedInMs: 120_000 },
  { id: 4, isSpare: true },
]);
const members = [member(1), member(2), member(3, { matchIndex: 200 }), member(4, { role: 'learner' })];
const before: ClusterSample = {
  members,
  nodes: [
    node(1, { role: 'leader', metrics: loadMetrics(100, 1_000) }),
    node(2, { metrics: loadMetrics(50, 10) }),
    node(4, { role: 'learner' }),
  ],
};
const now: ClusterSample = {
  members,
  nodes: [
    node(1, {
      ...{ role: 'leader', uptimeMs: 62_000, metrics: { ...loadMetrics(124_100, 1_003), ...conditions } },
      alarms: [{ type: 'nospace', member: 2, byNode: true }],
    }),
    // Node 2 has restarted, which reset its counters.
    node(2, { uptimeMs: 1_000, pid: 9, appliedIndex: 480, health: 'NO_SPACE', metrics: loadMetrics(60, 20) }),
    node(4, { role: 'learner', version: '0.1.0' }),
  ],
};

test('kvorum top shows role, lag, rates, latency and size per member, including down members', () => {
  const rows = plainTable(viewOf(before, now, 0))
    .split('\n')
    .map((line) => line.trim().split(/ {2,}/));
  assert.equal(rows[0]!.slice(0, 6), ['node', 'role', 'health', 'lag', 'writes/s', 'reads/s']);
  assert.equal(rows[1], [
    ...['1', 'leader', 'ok', '0', '1.5', '62.0k', '-', '-', '-', '42 ms', '-', '0.25 ms'],
    ...['3.0 GiB', '100 MiB', '0.2.0', '10.0.0.1:7400'],
  ]);
  assert.equal(rows[2]!.slice(0, 6), ['2', 'voter', 'NO_SPACE', '20', '-', '-']);
  assert.equal(rows[3]!.slice(0, 5), ['3', 'voter', 'down', '300', '-']);
  assert.equal(rows[4]!.slice(0, 3), ['4', 'spare', 'ok']);
  const text = topLines(viewOf(before, now, 0), WIDE, '08:00:00').join('\n');
  assert.match(
    text,
    /^08:00:00 {2}node 1 leads in term 3, revision 480, cluster 77\n3 of 4 members answer, 1\.5 writes/,
  );
  assert.match(text, /\nalarm nospace of node 2: .*\nnode 3: dead since .*, replaced in 2 min$/);
});

test('kvorum top shows the last known members when no node responds', () => {
  const view = viewOf(undefined, { nodes: [], members }, 0);
  const lines = topLines(view, WIDE, '08:00:00', 'nobody answers');
  assert.match(lines[0]!, /no leader/);
  assert.match(lines[1]!, /^0 of 4 members answer, - writes/);
  assert.is(lines.filter((line) => line.includes(' down ')).length, 4);
  assert.is(lines.at(-1), 'nobody answers');
});

test('kvorum top renders in a terminal of any size', () => {
  const view = viewOf(before, now, 0);
  for (let columns = 1; columns < 200; columns += 3)
    for (const rows of [1, 2, 4, 6, 7, 30]) {
      const lines = topLines(view, { columns, rows, hasColours: false }, '08:00:00', 'a problem');
      assert.ok(lines.length <= rows, `${lines.length} lines in ${rows}`);
      for (const line of lines) assert.ok(widthOf(line) <= columns, `${line} in ${columns}`);
    }
  const narrow = topLines(view, { ...WIDE, columns: 50 }, '08:00:00').join('\n');
  assert.match(narrow, /node {2}role +health +lag +writes\/s +reads\/s\n/);
  assert.match(topLines(view, { ...WIDE, rows: 7 }, '').join('\n'), /and 3 more: enlarge the window/);
});

test('kvorum top colors the leader and problems, and emits no other escape sequences', () => {
  const evil = '\x1b]0;owned\x07\u202e日本語';
  const view = viewOf(
    undefined,
    {
      nodes: [node(1, { role: 'leader', version: evil }), node(2, { health: evil })],
      members: [member(1, { clientAddress: evil })],
    },
    0,
  );
  const coloured = topLines(view, { ...WIDE, hasColours: true }, '', evil);
  // biome-ignore lint/suspicious/noControlCharactersInRegex: they are what is looked for
  const rest = coloured.join('').replaceAll(/\x1b\[(?:[017]|31)?m/g, '');
  // biome-ignore lint/suspicious/noControlCharactersInRegex: they are what is looked for
  assert.not.match(rest, /[\0-\x1f\x7f-\x9f\u202e]/);
  assert.match(rest, /\\x1b\]0;owned\\x07\\u202e日本語/);
  assert.ok(coloured.some((line) => line.startsWith('\x1b[1m')));
  assert.is(topLines(view, WIDE, '', evil).join('').includes('\x1b'), false);
});

test('counts wide characters as two terminal columns and combining accents as none', () => {
  assert.is(widthOf('日本'), 4);
  assert.is(widthOf('e\u0301'), 1);
  assert.is(widthOf('🚀!'), 3);
  assert.is(truncateTo('日本語', 5), '日本');
  assert.is(oneLine('a\tb'), 'a\\x09b');
});

test.run();
