/**
 * Tests admin calls by users who are each granted one admin action, both on the leader and on a follower that
 * forwards them.
 */
import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import type { Command } from '../../src/kv/model/command.ts';
import { type AdministrationCall, CALLS } from '../../src/service/calls.ts';
import { INTERNAL_IDENTITY } from '../../src/service/identity.ts';
import type { CallOptions, Service } from '../../src/service/service.ts';
import { ACTIONS, type AdminAction, actionGrant, actionKey } from '../../src/wire/commands/actions.ts';
import { encodeCommand } from '../../src/wire/commands/command_codec.ts';
import type { AuthRequest } from '../../src/wire/messages/messages.ts';
import { key, put, write } from '../kv/commands.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { ClusterLab } from './cluster_lab.ts';

useVirtualTime();

const AS_ROOT: CallOptions = { identity: INTERNAL_IDENTITY };
const ALARM = { type: 'corrupt', member: 9, byNode: false } as const;
const LIMITS = { maxBytes: 0, maxKeys: 100, maxRequestsPerSecond: 0 };
const UNKNOWN_MEMBER_ID = 99;

/** Each call either changes little or fails for a reason other than a missing permission. */
const SAMPLES: Record<AdministrationCall, (service: Service, options: CallOptions) => Promise<unknown>> = {
  'auth.change': ({ auth }, options) => auth.change({ type: 'roleAdd', role: 'plain' }, options),
  'auth.user': ({ auth }, options) => auth.user('root', options),
  'auth.role': ({ auth }, options) => auth.role('plain', options),
  'auth.users': ({ auth }, options) => auth.users(options),
  'auth.roles': ({ auth }, options) => auth.roles(options),
  memberAdd: (service, options) =>
    service.memberAdd({ peerAddress: 'memory:1', clientAddress: 'client:1' }, options),
  memberPromote: (service, options) => service.memberPromote(UNKNOWN_MEMBER_ID, options),
  memberUpdate: (service, options) => service.memberUpdate(1, 'memory:1', options),
  memberRemove: (service, options) => service.memberRemove(UNKNOWN_MEMBER_ID, options),
  moveLeader: (service, options) => service.moveLeader(UNKNOWN_MEMBER_ID, options),
  discardCopy: (service, options) => service.discardCopy(UNKNOWN_MEMBER_ID, options),
  snapshot: (service, options) => service.snapshot(options),
  archiveLog: (service, options) =>
    service.archiveLog({ from: 1, archived: 0, maxBytes: 1, waitMs: 0, reader: 'test' }, options),
  compact: (service, options) => service.compact({ revision: 0, physical: false }, options),
  reclaim: (service, options) => service.reclaim('compacted', options),
  reclaimMember: (service, options) =>
    service.reclaimMember({ member: 1, scope: 'space', run: 1, index: 0 }, options),
  'quotas.set': ({ quotas }, options) => quotas.set(key('q'), LIMITS, options),
  'quotas.list': ({ quotas }, options) => quotas.list(options),
  'quotas.remove': ({ quotas }, options) => quotas.remove(key('q'), options),
  'upgrade.finish': ({ upgrade }, options) => upgrade.finish(options),
  changeAlarm: (service, options) => service.changeAlarm('clear', ALARM, options),
  hash: (service, options) => service.hash({ revision: 0, compactRevision: 0 }, options),
  clusterHash: (service, options) => service.clusterHash(options),
};

/** Admin actions that clients can also send as raw commands. */
const COMMANDS: readonly (readonly [AdminAction, Command])[] = [
  ['compaction', { type: 'compact', revision: 0 }],
  ['alarms', { type: 'alarm', action: 'clear', alarm: ALARM }],
  ['quotas', { type: 'quota', prefix: key('q'), limits: LIMITS }],
];

async function applyAuthChanges(service: Service, ...requests: AuthRequest[]): Promise<void> {
  for (const request of requests) await service.auth.change(request, AS_ROOT);
}

const userWith = (name: string, ...grants: AdminAction[]): AuthRequest[] => [
  { type: 'userAdd', user: name, password: 'p' },
  { type: 'roleAdd', role: name },
  { type: 'userGrantRole', user: name, role: name },
  ...grants.map((action): AuthRequest => ({ type: 'roleGrant', role: name, grant: actionGrant(action) })),
];
const ENABLE_AUTH_REQUESTS: AuthRequest[] = [
  { type: 'userAdd', user: 'root', password: 'r' },
  { type: 'userGrantRole', user: 'root', role: 'root' },
  { type: 'enable' },
];

