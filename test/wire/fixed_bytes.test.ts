/**
 * Pins the bytes of the client protocol's layouts to those of release 0.9.0. A round trip would not notice
 * two swapped fields, because one declaration serves both directions.
 */
import * as assert from 'uvu/assert';
import { QUEUE_REPORTS } from '../../src/layer_rules/queue/activity_codec.ts';
import { type ArgumentsOf, type ClientCall, tcpCallOf } from '../../src/service/calls.ts';
import { decode, encode, type Layout } from '../../src/wire/bytes/layout.ts';
import * as wire from '../../src/wire/client/call_layouts.ts';
import { LOG_PAGE_REQUEST, logPage } from '../../src/wire/client/log_page_codec.ts';
import { RECLAIM_PLAN, RECLAIM_STATUS } from '../../src/wire/client/reclaim_codec.ts';
import { codeOfSync } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { plain } from './command_arbitraries.ts';

function pin<T>(name: string, layout: Layout<T>, value: NoInfer<T>, hex: string): void {
  test(`keeps the bytes of ${name}, and rejects them when they are truncated`, () => {
    assert.is(encode(layout, value).toHex(), hex);
    const bytes = Uint8Array.fromHex(hex);
    assert.equal(plain(decode(layout, bytes)), plain(value));
    for (let length = 0; length < bytes.length; length++)
      assert.is(
        codeOfSync(() => decode(layout, bytes.subarray(0, length))),
        'PROTOCOL',
      );
  });
}

function pinRequest<Name extends ClientCall>(name: Name, args: ArgumentsOf<Name>, hex: string): void {
  pin(`the request ${name}`, tcpCallOf(name).layouts!.request, args, hex);
}

const [key, end] = [Uint8Array.of(1, 97), Uint8Array.of(1, 98)];
const grant = { kind: 'write', key, end } as const;
const alarm = { type: 'corrupt', byNode: false, member: 3 } as const;
const addresses = { peerAddress: 'p', clientAddress: 'c' };
const limits = { maxBytes: 1, maxKeys: 2, maxRequestsPerSecond: 3 };
const revisions = { revision: 9, compactRevision: 8 };

pinRequest('queueActivity', [{ start: key, end }], '020161020162');
pinRequest('leases.timeToLive', [-2n, true], 'feffffffffffffff01');
pinRequest('auth.change', [{ type: 'userAdd', user: 'u', password: 'p' }], '030175010170');
pinRequest('memberAdd', [addresses], '01700163');
pinRequest('memberUpdate', [2, { peerAddress: 'p', clientAddress: undefined }], '02017000');
pinRequest('compact', [{ revision: 9, physical: true }], '0901');
pinRequest('reclaimMember', [{ member: 3, scope: 'all', run: 4, index: 5 }], '03020405');
pinRequest('hash', [revisions], '0908');
pinRequest('changeAlarm', ['clear', alarm], '01010003');
pin('a password', wire.CREDENTIALS, { user: 'u', password: 'p' }, '0001750170');
pin('a token', wire.CREDENTIALS, { token: 't' }, '010174');
pin('a new quota', wire.QUOTA_REQUEST, { prefix: key, limits }, '02016101010203');
pin(
  'a log request',
  LOG_PAGE_REQUEST,
  { from: 1, archived: 2, maxBytes: 3, waitMs: 4, reader: 'r' },
  '010203040172',
);

