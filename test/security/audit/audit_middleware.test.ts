/**
 * Tests that an audit record contains the user, address, operation and outcome of a call, but never a value,
 * password or token.
 */

import * as assert from 'uvu/assert';
import { KvError } from '../../../src/foundation/errors.ts';
import type { Command, Compare, Operation, PutOp, TxnOp } from '../../../src/kv/model/command.ts';
import { storedKey } from '../../../src/kv/model/keyspace.ts';
import { activeRecordOf, QueueKeys } from '../../../src/layer_rules/queue/job_keys.ts';
import { JobMoves, when } from '../../../src/layer_rules/queue/job_moves.ts';
import { DEFAULT_RULES } from '../../../src/layer_rules/queue/job_notes.ts';
import { prefixOfQueue } from '../../../src/layers/queue/reports/queue_names.ts';
import {
  AuditMiddleware,
  type RecordSink,
  withRecordedWatches,
} from '../../../src/security/audit/audit_middleware.ts';
import { bytesToAuditText, toAuditText } from '../../../src/security/audit/audit_text.ts';
import { MAX_LINE_BYTES } from '../../../src/security/audit/chain.ts';
import { describeCall } from '../../../src/security/audit/described_call.ts';
import { callerOf } from '../../../src/service/caller.ts';
import { certificateUser } from '../../../src/service/certificate_user.ts';
import type { Identity } from '../../../src/service/identity.ts';
import type { ServiceCall } from '../../../src/service/pipeline.ts';
import type { Service } from '../../../src/service/service.ts';
import { actionGrant } from '../../../src/wire/commands/actions.ts';
import { encodeCommand } from '../../../src/wire/commands/command_codec.ts';
import { NO_WRITE_ID } from '../../../src/wire/commands/operation_codec.ts';
import { bytes } from '../../support/bytes.ts';
import { test } from '../../support/suite.ts';

const SECRET = 'hunter2';
const ID = { session: 0, sequence: 0, acknowledgedBelow: 0 };
const key = (text: string): Uint8Array => storedKey(bytes(text));
const ANN: Identity = { user: 'ann', generation: 1, expiresAtMs: 1_000 };

class Sink implements RecordSink {
  accepts = true;
  readonly texts: string[] = [];
  readonly refusals: string[] = [];
  add(_operation: string, fields: string): void {
    this.texts.push(`{${fields}}`);
  }
  refused(operation: string): void {
    this.refusals.push(operation);
  }
  get last() {
    const { event, tookMs, ...fields } = JSON.parse(this.texts.at(-1) ?? '{}');
    return fields;
  }
}

const call = (operation: string, request: unknown, more: Partial<ServiceCall> = {}): ServiceCall => ({
  operation,
  request,
  identity: ANN,
  caller: undefined,
  startedMs: 0,
  ...more,
});

function setup({ reads = false, required = false } = {}) {
  const log = new Sink();
  const clock = { now: 0, wallMs: () => clock.now, monotonicMs: () => clock.now };
  const middleware = new AuditMiddleware({ log, clock, reads, required });
  const write = (command: Command, answer?: unknown) => {
    middleware.end(call('write', encodeCommand(command)), 1.23, undefined, answer);
    return log.last;
  };
  return { log, clock, middleware, write };
}

const put = (name: string): PutOp => ({
  type: 'put',
  key: key(name),
  value: bytes(SECRET),
  ttlMs: 0,
  lease: 0n,
  prevKv: false,
  ignoreValue: false,
  ignoreLease: false,
});

test('audits a write with its keys, revision, user and client address', () => {
  const { log, middleware } = setup();
  const request = encodeCommand({ type: 'write', id: ID, operation: put('a "b"') });
  const caller = callerOf('rest', { remoteAddress: '10.0.0.7', certificateName: 'ann' });
  middleware.end(call('write', request, { caller }), 1.26, undefined, { type: 'put', revision: 7 });
  const who = { user: 'ann', by: 'token', door: 'rest', address: '10.0.0.7', certificate: 'ann' };
  assert.equal(JSON.parse(log.texts[0]!), {
    event: 'call',
    ...who,
    operation: 'put',
    keys: ['a "b"'],
    result: 'OK',
    revision: 7,
    tookMs: 1.3,
  });
  const identity = { ...ANN, expiresAtMs: 0 };
  middleware.end(call('write', request, { caller, identity }), 1, undefined, { type: 'put', revision: 7 });
  assert.is(log.last.by, 'certificate');
  middleware.end(call('write', request), 1, undefined, {
    type: 'failed',
    revision: 7,
    code: 'QUOTA_EXCEEDED',
  });
  assert.is(log.last.result, 'QUOTA_EXCEEDED');
});

