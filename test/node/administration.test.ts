/**
 * Tests admin actions: which action each call requires, how actions are granted, and that user administrators
 * cannot escalate their own privileges.
 */
import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import { AuthTable } from '../../src/kv/auth/auth.ts';
import type { AuthChange, Grant } from '../../src/kv/model/auth_types.ts';
import { refuseEscalation } from '../../src/node/calls/auth/auth_gate.ts';
import { CALLS } from '../../src/service/calls.ts';
import { withMiddleware } from '../../src/service/pipeline.ts';
import { ACTIONS, actionGrant, actionKey, actionOf, parseAction } from '../../src/wire/commands/actions.ts';
import { checkAuthChange } from '../../src/wire/commands/as_user.ts';
import { FakeService, FakeStore } from '../api/fake_service.ts';
import { key, LIMITS } from '../kv/commands.ts';
import { bytes } from '../support/bytes.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';

test('declares the required permission for every call of the service', () => {
  const service = withMiddleware(
    new FakeService(new FakeStore(), 1),
    { monotonicMs: () => 0, wallMs: () => 0 },
    [{}],
  );
  const calls = Object.entries(service).flatMap(([name, part]) =>
    typeof part === 'function' ? [name] : Object.keys(part).map((call) => `${name}.${call}`),
  );
  assert.ok(calls.length > 35, `${calls.length} calls`);
  assert.equal(calls.sort(), Object.keys(CALLS).sort());
  const needed = new Set<string>(Object.values(CALLS).map(({ needs }) => needs));
  // A replica makes the calls of a backup (test/embedded/replica/security.slow.test.ts).
  needed.add('replica');
  for (const action of ACTIONS) assert.ok(needed.has(action), `no call needs ${action}`);
});

test('accepts only exact admin permissions as grants on the reserved key space', async () => {
  const granted = (grant: Grant) =>
    codeOf(() => checkAuthChange({ type: 'roleGrant', role: 'r', grant }, { maxKeyBytes: 64 }));
  const members = actionKey('members');
  for (const action of ACTIONS) {
    assert.is(await granted(actionGrant(action)), 'fine');
    assert.is(actionOf(actionGrant(action)), action);
  }
  const others: Grant[] = [
    { ...actionGrant('members'), kind: 'read' },
    { ...actionGrant('members'), kind: 'readwrite' },
    { ...actionGrant('members'), end: Uint8Array.of(1) },
    { kind: 'write', key: Uint8Array.of(0), end: Uint8Array.of(2) },
    { kind: 'write', key: Uint8Array.of(), end: Uint8Array.of(2) },
    { kind: 'write', key: members.subarray(0, -1), end: undefined },
    { kind: 'write', key: Uint8Array.of(0, ...bytes('action/everything')), end: undefined },
  ];
  for (const grant of others) assert.is(await granted(grant), 'INVALID_ARGUMENT', JSON.stringify(grant));
  const revoke = { type: 'roleRevoke', role: 'r', key: members } as const;
  assert.is(await codeOf(() => checkAuthChange({ ...revoke, end: undefined }, { maxKeyBytes: 64 })), 'fine');
  assert.is(
    await codeOf(() => checkAuthChange({ ...revoke, end: Uint8Array.of(1) }, { maxKeyBytes: 64 })),
    'INVALID_ARGUMENT',
  );
});

test('rejects an unknown admin permission and lists the valid ones', () => {
  for (const [given, hint] of [
    ['member', 'did you mean members?'],
    ['Backup', 'did you mean backup?'],
    ['', 'the actions are members, users'],
    [undefined, 'the actions are members, users'],
  ] as const) {
    assert.throws(
      () => parseAction(given),
      (error: unknown) =>
        error instanceof KvError && error.code === 'INVALID_ARGUMENT' && error.message.includes(hint),
    );
  }
});

/**
 * Builds an auth table in which eve manages users and backups, ops manages members, admin has the root role,
 * and ann can only access keys.
 */