const sendCommand = async (service: Service, command: Command, options: CallOptions): Promise<void> => {
  const result = await service.write(encodeCommand(command), options);
  if (result.type === 'failed') throw new KvError(result.code, result.message);
};

test('allows only the calls that a granted admin permission covers, on every node', async () => {
  await using lab = await ClusterLab.start(3);
  const leader = await lab.leader();
  const follower = lab.node((leader.id % 3) + 1);
  const all = { kind: 'readwrite', key: Uint8Array.of(1), end: Uint8Array.of(2) } as const;
  await applyAuthChanges(leader.node.service, { type: 'roleAdd', role: 'plain' }, ...userWith('keys'));
  await applyAuthChanges(leader.node.service, { type: 'roleGrant', role: 'keys', grant: all });
  for (const action of ACTIONS) await applyAuthChanges(leader.node.service, ...userWith(action, action));
  await applyAuthChanges(leader.node.service, ...ENABLE_AUTH_REQUESTS);
  for (const user of [...ACTIONS, 'keys']) {
    const { identity } = await follower.node.service.auth.authenticate(user, 'p');
    for (const { id, node } of [leader, follower]) {
      const about = (what: string): string => `${what} by ${user} at node ${id}, led by ${leader.id}`;
      for (const [call, run] of Object.entries(SAMPLES)) {
        const refused = (await codeOf(() => run(node.service, { identity }))) === 'PERMISSION_DENIED';
        const { needs } = CALLS[call as AdministrationCall];
        assert.is(refused, needs !== user && !(user === 'replica' && call === 'snapshot'), about(call));
      }
      for (const [action, command] of COMMANDS) {
        const refused = (await codeOf(() => sendCommand(node.service, command, { identity }))) !== 'fine';
        assert.is(refused, action !== user, about(command.type));
      }
      const own = await codeOf(() => sendCommand(node.service, write(put('k', 'v')), { identity }));
      assert.is(own, user === 'keys' ? 'fine' : 'PERMISSION_DENIED', about('a write'));
      assert.equal((await node.service.auth.role(user, { identity })).name, user, 'their own role');
    }
  }
  for (const run of Object.values(SAMPLES))
    assert.is(await codeOf(() => run(follower.node.service, {})), 'USER_EMPTY');
});

test('enforces an admin permission on every node from grant to revocation, without escalation', async () => {
  await using lab = await ClusterLab.start(3);
  const serviceOf = (id: number): Service => lab.node(id).node.service;
  const [one, two, three] = [serviceOf(1), serviceOf(2), serviceOf(3)];
  await applyAuthChanges(one, ...userWith('eve', 'users'), ...userWith('ops'), ...ENABLE_AUTH_REQUESTS);
  const { identity: eve } = await one.auth.authenticate('eve', 'p');
  const { identity: ops } = await one.auth.authenticate('ops', 'p');
  for (let round = 0; round < 5; round++) {
    assert.is(
      await codeOf(() => two.compact({ revision: 0, physical: false }, { identity: ops })),
      'PERMISSION_DENIED',
    );
    await applyAuthChanges(one, { type: 'roleGrant', role: 'ops', grant: actionGrant('compaction') });
    for (const service of [three, two, one])
      assert.is(
        await codeOf(() => service.compact({ revision: 0, physical: false }, { identity: ops })),
        'fine',
      );
    const revoked = { key: actionKey('compaction'), end: undefined };
    // A user may revoke an action from others without holding it.
    await two.auth.change({ type: 'roleRevoke', role: 'ops', ...revoked }, { identity: eve });
  }
  const asEve = { identity: eve };
  const refused: AuthRequest[] = [
    { type: 'disable' },
    { type: 'userGrantRole', user: 'eve', role: 'root' },
    { type: 'userChangePassword', user: 'root', password: 'mine' },
    { type: 'userDelete', user: 'root' },
    { type: 'roleGrant', role: 'eve', grant: actionGrant('members') },
  ];
  for (const request of refused)
    assert.is(await codeOf(() => two.auth.change(request, asEve)), 'PERMISSION_DENIED', request.type);
  await three.auth.change({ type: 'userAdd', user: 'new', password: 'n' }, asEve);
  const all = { kind: 'readwrite', key: Uint8Array.of(1), end: Uint8Array.of(2) } as const;
  await three.auth.change({ type: 'roleGrant', role: 'eve', grant: all }, asEve);
  assert.is(
    await codeOf(() => sendCommand(one, write(put('k', 'v')), asEve)),
    'fine',
    'keys are theirs to give',
  );
  assert.is(await codeOf(() => one.memberRemove(UNKNOWN_MEMBER_ID, asEve)), 'PERMISSION_DENIED');
});

test.run();