test('audits the written and the read keys of a transaction separately, up to a limit', () => {
  const { write } = setup();
  const compare: Compare = {
    target: 'value',
    result: '=',
    key: key('seen'),
    end: undefined,
    value: bytes(SECRET),
    lease: 0n,
    number: 0,
  };
  const txn = {
    type: 'txn',
    id: ID,
    compares: [compare],
    success: [put('yes'), { type: 'delete', key: key('a'), end: key('b'), prevKv: false }],
    failure: [put('no')],
  } as const;
  const common = { user: 'ann', by: 'token', operation: 'txn', looked: { keys: ['seen'] }, result: 'OK' };
  const ranges = [{ from: 'a', to: 'b' }];
  assert.equal(write(txn, { type: 'txn', succeeded: true }), {
    ...common,
    keys: ['yes'],
    ranges,
    succeeded: true,
  });
  assert.equal(write(txn, { type: 'txn', succeeded: false }), { ...common, keys: ['no'], succeeded: false });
  assert.equal(write(txn), { ...common, keys: ['yes', 'no'], ranges });
  const many = Array.from({ length: 1_000 }, (_, i) => put(`k${i}`));
  const { keys, more } = write({ ...txn, compares: [], success: many }, { succeeded: true });
  assert.equal([keys.length, more], [16, 984]);
});

test('audits only the keys of the executed branch when transactions are nested', () => {
  const { write } = setup();
  const nested = (name: string, ...more: Operation[]) =>
    ({
      type: 'txn',
      compares: [],
      success: [put(`${name}-then`), ...more],
      failure: [put(`${name}-else`)],
    }) as const;
  const ran = (succeeded: boolean, ...results: object[]) => ({ type: 'txn', succeeded, results });
  const txn = { ...nested('a', nested('b', nested('c')), nested('d')), id: ID };
  const answer = ran(true, {}, ran(true, {}, ran(false, {})), ran(false, {}));
  assert.equal(write(txn, answer).keys, ['a-then', 'b-then', 'c-else', 'd-else']);
});

test("audits a backup's Raft log reads at the start, on a rewind, and once a minute", () => {
  const { log, middleware, clock } = setup();
  const caller = callerOf('kvorum', {});
  const isRecorded = (from: number, count: number, more: Partial<ServiceCall> = {}): boolean => {
    const before = log.texts.length;
    const page = { entries: Array.from({ length: count }) };
    middleware.end(call('archiveLog', { from, reader: 'r' }, { caller, ...more }), 0, undefined, page);
    return log.texts.length > before;
  };
  assert.ok(isRecorded(5, 2));
  assert.equal([log.last.operation, log.last.fromIndex, log.last.entries], ['archiveLog', 5, 2]);
  assert.not.ok(isRecorded(7, 1));
  assert.not.ok(isRecorded(6, 1), 'an entry that is read again');
  assert.ok(isRecorded(1, 7), 'an earlier position');
  assert.ok(isRecorded(8, 1, { caller: callerOf('kvorum', {}) }), 'another connection');
  clock.now += 60_000;
  assert.not.ok(isRecorded(8, 0), 'nothing was copied');
  assert.ok(isRecorded(8, 1));
  assert.ok(isRecorded(9, 1, { identity: { ...ANN, user: 'bob' } }), 'another user');
});

test('audits the protocol and address when a client certificate names no user', () => {
  const { log, clock } = setup();
  const identifyCertificate = (): never => {
    throw new KvError('UNAUTHENTICATED', 'no such user');
  };
  const service = { auth: { identifyCertificate } } as unknown as Service;
  const caller = callerOf('grpc', { remoteAddress: '10.0.0.7', certificateName: 'eve' });
  certificateUser(withRecordedWatches(service, { log, clock, reads: false }), caller);
  const { user, door, address, certificate } = log.last;
  assert.equal([user, door, address, certificate], ['eve', 'grpc', '10.0.0.7', 'eve']);
});

