/**
 * Runs the scripts in scenarios/ against the node's policy. Node 1 is the one that decides.
 *
 *     case TITLE             starts anew: an idle follower among three voters
 *     voters N [learners N]  sets the cluster
 *     lead                   makes the node leader, with peers that are healthy and caught up
 *     set FACT=VALUE ...     changes facts (src/node/condition/facts.ts)
 *     peer ID NAME=VALUE ... changes a peer's facts, report or condition. `report=none` is silence
 *     measure NAME=VALUE ... takes a reading of the disk; the rest is as in the last one
 *     pass MS                lets time pass, in steps of 200 ms
 *     => NAME=VALUE ...      expects parts of the condition and the policy, `health`, `handOver` or `ranking`
 *
 * A number may end in `M` for MiB.
 */
import { throws } from 'node:assert';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { initialFacts, type PeerFacts, type SpaceReading } from '../../../src/node/condition/facts.ts';
import { handOver } from '../../../src/node/condition/policy.ts';
import { successors } from '../../../src/node/condition/successor.ts';
import { Health } from '../../../src/node/replication/health.ts';
import { HEALTHY, healthOf } from '../../../src/service/condition.ts';
import { test } from '../../support/suite.ts';

const MIB = 1024 * 1024;
const LAST_INDEX = 10_000;
const REPORT = {
  ...{ ageMs: 0, condition: HEALTHY, priority: 1, uptimeMs: 60_000, longestWaitMs: 0, mostDelayMs: 0 },
  ...{ appliedIndex: LAST_INDEX, commitIndex: LAST_INDEX, limitBytes: 100 * MIB, usableBytes: 100 * MIB },
};
const READING: SpaceReading = {
  ...{ atMs: 0, freeBytes: 100 * MIB, reserveBytes: 0, temporaryBytes: 0, neededBytes: 6 * MIB },
  ...{ isReserveSpent: false, hasFailedWrite: false, isFreeing: false, unflushedBytes: 0, appliedBytes: 0 },
};

function parse(text: string): unknown {
  if (text === 'none') return undefined;
  if (text === 'true' || text === 'false') return text === 'true';
  return /^[\d.]+M?$/.test(text) ? Number.parseFloat(text) * (text.endsWith('M') ? MIB : 1) : text;
}

const pairsOf = (words: string[]) =>
  Object.fromEntries(words.map((word) => word.split('=')).map(([name, text]) => [name!, parse(text!)]));

function changed<T extends object>(old: T, news: Record<string, unknown>): T {
  for (const name of Object.keys(news)) assert.ok(name in old, `unknown name ${name}`);
  return { ...old, ...news };
}

function cluster(voters: number, learners = 0) {
  const ids = Array.from({ length: voters + learners }, (_, at) => at + 1);
  const members = ids.map((id) => ({ id, peerAddress: '', clientAddress: '' }));
  const roles = { voters: ids.slice(0, voters), learners: ids.slice(voters), votersOutgoing: [] };
  const peer = {
    isActive: true,
    silentMs: 0,
    match: LAST_INDEX,
    state: 'replicate',
    report: REPORT,
  } as const;
  return {
    configuration: { ...roles, members, lastId: ids.length },
    peers: ids.slice(1).map((id): PeerFacts => ({ id, ...peer })),
    lastIndex: LAST_INDEX,
  };
}

function changedPeer(peer: PeerFacts, name: string, value: unknown): PeerFacts {
  if (name in peer) return { ...peer, [name]: value };
  const report = peer.report ?? REPORT;
  if (name in report) return { ...peer, report: { ...report, [name]: value } };
  return { ...peer, report: { ...report, condition: changed(report.condition, { [name]: value }) } };
}

function outcomeOf({ facts, assessment, condition, policy }: Health): Record<string, unknown> {
  return {
    ...{ ...condition, ...policy, isSuspect: assessment.isSuspect },
    health: healthOf(condition, facts.failureCode),
    handOver: handOver(facts, assessment)?.to,
    ranking: `${successors(facts).map(({ id }) => id)}`,
  };
}

function runLine(health: Health, line: string): void {
  const [command, ...words] = line.split(/ +/);
  const { facts } = health;
  if (command === 'voters') health.note(cluster(Number(words[0]), Number(words[2] ?? 0)));
  else if (command === 'lead') health.note({ isLeader: true });
  else if (command === 'set') health.note(changed(facts, pairsOf(words)));
  else if (command === 'measure')
    health.note({ space: changed({ ...(facts.space ?? READING), atMs: facts.nowMs }, pairsOf(words)) });
  else if (command === 'peer') {
    const change = (peer: PeerFacts) =>
      Object.entries(pairsOf(words.slice(1))).reduce(
        (one, [name, value]) => changedPeer(one, name, value),
        peer,
      );
    health.note({ peers: facts.peers.map((peer) => (peer.id === Number(words[0]) ? change(peer) : peer)) });
  } else if (command === 'pass')
    for (let ms = 200; ms <= Number(words[0]); ms += 200)
      health.note({ nowMs: facts.nowMs + ms, tenureMs: facts.isLeader ? facts.tenureMs + ms : 0 });
  else if (command === '=>') {
    const outcome = outcomeOf(health);
    assert.equal(outcome, changed(outcome, pairsOf(words)), line);
  } else throw new Error(`unknown command ${command}`);
  const outcome = outcomeOf(health);
  health.note({});
  assert.equal(outcomeOf(health), outcome, `assessing again changes nothing after: ${line}`);
}

function run(lines: readonly string[]): void {
  const health = new Health(initialFacts({ priority: 1, electionTimeoutMs: 1_000, ...cluster(3) }));
  health.note(cluster(3));
  for (const line of lines) runLine(health, line);
}

const folder = join(process.cwd(), 'test', 'node', 'condition', 'scenarios');
for (const name of readdirSync(folder))
  for (const text of readFileSync(join(folder, name), 'utf8')
    .split(/^case /m)
    .slice(1)) {
    const [title, ...lines] = text.split('\n').flatMap((line) => line.replace(/#.*/, '').trim() || []);
    test(`${name}: ${title}`, () => {
      assert.ok(lines.at(-1)?.startsWith('=>'), 'a case ends with an expectation');
      run(lines);
    });
  }

test('fails a scenario with a wrong expectation, an unknown name or an unknown command', () => {
  throws(() => run(['=> health=NO_SPACE']), /health=NO_SPACE/);
  throws(() => run(['=> helth=ok']), /unknown name helth/);
  throws(() => run(['fly']), /unknown command fly/);
});

test.run();
