/**
 * Tests the quorum contact invariant with hand-written cases, and with real nodes whose leader is partially
 * partitioned.
 */

import * as assert from 'uvu/assert';
import type { NodeId } from '../../src/raft/types.ts';
import { World } from '../../src/sim/world.ts';
import { test } from '../support/suite.ts';
import { Hazards } from './harness/faults/hazards.ts';
import { type ContactView, QuorumContact } from './harness/invariants/quorum_contact.ts';

const ELECTION_TICKS = 10;
/** Longer than two election timeouts plus the tolerance. */
const OVERDUE_TICKS = 2 * ELECTION_TICKS + 3;

function recordedContact(): { contact: QuorumContact; told: string[] } {
  const told: string[] = [];
  const contact = new QuorumContact(1, ELECTION_TICKS, (invariant, node, message) => {
    told.push(`${invariant} @${node}: ${message}`);
  });
  return { contact, told };
}

/** Advances by `ticks` ticks. In each, the node receives a message from every peer in `heard`. */
function advanceTicks(contact: QuorumContact, ticks: number, view: ContactView, ...heard: NodeId[]): void {
  for (let tick = 0; tick < ticks; tick++) {
    for (const id of heard) contact.heard(id);
    contact.ticked(view);
  }
}

const leaderView = (quorums: readonly (readonly NodeId[])[], term = 3): ContactView => ({
  role: 'leader',
  term,
  leader: 1,
  quorums: () => quorums,
});

test('the CheckQuorum invariant accepts a leader in contact with a majority', () => {
  const { contact, told } = recordedContact();
  advanceTicks(contact, 5 * OVERDUE_TICKS, leaderView([[1, 2, 3]]), 3);
  advanceTicks(contact, 5 * OVERDUE_TICKS, leaderView([[1, 2, 3, 4, 5]], 4), 2, 5);
  advanceTicks(contact, 5 * OVERDUE_TICKS, leaderView([[1]], 5));
  assert.equal(told, []);
});

test('the CheckQuorum invariant flags a leader without a majority after two election timeouts', () => {
  const { contact, told } = recordedContact();
  advanceTicks(contact, OVERDUE_TICKS, leaderView([[1, 2, 3, 4]]), 2);
  assert.equal(told, []);
  advanceTicks(contact, 1, leaderView([[1, 2, 3, 4]]), 2);
  assert.is(told.length, 1);
  assert.match(told[0] ?? '', /^contact with a quorum @1: node 1 leads in term 3, and has heard of 2 of 4/);
});

test('the CheckQuorum invariant requires both majorities during joint consensus', () => {
  const { contact, told } = recordedContact();
  advanceTicks(
    contact,
    OVERDUE_TICKS,
    leaderView([
      [1, 2, 3],
      [1, 4, 5],
    ]),
    2,
    5,
  );
  assert.equal(told, []);
  advanceTicks(
    contact,
    OVERDUE_TICKS + 1,
    leaderView([
      [1, 2, 3],
      [1, 4, 5],
    ]),
    2,
    3,
  );
  assert.match(told[0] ?? '', /heard of 1 of 3/);
});

test('the CheckQuorum invariant restarts its timer for a new term or a new voter', () => {
  const { contact, told } = recordedContact();
  advanceTicks(contact, OVERDUE_TICKS, leaderView([[1, 2, 3]], 3));
  advanceTicks(contact, OVERDUE_TICKS, leaderView([[1, 2, 3]], 4));
  advanceTicks(contact, OVERDUE_TICKS, leaderView([[1, 4, 5]], 4));
  assert.equal(told, []);
  advanceTicks(contact, 1, leaderView([[1, 4, 5]], 4));
  assert.is(told.length, 1);
});

test('the CheckQuorum invariant restarts its timer when a member removal breaks the majority', () => {
  const { contact, told } = recordedContact();
  // The leader is in contact only with node 3, which is then removed. Node 2 never responds.
  advanceTicks(contact, 3 * OVERDUE_TICKS, leaderView([[1, 2, 3]]), 3);
  advanceTicks(contact, OVERDUE_TICKS, leaderView([[1, 2]]));
  assert.equal(told, []);
  advanceTicks(contact, 1, leaderView([[1, 2]]));
  assert.is(told.length, 1);
});

test('a follower may report a leader for at most two election timeouts after the last contact', () => {
  const { contact, told } = recordedContact();
  const following: ContactView = { role: 'follower', term: 2, leader: 3, quorums: () => [[1, 2, 3]] };
  advanceTicks(contact, 5 * OVERDUE_TICKS, following, 3);
  advanceTicks(contact, OVERDUE_TICKS - 2, following, 2);
  advanceTicks(contact, 5 * OVERDUE_TICKS, { ...following, leader: 0 });
  assert.equal(told, []);
  advanceTicks(contact, OVERDUE_TICKS + 1, following, 2);
  assert.match(told[0] ?? '', /node 1 names node 3 as the leader of term 2/);
});

test('the CheckQuorum invariant counts each tick once, however often it polls', () => {
  const { contact } = recordedContact();
  const seen = [
    [0, 5],
    [0, 5],
    [4, 9],
    [0, 10],
    [0, 15],
    [0, 15],
    [0, 15 + 1e-9],
    [1, 16],
  ].map(([since, nowMs]) => contact.hasTicked(since!, nowMs!));
  assert.equal(seen, [true, false, false, true, true, false, false, false]);
});

for (const [nodes, down] of [
  [4, 0],
  [5, 1],
  [3, 0],
] as const) {
  test(`stays available when the leader reaches only one follower (${nodes} nodes${down > 0 ? ', one of them down' : ''})`, async () => {
    const world = new World({ seed: 11, nodes });
    const hazards = new Hazards(world);
    await world.run(async () => {
      await hazards.start({ version: 1, steps: [] });
      const leader = world.leader()!.id;
      const [friend, ...others] = [...world.nodes.keys()].filter((id) => id !== leader);
      const well = others.slice(down);
      for (const id of others.slice(0, down)) {
        hazards.keeper.hold(id);
        world.crash(id, 'none');
      }
      world.partition([leader], well);
      const endpoints = [friend!, ...well].map((id) => world.node(id).member.clientAddress);
      const { store } = world.client('client', { endpoints });
      await world.sleep(2_000);
      await store.put('key', 'value', { timeoutMs: 5_000 });
      assert.is(Buffer.from((await store.get('key'))!).toString(), 'value');
      // The leader stays if it forms a quorum with its one reachable peer. Otherwise it must step down.
      assert.is(world.leader()?.id === leader, nodes === 3);
      assert.equal(hazards.checks.violations, []);
    });
    world.close();
  });
}

test.run();