const status = {
  ...({ id: 1, clusterId: '2', role: 'leader', pid: 4, term: 5, leader: 6, commitIndex: 7 } as const),
  ...{ appliedIndex: 10, ...revisions, version: 'v', uptimeMs: 11, rssBytes: 12, dataBytes: 13 },
  ...{ health: 'h', endpoints: ['e'], metrics: { m: 1.5 }, alarms: [alarm] },
};
pin(
  'statuses',
  wire.STATUSES,
  [status],
  '012a01020000000000000003040506070a090801760b0c0d016801016501016d000000000000f83f01010003',
);
const members = [
  { id: 4, ...addresses, role: 'voter', leader: true, matchIndex: undefined },
  { id: 5, ...addresses, role: 'learner', leader: false, matchIndex: 7 },
] as const;
pin(
  'members',
  wire.MEMBERS,
  { clusterId: '2', leader: 4, members },
  '02000000000000000402040170016300010501700163010207',
);
pin('an added member', wire.MEMBER_ADDED, { id: 5, clusterId: '2', members: [] }, '0502000000000000000000');
const upgrading = [{ id: 1, peerAddress: 'p', release: 'r', level: 5, problem: 'x' }];
const upgrade = { level: 6, knownLevel: 7, members: upgrading, heldBack: ['h'], waitingFor: 'w' };
pin('an upgrade', wire.UPGRADE_STATUS, upgrade, '06070101017001720501780101680177');
pin('the auth status', wire.AUTH_STATUS, { enabled: true, authRevision: 9 }, '0109');
pin('a user', wire.USER, { name: 'u', roles: ['r'] }, '0175010172');
pin('a role', wire.ROLE, { name: 'r', grants: [grant] }, '0172010101020161020162');
pin('a keep-alive', wire.KEEP_ALIVE, { revision: 9, ttlMs: 5 }, '0905');
const lease = { revision: 9, lease: 2n, ttlMs: 5, remainingMs: -1, keys: [key] };
pin('a lease', wire.TIME_TO_LIVE, lease, '090200000000000000050001020161');
pin('leases', wire.LEASES, { revision: 9, leases: [2n] }, '09010200000000000000');
const hash = { ...revisions, versions: 7, hash: 'ab'.repeat(32) };
const hashes = [
  { id: 1, hash, problem: '' },
  { id: 2, hash: undefined, problem: 'x' },
];
pin(
  'hashes',
  wire.CLUSTER_HASH,
  { ...revisions, members: hashes, differing: [3] },
  `090802010109080720${hash.hash}020001780103`,
);
pin('alarms', wire.ALARMS_RESPONSE, { revision: 9, alarms: [alarm] }, '0901010003');
const quotas = [
  { prefix: key, ...limits, counted: true, bytes: 4, keys: 5 },
  { prefix: end, ...limits, counted: false, bytes: 0, keys: 0 },
];
pin('quotas', wire.QUOTAS, { revision: 9, quotas }, '090202016101020301040502016201020300');
pin("a snapshot's head", wire.SNAPSHOT_HEAD, { revision: 9, sizeBytes: 5 }, '0905');
pin("a reclaim's plan", RECLAIM_PLAN, { run: 1, index: 2, compactRevision: 3 }, '010203');
const progress = { doneBytes: 4, leftBytes: 5, beforeBytes: 6, afterBytes: 7, problem: 'x' };
pin(
  "a reclaim's status",
  RECLAIM_STATUS,
  { step: 'log', ...progress, copies: ['audit'] },
  '0304050607017804',
);
pin('the clocks', tcpCallOf('clocks').layouts!.response, { storeMs: 1, wallMs: 2 }, '0102');
const newestFailure = { id: 'i', error: 'x', atMs: 5 };
const report = { prefix: key, lastMinute: { done: 2, failed: 3 }, waitingWorkers: 4, newestFailure };
pin('queue reports', QUEUE_REPORTS, [report], '0101020161020304010169017805');
const parent = { clusterId: '2', index: 3, term: 4, mark: '', revision: 5 };
const lineage = { parent, terms: [{ term: 6, mark: 'cd'.repeat(8), first: 7, last: 9 }] };
const page = {
  ...{ clusterId: '2', node: 1, members: 3, firstIndex: 4, previousTerm: 5, appliedIndex: 6, revision: 7 },
  ...{ timeMs: 8, entries: [{ index: 30, term: 9, kind: 1 as const, data: key }], lineage },
};
pin(
  'a log page',
  logPage(30),
  page,
  '02000000000000000103040506070801090102016101020000000000000003040005010608cdcdcdcdcdcdcdcd0702',
);

test.run();