test('never writes a password, token or value to the audit log', () => {
  const { log, middleware } = setup({ reads: true });
  const requests: Record<string, unknown> = {
    'auth.identify': SECRET,
    'auth.renew': SECRET,
    'quotas.set': key('app/'),
    compact: { revision: 5 },
    memberAdd: { peerAddress: 'h:1', clientAddress: 'h:2' },
    memberRemove: 3,
    changeAlarm: 'clear',
    snapshot: undefined,
    scan: { start: key('a'), end: undefined },
    range: { key: key('a'), end: key('b') },
    'leases.timeToLive': 5n,
    'auth.user': 'bob',
  };
  for (const [operation, request] of Object.entries(requests))
    middleware.end(call(operation, request), 0, new KvError('UNAUTHENTICATED', SECRET), undefined);
  for (const type of ['userAdd', 'userChangePassword'] as const)
    middleware.end(call('auth.change', { type, user: 'bob', password: SECRET }), 0, undefined, undefined);
  middleware.end(call('auth.authenticate', 'eve'), 0, undefined, { token: SECRET, identity: ANN });
  assert.equal([log.last.user, log.last.operation], ['eve', 'login']);
  middleware.end(call('write', bytes(SECRET)), 0, new KvError('PROTOCOL', SECRET), undefined);
  assert.is(log.texts.length, Object.keys(requests).length + 4);
  assert.not.match(log.texts.join('\n'), SECRET);
});

test('distinguishes a granted admin action from a key of the same name in the audit log', () => {
  const { log, middleware } = setup();
  const grants = [
    actionGrant('members'),
    { kind: 'write', key: key('action/members'), end: undefined },
  ] as const;
  const told = grants.map((grant) => {
    middleware.end(call('auth.change', { type: 'roleGrant', role: 'ops', grant }), 0, undefined, undefined);
    return [log.last.role, log.last.action, log.last.keys];
  });
  assert.equal(told, [
    ['ops', 'members', undefined],
    ['ops', undefined, ['action/members']],
  ]);
});

test('audits reads only when enabled or denied, and counts keep-alives', () => {
  const get = call('get', { key: key('a') });
  for (const reads of [false, true]) {
    const { log, middleware, clock } = setup({ reads });
    middleware.end(get, 0, undefined, { revision: 1 });
    assert.is(log.texts.length, reads ? 1 : 0);
    for (const code of ['PERMISSION_DENIED', 'USER_EMPTY'] as const) {
      middleware.end(get, 0, new KvError(code, ''), undefined);
      assert.equal([log.last.operation, log.last.keys, log.last.result], ['get', ['a'], code]);
    }
    const before = log.texts.length;
    for (let i = 0; i < 10; i++) middleware.end(call('leases.keepAlive', 1n), 0, undefined, { revision: 1 });
    assert.is(log.texts.length, before);
    clock.now = 60_000;
    middleware.end(call('leases.keepAlive', 1n), 0, undefined, { revision: 1 });
    assert.equal([log.last.operation, log.last.calls], ['leaseKeepAlive', 11]);
  }
});

test('rejects a call before running it when auditing is required and cannot record it', () => {
  const { log, middleware } = setup({ required: true });
  log.accepts = false;
  const rejected = (operation: string): unknown => {
    try {
      middleware.begin(call(operation, undefined));
    } catch (error) {
      return error instanceof KvError && [error.code, error.retryable, error.maybeApplied];
    }
    return undefined;
  };
  assert.equal(rejected('write'), ['UNAVAILABLE', true, false]);
  assert.ok(rejected('archiveLog'));
  assert.is(rejected('get'), undefined);
  assert.equal(log.refusals, ['write', 'archiveLog']);
  log.accepts = true;
  assert.is(rejected('write'), undefined);
});

