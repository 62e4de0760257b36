/**
 * One use of every kind of call, for the outage that ends a run (faults/outage.ts). The workload never makes
 * some of them.
 *
 * Invariant: each use can be repeated after any outcome, with a new `name`.
 */
import type { AdminClient } from '../../../../src/client/cluster/admin.ts';
import type { Store } from '../../../../src/client/types/store_types.ts';
import { hasCode, messageOf } from '../../../../src/foundation/errors.ts';
import { collection } from '../../../../src/layers/collections.ts';
import { rateLimit } from '../../../../src/layers/limiter.ts';
import { log } from '../../../../src/layers/log.ts';
import { mirror } from '../../../../src/layers/mirror.ts';
import { queue } from '../../../../src/layers/queue.ts';

export interface CallContext {
  readonly store: Store;
  readonly admin: AdminClient;
  /** A name that no key, user, role or host has yet. */
  readonly name: string;
}

export type Call = (context: CallContext) => Promise<unknown>;

/** Longer than any use takes. */
const TTL = { ttlMs: 600_000 };

export const EVERY_CALL: Readonly<Record<string, Call>> = {
  async 'put, get and delete'({ store, name }) {
    await store.put(name, 'value');
    for (const level of ['linearizable', 'sequential', 'eventual'] as const) await store.get(name, { level });
    await store.delete(name);
  },
  async ranges({ store, name }) {
    await store.batch(['a', 'b'].map((key) => ({ type: 'put', key: `${name}/${key}`, value: key })));
    const range = { prefix: `${name}/` };
    await store.range(range);
    await store.count(range);
    for await (const { key } of store.scan(range)) await store.touch(key, TTL);
    await store.deleteRange(range);
  },
  async keepTtl({ store, name }) {
    await store.put(name, 'first', TTL);
    await store.put(name, 'second', { keepTtl: true });
  },
  increment: ({ store, name }) => store.increment(name),
  transaction: ({ store, name }) =>
    store.transaction(async (tx) => tx.put(name, String(await tx.count({ prefix: name })))),
  async 'watch of an expiry'({ store, name }) {
    const { revision } = await store.put(name, 'value', { ttlMs: 100 });
    for await (const { type } of store.watch({ key: name, fromRevision: revision }))
      if (type === 'delete') return;
  },
  async lease({ store: { leases } }) {
    const { id } = await leases.grant(TTL);
    (await leases.keepAlive(id)).close();
    await leases.timeToLive(id);
    await leases.list();
    await leases.revoke(id);
  },
  lock: async ({ store, name }) => (await store.lock(name)).release(),
  election: async ({ store, name }) => (await store.election(name).campaign('value')).resign(),
  async collection({ store, name }) {
    const users = collection<{ city: string }>(store, name, { indexes: { city: {} } });
    await users.ready();
    await users.put('ann', { city: 'Oslo' });
  },
  async queue({ store, name }) {
    const jobs = queue<string>(store.withPrefix(name), 'jobs');
    await jobs.enqueue('job');
    await (await jobs.claim())?.ack();
  },
  // In many runs this is the first use of the newest feature level, which a majority must then raise.
  async log({ store, name }) {
    const events = log<string>(store.withPrefix(name), 'events', { keepMs: TTL.ttlMs });
    await events.append('entry');
    await events.read();
  },
  rateLimit: ({ store, name }) => rateLimit(store, name, { limit: 5, windowMs: 60_000 }),
  mirror: async ({ store, name }) => (await mirror(store, name)).close(),
  async snapshot({ store }) {
    let bytes = 0;
    for await (const chunk of (await store.snapshot()).chunks) bytes += chunk.length;
    return bytes;
  },
  async 'users and roles'({ store: { auth }, name }) {
    await auth.addRole(name);
    await auth.grantAction(name, 'replica');
    await auth.addUser(name, 'password');
    await auth.grantRole(name, name);
    await Promise.all([auth.user(name), auth.role(name), auth.users(), auth.roles(), auth.status()]);
  },
  async 'auth.rotate'({ store: { auth } }) {
    if ((await auth.status()).enabled) await auth.rotate();
  },
  async quotas({ store: { maintenance }, name }) {
    await maintenance.setQuota(`${name}/`, { maxKeys: 1 });
    await maintenance.quotas();
    await maintenance.removeQuota(`${name}/`);
  },
  async alarms({ store: { maintenance } }) {
    await maintenance.changeAlarm('clear', { type: 'nospace', member: 0 });
    await maintenance.alarms();
  },
  compact: async ({ store, name }) => store.maintenance.compact((await store.put(name, 'value')).revision),
  // It waits for a silent member for as long as it may.
  hash: ({ store }) => store.maintenance.hash({ timeoutMs: 1_000 }),
  status: ({ admin }) => Promise.all([admin.clusterStatus(), admin.members(), admin.upgradeStatus()]),
  async 'upgrade finish'({ admin }) {
    const { level, knownLevel } = await admin.upgradeStatus();
    try {
      await admin.finishUpgrade();
    } catch (error) {
      // Raising the level by hand needs every member. Once it is active, the call must succeed.
      const namesAbsentMember = hasCode(error, 'UNSUPPORTED') && messageOf(error).includes('does not answer');
      if (level >= knownLevel || !namesAbsentMember) throw error;
    }
  },
  async members({ admin, name }) {
    const { id } = await admin.memberAdd({ peerAddress: `${name}:7401`, clientAddress: `${name}:7400` });
    await admin.memberUpdate(id, { clientAddress: `${name}:7402` });
    await admin.memberRemove(id);
  },
  async moveLeader({ admin }) {
    const { members } = await admin.members();
    if (members.filter(({ role }) => role === 'voter').length > 1) await admin.moveLeader();
  },
};