function createAuthTable(): AuthTable {
  const auth = new AuthTable(() => true);
  const grants: Record<string, readonly Grant[]> = {
    managing: [actionGrant('users'), actionGrant('backup')],
    members: [actionGrant('members')],
    backup: [actionGrant('backup')],
    all: [{ kind: 'readwrite', key: Uint8Array.of(1), end: Uint8Array.of(2) }],
  };
  const roles = { eve: ['managing'], ops: ['members'], admin: ['root'], root: ['root'], ann: ['all'] };
  const changes: AuthChange[] = [
    ...Object.entries(grants).flatMap(([role, list]): AuthChange[] => [
      { type: 'roleAdd', role },
      ...list.map((grant) => ({ type: 'roleGrant', role, grant }) as const),
    ]),
    ...Object.entries(roles).flatMap(([user, list]): AuthChange[] => [
      { type: 'userAdd', user, passwordHash: undefined },
      ...list.map((role) => ({ type: 'userGrantRole', user, role }) as const),
    ]),
    { type: 'enable', secret: new Uint8Array(32) },
  ];
  for (const change of changes) assert.is(auth.apply(change, LIMITS), undefined);
  return auth;
}

const changePassword = (user: string): AuthChange => ({
  type: 'userChangePassword',
  user,
  passwordHash: undefined,
});
const grantRole = (user: string, role: string): AuthChange => ({ type: 'userGrantRole', user, role });
const revokeRole = (user: string, role: string): AuthChange => ({ type: 'userRevokeRole', user, role });

test('lets a user administrator change users, roles and key permissions', () => {
  const auth = createAuthTable();
  const allowed: AuthChange[] = [
    { type: 'userAdd', user: 'new', passwordHash: undefined },
    { type: 'userDelete', user: 'ann' },
    { type: 'userDelete', user: 'ops' },
    changePassword('ann'),
    changePassword('eve'),
    grantRole('eve', 'all'),
    grantRole('ann', 'backup'),
    revokeRole('ops', 'members'),
    { type: 'roleAdd', role: 'new' },
    { type: 'roleDelete', role: 'members' },
    { type: 'roleGrant', role: 'managing', grant: { kind: 'readwrite', key: key('a'), end: undefined } },
    { type: 'roleGrant', role: 'all', grant: actionGrant('backup') },
    { type: 'roleRevoke', role: 'members', key: actionKey('members'), end: undefined },
  ];
  for (const change of allowed)
    assert.is(refuseEscalation(auth, 'eve', change), undefined, JSON.stringify(change));
});

test('stops a user administrator from gaining root or an admin permission they lack', () => {
  const auth = createAuthTable();
  const refused: AuthChange[] = [
    { type: 'enable', secret: new Uint8Array(32) },
    { type: 'disable' },
    { type: 'rotate', secret: new Uint8Array(32) },
    { type: 'userDelete', user: 'admin' },
    changePassword('root'),
    changePassword('admin'),
    changePassword('ops'),
    grantRole('eve', 'root'),
    grantRole('admin', 'all'),
    grantRole('eve', 'members'),
    revokeRole('admin', 'root'),
    { type: 'roleAdd', role: 'root' },
    { type: 'roleDelete', role: 'root' },
    { type: 'roleGrant', role: 'managing', grant: actionGrant('members') },
    { type: 'roleGrant', role: 'root', grant: actionGrant('backup') },
  ];
  for (const change of refused) {
    assert.is(refuseEscalation(auth, 'eve', change)?.code, 'PERMISSION_DENIED', JSON.stringify(change));
    assert.is(refuseEscalation(auth, 'admin', change), undefined, 'root may');
  }
});

test('grants no admin permission through a permission on all keys', () => {
  const { write, read } = createAuthTable().permissionsOf('ann');
  assert.ok(write.coversRange(Uint8Array.of(1), Uint8Array.of(2)));
  for (const action of ACTIONS) {
    assert.not.ok(write.coversKey(actionKey(action)));
    assert.not.ok(read.coversKey(actionKey(action)));
  }
});

test.run();