test('keeps different keys distinct in the audit log, even long or binary ones', () => {
  const keys = [
    'a',
    'é\u202e',
    'a\nb',
    'base64:YQ==',
    'cut:5',
    'x'.repeat(256),
    'x'.repeat(257),
    'x'.repeat(70_000),
  ];
  const shown = keys.map((text) => bytesToAuditText(bytes(text)));
  assert.equal(shown.slice(0, 4), ['a', 'é\u202e', 'base64:YQpi', 'base64:YmFzZTY0OllRPT0=']);
  assert.match(shown[7]!, /^cut:70000:[0-9a-f]{64}:x{128}$/);
  shown.push(
    bytesToAuditText(Uint8Array.of(0xff)),
    bytesToAuditText(Uint8Array.of(0xfe)),
    toAuditText('ü'.repeat(200)),
  );
  assert.is(new Set(shown).size, shown.length);
  for (const text of shown) assert.ok(text.length < 450);
});

test('writes the audit record after the response, but before any later call and on flush', () => {
  const { log, clock } = setup();
  const later: (() => void)[] = [];
  const afterAnswers = (run: () => void) => later.push(run);
  const middleware = new AuditMiddleware({ log, clock, reads: false, required: false, afterAnswers });
  const bytes = encodeCommand({ type: 'write', id: ID, operation: put('a') });
  const write = (revision: number) => middleware.end(call('write', bytes), 1, undefined, { revision });
  const revisions = () => log.texts.map((text) => JSON.parse(text).revision);
  write(1);
  assert.equal(revisions(), []);
  later[0]!();
  assert.equal(revisions(), [1]);
  write(2);
  middleware.end(call('compact', {}), 1, undefined, 3);
  write(4);
  middleware.flush();
  assert.equal(revisions(), [1, 2, 3, 4]);
  for (const run of later) run();
  assert.is(log.texts.length, 4);
});

test('says which jobs a worker has finished and how, within the length of a line', () => {
  const { log, middleware } = setup();
  const report = (changes: object[], applied: boolean[]) => {
    middleware.end(call('work', { prefix: key('q'), changes }), 1, undefined, { applied, jobs: [] });
    return log.last;
  };
  const failure = { error: SECRET };
  const actions = [
    { type: 'ack' },
    { type: 'extend', ms: 1 },
    { type: 'fail', failure, isFinal: false },
    { type: 'fail', failure, isFinal: true },
    { type: 'postpone', ms: 1 },
  ];
  const changes = actions.map((action, at) => ({ id: `"${at}`, action }));
  assert.equal(report(changes, [true, true, false, true, true]).jobs, [
    { id: '"0', how: 'ack' },
    { id: '"2', how: 'fail', lost: true },
    { id: '"3', how: 'dead' },
    { id: '"4', how: 'postpone' },
  ]);
  middleware.end(call('work', { prefix: key('q'), changes }), 1, undefined, { applied: [], dead: [2] });
  assert.equal(log.last.jobs[1], { id: '"2', how: 'dead' });
  assert.not.match(log.texts.join(), SECRET);
  const { jobs, more } = report(Array(256).fill({ id: '"'.repeat(256), action: actions[0] }), []);
  assert.ok(jobs.length > 16 && jobs.length + more === 256 && log.texts.at(-1)!.length < MAX_LINE_BYTES);
});

test('names the job that a transaction acknowledges, but not one that it only removes', () => {
  const moves = new JobMoves(new QueueKeys(prefixOfQueue('mails')));
  const claim = { id: 'größe', fence: 7, record: activeRecordOf({}), rules: DEFAULT_RULES };
  const writes = moves.ack(claim, { storeMs: 1, wallMs: 1 });
  const jobsOf = (txn: TxnOp, succeeded: boolean) => {
    const command = { ...txn, id: NO_WRITE_ID };
    const { fields } = describeCall(
      { operation: 'write', request: undefined, argument: undefined, command },
      { succeeded },
    );
    return JSON.parse(`{"a":0${fields}}`).jobs;
  };
  const ack = when([moves.isHeld(claim.id, claim.fence)], writes);
  assert.equal(jobsOf(ack, true), [{ how: 'ack', id: 'größe' }]);
  assert.is(jobsOf(ack, false), undefined);
  assert.is(jobsOf(when([], writes), true), undefined);
});

test.run();
