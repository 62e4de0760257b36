/** Tests with one table of calls that audit records are complete on every protocol. */
// needs: nats-server

import { readFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { connect as connectNats, headers as natsHeaders } from '@nats-io/transport-node';
import * as assert from 'uvu/assert';
import * as auth from '../../../src/api/etcd/messages/auth.ts';
import * as cluster from '../../../src/api/etcd/messages/cluster.ts';
import * as kv from '../../../src/api/etcd/messages/kv.ts';
import * as lease from '../../../src/api/etcd/messages/lease.ts';
import { fromJson } from '../../../src/api/etcd/protobuf/json.ts';
import type { MessageType } from '../../../src/api/etcd/protobuf/message_type.ts';
import { type AdminClient, connectAdmin } from '../../../src/client/cluster/admin.ts';
import { connect } from '../../../src/client/connect.ts';
import type { Store } from '../../../src/client/types/store_types.ts';
import { subjectsOf } from '../../../src/foundation/nats/subjects.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import { type EtcdTransport, grpcTransport, jsonTransport } from '../../api/conformance/etcd_transport.ts';
import { startTestServer } from '../../api/conformance/one_server.ts';
import { enableRoot } from '../../support/accounts.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { NatsServer } from '../../support/nats_server.ts';
import { temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';

const SECRET = 'the-secret-word';
const ROOT = { user: 'root', password: SECRET };
const MESSAGES: Readonly<Record<string, unknown>> = { ...auth, ...cluster, ...kv, ...lease };
const binaries = requireBinaries(['nats-server']);

/** One call in each API that offers it, and the fields that its record must have. */
interface Row {
  readonly record: Readonly<Record<string, unknown>>;
  readonly store?: (store: Store) => Promise<unknown>;
  readonly admin?: (admin: AdminClient) => Promise<unknown>;
  /** The gRPC method, its request, and the name of its messages if it is not the method's. */
  readonly etcd?: readonly [string, object, string?];
  /** The route, and its JSON body. */
  readonly rest?: readonly [string, object?];
  readonly nats?: readonly [string, object];
}

/** `id` and `peer` are those of the member that the rows add. */
function rowsFor(name: string, id: number, peer: string): readonly Row[] {
  const key = btoa(name);
  const quota = { maxBytes: 9_000, maxKeys: 70, maxRequestsPerSecond: 500 };
  const added = { peerAddress: peer, clientAddress: peer };
  const moved = { peerAddress: peer.replace('127.0.0.1', 'localhost') };
  return [
    {
      record: { operation: 'put', keys: [name] },
      store: (store) => store.put(name, SECRET),
      etcd: ['KV/Put', { key, value: btoa(SECRET) }],
      rest: [`PUT kv/${name}`, { SECRET }],
      nats: ['put', { key: name, value: SECRET }],
    },
    {
      record: { operation: 'put', keys: [`${name}-ttl`], ttlMs: 60_000 },
      store: (store) => store.put(`${name}-ttl`, '', { ttlMs: 60_000 }),
      rest: [`PUT kv/${name}-ttl?ttl=60s`, {}],
      nats: ['put', { key: `${name}-ttl`, value: '', ttl: '60s' }],
    },
    {
      record: { operation: 'txn', keys: [`${name}-count`] },
      store: (store) => store.batch([{ type: 'put', key: `${name}-count`, value: '1' }]),
      etcd: ['KV/Txn', { success: [{ request_put: { key: btoa(`${name}-count`), value: btoa('1') } }] }],
    },
    {
      record: { operation: 'increment', keys: [`${name}-count`] },
      store: (store) => store.increment(`${name}-count`),
      rest: ['POST increment', { key: `${name}-count` }],
      nats: ['increment', { key: `${name}-count` }],
    },
    {
      record: { operation: 'leaseGrant', ttlMs: 90_000 },
      store: (store) => store.leases.grant({ ttlMs: 90_000 }),
      etcd: ['Lease/LeaseGrant', { TTL: 90 }],
      rest: ['POST leases?ttl=90s'],
      nats: ['lease-grant', { ttl: '90s' }],
    },
    {
      record: { operation: 'quotaSet', prefix: name, ...quota },
      store: (store) => store.maintenance.setQuota(name, quota),
      rest: [`PUT quotas?prefix=${name}&maxBytes=9000&maxKeys=70&maxRequestsPerSecond=500`],
      nats: ['quota-set', { prefix: name, ...quota }],
    },
    {
      record: { operation: 'userAdd', name, hasPassword: true },
      store: (store) => store.auth.addUser(name, SECRET),
      etcd: ['Auth/UserAdd', { name, password: SECRET }, 'AuthUserAdd'],
    },
    {
      record: { operation: 'roleAdd', role: name },
      store: (store) => store.auth.addRole(name),
      etcd: ['Auth/RoleAdd', { name }, 'AuthRoleAdd'],
    },
    {
      record: { operation: 'roleGrant', role: name, keys: [name], right: 'write' },
      store: (store) => store.auth.grant(name, 'write', { key: name }),
      etcd: [
        'Auth/RoleGrantPermission',
        { name, perm: { permType: 'WRITE', key } },
        'AuthRoleGrantPermission',
      ],
    },
    {
      record: { operation: 'userGrantRole', name, role: name },
      store: (store) => store.auth.grantRole(name, name),
      etcd: ['Auth/UserGrantRole', { user: name, role: name }, 'AuthUserGrantRole'],
    },
    {
      record: { operation: 'alarm', action: 'clear', alarm: 'nospace', member: 1 },
      store: (store) => store.maintenance.changeAlarm('clear', { type: 'nospace', member: 1 }),
      etcd: ['Maintenance/Alarm', { action: 'DEACTIVATE', alarm: 'NOSPACE', memberID: 1 }],
    },
    {
      record: { operation: 'memberAdd', member: id, ...added },
      admin: (admin) => admin.memberAdd(added),
      etcd: ['Cluster/MemberAdd', { peerURLs: [`http://${peer}`], isLearner: true }],
      rest: ['POST members', added],
      nats: ['member-add', added],
    },
    {
      record: { operation: 'memberUpdate', member: id, ...moved },
      admin: (admin) => admin.memberUpdate(id, moved),
      etcd: ['Cluster/MemberUpdate', { ID: id, peerURLs: [`http://${moved.peerAddress}`] }],
      rest: [`PUT members/${id}`, moved],
      nats: ['member-update', { id, ...moved }],
    },
    {
      record: { operation: 'memberRemove', member: id },
      admin: (admin) => admin.memberRemove(id),
      etcd: ['Cluster/MemberRemove', { ID: id }],
      rest: [`DELETE members/${id}`],
      nats: ['member-remove', { id }],
    },
    { record: { operation: 'tokenRenew' }, rest: ['POST login'] },
  ];
}

async function callEtcd(transport: EtcdTransport, [method, json, name]: NonNullable<Row['etcd']>) {
  const [request, response] = ['Request', 'Response'].map(
    (kind) => MESSAGES[`${name ?? method.split('/')[1]}${kind}`],
  ) as [MessageType<object>, MessageType<object>];
  const path = `/etcdserverpb.${method}`;
  for await (const answer of transport.call({ path, request, response }, fromJson(request, json)))
    assert.ok(answer);
}

if (binaries !== undefined)
  test('audits user, protocol, address and the changed fields for calls on every protocol', async () => {
    const nats = await NatsServer.start(binaries['nats-server']);
    const directory = temporaryDirectory();
    const one = await startTestServer({ nats: { servers: nats.address }, audit: { directory } });
    // The added members point to this test's own listener, which ignores them.
    const sink = createServer((socket) => socket.destroy());
    await new Promise<void>((resolve) => sink.listen(0, '127.0.0.1', resolve));
    const peer = `127.0.0.1:${Object(sink.address()).port}`;
    const setup = one.embedded();
    await enableRoot(setup, SECRET);
    const { token } = await one.server.service.auth.authenticate('root', SECRET);
    const tcp = await connect({ endpoints: [one.tcp], ...ROOT });
    const admin = connectAdmin({ endpoints: [one.tcp], ports: realPorts(), ...ROOT });
    const bytes = await connect({ nats: { servers: [nats.address] }, ...ROOT });
    const bus = await connectNats({ servers: [nats.address] });
    const [grpc, json] = [grpcTransport(one.etcd, token), jsonTransport(one.etcd, token)];
    const authorization = `Bearer ${token}`;
    const callRest = async ([route, body]: NonNullable<Row['rest']>) => {
      const [method = '', path] = route.split(' ');
      const init = { method, headers: { authorization }, ...(body && { body: JSON.stringify(body) }) };
      const response = await fetch(`http://${one.tcp}/v1/${path}`, init);
      assert.ok(response.ok, await response.text());
    };
    const callNats = async ([call, body]: NonNullable<Row['nats']>) => {
      const headers = natsHeaders();
      headers.set('Content-Type', 'application/json');
      headers.set('Authorization', authorization);
      const options = { timeout: 10_000, headers };
      const answer = await bus.request(subjectsOf('main').call(call), JSON.stringify(body), options);
      assert.not.ok(answer.headers?.get('Nats-Service-Error-Code'), answer.string());
    };
    const doors: readonly (readonly [string, (row: Row) => Promise<unknown> | undefined])[] = [
      ['kvorum', (row) => row.store?.(tcp) ?? row.admin?.(admin)],
      ['grpc', (row) => row.etcd && callEtcd(grpc, row.etcd)],
      ['json', (row) => row.etcd && callEtcd(json, row.etcd)],
      ['rest', (row) => row.rest && callRest(row.rest)],
      ['nats', (row) => row.nats && callNats(row.nats)],
      ['nats', (row) => row.store?.(bytes)],
    ];
    const wanted: Row['record'][] = [];
    try {
      for (const [at, [door, call]] of doors.entries())
        for (const row of rowsFor(`name${at}`, at + 2, peer)) {
          const called = call(row);
          if (called !== undefined) wanted.push({ ...row.record, door, result: 'OK' });
          await called;
        }
    } finally {
      for (const client of [tcp, admin, bytes, bus, grpc, setup]) await client.close();
      await one.stop();
      await nats.stop();
      sink.close();
    }

    const text = readFileSync(join(directory, 'audit-001.jsonl'), 'utf8');
    for (const secret of [SECRET, btoa(SECRET), token]) assert.not.ok(text.includes(secret));
    const records: Row['record'][] = JSON.parse(`[${text.trimEnd().replaceAll('\n', ',')}]`);
    const calls = records.filter(({ event }) => event === 'call');
    // The set-up, which ends with a login, comes from within the process.
    const remote = calls.slice(calls.findIndex(({ operation }) => operation === 'login') + 1);
    const unattributed = remote.filter(
      ({ user, door, address }) =>
        user !== 'root' || address !== (door === 'nats' ? `nats://${nats.address}` : '127.0.0.1'),
    );
    const missing = wanted.filter((fields) => {
      const at = remote.findIndex((record) =>
        Object.entries(fields).every(([name, value]) => String(record[name]) === String(value)),
      );
      return at < 0 || remote.splice(at, 1).length === 0;
    });
    assert.ok(wanted.length >= 60, `${wanted.length} calls`);
    assert.equal({ unattributed, missing }, { unattributed: [], missing: [] });
  });

test.run();
