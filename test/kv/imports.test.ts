/** Tests the steps of an import in the state machine, always through the codecs. */
import * as assert from 'uvu/assert';
import type { AuthChange } from '../../src/kv/model/auth_types.ts';
import type { ImportedChange, ImportSource, ImportStep } from '../../src/kv/model/import_types.ts';
import { checkClientCommand, decodeCommand, encodeCommand } from '../../src/wire/commands/command_codec.ts';
import { decodeState, encodeState } from '../../src/wire/state_codec.ts';
import { bytes } from '../support/bytes.ts';
import { codeOfSync } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { code, key, keyName, LIMITS, NO_ID, put, range, Store, txn, write } from './commands.ts';

const SOURCE: ImportSource = {
  clusterId: 7n,
  revision: 9,
  compactRevision: 5,
  settledRevision: 5,
  enablesAuth: false,
};
const FINISH = { step: 'finish', run: 1, secret: new Uint8Array(32) } as const;
const ROOT_ACCOUNT: AuthChange[] = [
  { type: 'userAdd', user: 'root', passwordHash: undefined },
  { type: 'userGrantRole', user: 'root', role: 'root' },
];

const begin = (source: Partial<ImportSource> = {}, accounts: AuthChange[] = [], run = 1): ImportStep => ({
  ...{ step: 'begin', run, accounts },
  source: { ...SOURCE, ...source },
});

const change = (name: string, revision: number, more: Partial<ImportedChange> = {}): ImportedChange => ({
  ...{ key: key(name), value: bytes('v'), revision, sub: 0, createRevision: revision, version: 1 },
  ...{ lease: 0n, ttlMs: 500, ...more },
});

const changes = (from: number, to: number, ...list: ImportedChange[]) =>
  ({
    step: 'changes',
    run: 1,
    from: { revision: from, sub: 0 },
    to: { revision: to, sub: 0 },
    changes: list,
  }) as const;

/** Returns 'ok' or the message. Checks that a refusal changes nothing, and restarts the state machine. */
function run(store: Store, step: ImportStep): string {
  const stateOf = () => encodeState({ ...store.machine.captureState(), timeMs: store.timeMs });
  const before = [stateOf(), store.all()];
  const result = store.run(decodeCommand(encodeCommand({ type: 'import', ...step })));
  if (result.type === 'failed') assert.equal([stateOf(), store.all()], before);
  store.machine.restore(decodeState(stateOf()));
  return result.type === 'failed' ? result.message : 'ok';
}

function begun(...steps: ImportStep[]): Store {
  const store = new Store();
  for (const step of [begin(), ...steps]) assert.is(run(store, step), 'ok');
  return store;
}

test('keeps revisions and versions, and ignores a repeated or overlapping step', () => {
  const [a, b] = [change('a', 4, { createRevision: 2, version: 3 }), change('b', 6)];
  const again = change('a', 8, { createRevision: 2, version: 4 });
  const store = begun(changes(0, 7, a, b), changes(0, 7, a, b), changes(6, 10, b, again), FINISH);
  const keys = store.all().map((one) => [keyName(one.key), one.createRevision, one.modRevision, one.version]);
  assert.equal(keys, [
    ['a', 2, 8, 4],
    ['b', 6, 6, 1],
  ]);
  assert.equal([store.machine.compactRevision, store.run(write(put('c', 'v'))).revision], [5, 10]);
});

test('refuses a gap, and a change that does not follow from its key', () => {
  const store = begun(changes(0, 7, change('a', 6)));
  assert.match(run(store, changes(8, 9, change('b', 8))), 'does not continue at revision 8');
  const wrong = [
    change('a', 8),
    change('a', 8, { version: 2, createRevision: 5 }),
    change('c', 8, { version: 0 }),
  ];
  for (const one of wrong) assert.match(run(store, changes(7, 9, change('b', 7), one)), 'does not follow');
});

test('accepts reads and compaction, but no other change, until it is finished', () => {
  const store = begun(changes(0, 10, change('a', 6, { lease: 3n })));
  store.timeMs += 10_000;
  const refused = [
    write(put('x', 'v')),
    { type: 'leaseExpire', leases: [3n] },
    { type: 'leaseGrant', id: NO_ID, lease: 0n, ttlMs: 100 },
    { type: 'authChange', change: { type: 'roleAdd', role: 'r' } },
  ] as const;
  for (const command of refused) assert.is(code(store.run(command)), 'IMPORT_UNFINISHED');
  assert.is(store.run(txn([range('a')])).type, 'txn');
  assert.is(store.run({ type: 'compact', revision: 6 }).type, 'done');
  assert.is(run(store, FINISH), 'ok');
  assert.equal([store.machine.leases.get(3n)?.expiresAtMs, store.machine.imports.state], [11_500, undefined]);
});

test('refuses to finish before the whole snapshot, or inside a revision', () => {
  const store = begun(changes(0, 9));
  assert.match(run(store, FINISH), 'stopped half-way, at revision 9');
  run(store, { ...changes(9, 10, change('a', 10)), to: { revision: 10, sub: 1 } });
  assert.match(run(store, { ...FINISH, run: 0 }), 'stopped half-way');
  assert.match(run(store, changes(10, 11, change('a', 10, { sub: 1, version: 2 }))), 'does not follow');
  run(store, changes(10, 11, change('a', 10), change('b', 10, { sub: 1 })));
  assert.equal([run(store, { ...FINISH, run: 0 }), store.all().length], ['ok', 2]);
});

test('resumes only from a snapshot that still has every delete it lacks', () => {
  const later = { compactRevision: 6, settledRevision: 6 };
  assert.is(run(begun(changes(0, 4)), begin()), 'ok');
  assert.match(run(begun(changes(0, 6)), begin(later)), 'has compacted revision 6');
  assert.is(run(begun(changes(0, 7)), begin(later)), 'ok');
  assert.match(run(begun(begin({ settledRevision: 2 }), changes(0, 4)), begin()), 'has compacted revision 4');
  assert.match(run(begun(changes(0, 11)), begin()), 'came from another etcd');
});

test('forgets a lease with its last key, and keeps within the limits on leases', () => {
  const leased = (count: number, leaseOf: (i: number) => number) =>
    Array.from({ length: count }, (_, sub) => change(`k${sub}`, 8, { sub, lease: BigInt(leaseOf(sub)) }));
  const store = begun(changes(0, 8, change('a', 6, { lease: 1n }), change('a', 7, { version: 0 })));
  assert.is(store.machine.leases.size, 0);
  assert.match(run(store, changes(8, 9, ...leased(6, () => 1))), 'limits.maxLeaseKeys (5)');
  assert.match(run(store, changes(8, 9, ...leased(9, (i) => i + 1))), 'limits.maxLeases (8)');
  assert.is(run(store, changes(8, 9, ...leased(8, (i) => i + 1))), 'ok');
  assert.match(run(store, { step: 'leases', run: 1, leases: [{ lease: 9n, ttlMs: 1 }] }), 'limits.maxLeases');
});

test('counts imported keys in a quota, and tells watchers each revision', () => {
  const store = new Store();
  const limits = { maxBytes: 0, maxKeys: 0, maxRequestsPerSecond: 0 };
  store.run({ type: 'quota', prefix: key('a'), limits });
  const seen: unknown[] = [];
  store.machine.writer.eventsWithPrevious = true;
  store.machine.writer.onEvents = (revision, events) =>
    seen.push([revision, ...events.map(({ record, previous }) => [record.version, previous?.version])]);
  const longer = change('a', 6, { createRevision: 2, version: 4, value: bytes('long') });
  for (const step of [
    begin({ compactRevision: 4, settledRevision: 4 }),
    changes(0, 5, change('a', 4, { createRevision: 2, version: 3 })),
    changes(5, 7, longer, change('ab', 6, { sub: 1 })),
  ])
    run(store, step);
  assert.equal(seen, [
    [4, [3, undefined]],
    [6, [4, 3], [1, undefined]],
  ]);
  assert.equal(
    // The compaction has restarted the count at revision 4.
    store.machine.quotas.list.map(({ keys, bytes }) => [keys, bytes]),
    [[1, 6]],
  );
});

test('enables authentication at the end, and never mixes two sets of users', () => {
  const store = begun(begin({ enablesAuth: true }, ROOT_ACCOUNT), changes(0, 10));
  assert.match(run(store, begin({}, [...ROOT_ACCOUNT, ...ROOT_ACCOUNT])), 'already exists');
  assert.equal(
    [store.machine.auth.enabled, run(store, FINISH), store.machine.auth.enabled],
    [false, 'ok', true],
  );
  const own = new Store();
  own.run({ type: 'authChange', change: { type: 'roleAdd', role: 'mine' } });
  assert.match(run(own, begin({}, ROOT_ACCOUNT)), 'both etcd and this cluster have users');
  assert.equal([run(own, begin()), own.machine.auth.roleNames()], ['ok', ['mine']]);
});

test('needs the root role when authentication is enabled', () => {
  const store = new Store();
  const ann = { type: 'userAdd', user: 'ann', passwordHash: undefined } as const;
  for (const one of [...ROOT_ACCOUNT, ann, { type: 'enable', secret: FINISH.secret } as const])
    store.run({ type: 'authChange', change: one });
  const command = { type: 'import', ...begin() } as const;
  assert.is(code(store.run({ type: 'asUser', user: 'ann', generation: 2, command })), 'PERMISSION_DENIED');
  assert.is(store.run({ type: 'asUser', user: 'root', generation: 1, command }).type, 'done');
});

test('rejects steps that are out of order or reach outside the keys of users', () => {
  const check = (step: ImportStep): string =>
    codeOfSync(() => checkClientCommand(decodeCommand(encodeCommand({ type: 'import', ...step })), LIMITS));
  const malformed: ImportStep[] = [
    changes(0, 9, change('a', 5), change('b', 4)),
    changes(6, 9, change('a', 5)),
    changes(0, 5, change('a', 5)),
    changes(0, 5, change('a', 1)),
    changes(0, 5, change('a', 4, { createRevision: 0 })),
    changes(0, 2 ** 52),
    begin({}, [{ type: 'enable', secret: FINISH.secret }]),
    { step: 'leases', run: 1, leases: [{ lease: 0n, ttlMs: 1 }] },
  ];
  for (const step of malformed) assert.is(check(step), 'PROTOCOL');
  const system = Uint8Array.of(0, 0x76);
  assert.is(check(changes(0, 9, change('a', 5, { key: system }))), 'INVALID_ARGUMENT');
  const grant = { kind: 'write', key: system, end: undefined } as const;
  assert.is(check(begin({}, [{ type: 'roleGrant', role: 'r', grant }])), 'INVALID_ARGUMENT');
  assert.is(check(changes(0, 9, change('a', 5, { value: new Uint8Array(2_000) }))), 'VALUE_TOO_LARGE');
});

test.run();
