/** The calls on keys through libraries. Each is imported on use, so a side's memory holds only its own. */
import type * as Kvorum from 'kvorum';
import { EtcdClient } from '../../peers/etcd_client.ts';
import { pemOf } from './bare_clients.ts';
import { type KeyCalls, PAGE, type Payload } from './key_rows.ts';
import { bundleUrl, certificateOf, countOf, HOST, HOUR_MS, must, type Place, USER } from './side.ts';

const endOf = (prefix: string): string => `${prefix}~`;

/** Connects to the side's nodes, or opens an embedded store if it has none. */
export async function storeOf(place: Place, isSecure = false): Promise<Kvorum.Store> {
  const { open, connect }: typeof Kvorum = await import(bundleUrl(place, 'index'));
  if (place.ports.length === 0) return open({ path: place.directory });
  const security = isSecure ? { tls: certificateOf(place.certs, 'client-root'), ...USER } : {};
  return connect({ endpoints: place.ports.map((port) => `${HOST}:${port}`), ...security });
}

export async function storeCalls(place: Place, isSecure = false): Promise<KeyCalls> {
  const store = await storeOf(place, isSecure);
  const another = async () => (place.ports.length === 0 ? store : storeOf(place, isSecure));
  return {
    get: (key) => store.get(key),
    put: (key, { bytes }) => store.put(key, bytes),
    delete: (key) => store.delete(key),
    putWithTtl: (key, { bytes }) => store.put(key, bytes, { ttlMs: HOUR_MS }),
    async lease(key, { bytes }) {
      const { id } = await store.leases.grant({ ttlMs: HOUR_MS });
      await store.put(key, bytes, { lease: id });
      await store.leases.revoke(id);
    },
    async swap(key, { bytes }) {
      const compare = [{ key, modRevision: (await store.getEntry(key))!.modRevision }];
      return (await store.txn({ compare, then: [{ type: 'put', key, value: bytes }] })).succeeded;
    },
    transaction: (key, { bytes }) =>
      store.transaction(async (tx) => tx.put(key, (await tx.get(key))! && bytes)),
    update: (key, { bytes }) => store.update(key, (old) => old && bytes),
    increment: (key) => store.increment(key),
    batch: (keys, { bytes }) => store.batch(keys.map((key) => ({ type: 'put', key, value: bytes }))),
    getMany: (keys) => store.getMany(keys),
    range: async (prefix) => (await store.range({ prefix })).entries.length,
    scan: (prefix) => countOf(store.scan({ prefix })),
    count: (prefix) => store.count({ prefix }),
    deleteRange: async (prefix) => (await store.deleteRange({ prefix })).deleted,
    async watch(key, onValue) {
      const events = (await another()).watch({ key, fromRevision: (await store.put(key, '')).revision + 1 });
      void (async () => {
        for await (const { value } of events) onValue(value);
      })();
    },
    async contender(kind, name) {
      const own = await another();
      const lease = await own.leases.keepAlive((await own.leases.grant({ ttlMs: HOUR_MS })).id);
      return kind === 'lock'
        ? () => own.lock(name, { lease }).then((held) => () => held.release())
        : () =>
            own
              .election(name)
              .campaign('', { lease })
              .then((held) => () => held.resign());
    },
  };
}

export async function lmdbCalls({ directory }: Place): Promise<KeyCalls> {
  const { open } = await import('lmdb');
  // With overlappingSync, a put resolves before it is on disk.
  const db = open<Buffer, string>({ path: directory, encoding: 'binary', overlappingSync: false });
  const within = (start: string) => ({ start, end: endOf(start) });
  const range = async (prefix: string) => [...db.getRange(within(prefix))].length;
  const update = (key: string, { bytes }: Payload) =>
    db.transaction(() => db.getBinary(key) !== undefined && db.putSync(key, bytes) !== null);
  return {
    get: (key) => db.getBinary(key),
    put: (key, { bytes }) => db.put(key, bytes),
    delete: (key) => db.remove(key),
    swap: update,
    transaction: update,
    update,
    increment: (key) =>
      db.transaction(() => {
        const sum = Number(db.getBinary(key) ?? 0) + 1;
        db.putSync(key, Buffer.from(`${sum}`));
        return sum;
      }),
    batch: (keys, { bytes }) => db.batch(() => keys.map((key) => db.put(key, bytes))),
    getMany: async (keys) => keys.map((key) => db.getBinary(key)),
    range,
    scan: range,
    count: async (prefix) => db.getCount(within(prefix)),
    deleteRange: (prefix) =>
      db.transaction(() => [...db.getKeys(within(prefix))].filter((key) => db.removeSync(key)).length),
  };
}

/** Redis has no order of keys, so a range is an MGET of known names. The settings are peers/redis.ts's. */
export async function redisCalls(place: Place, isSecure = false): Promise<KeyCalls> {
  const { createClient, RESP_TYPES } = await import('@redis/client');
  const address = { host: HOST, port: place.ports[0]! };
  const client = await createClient({
    socket: isSecure ? { ...address, tls: true, ...pemOf(place) } : address,
    ...(isSecure && { username: USER.user, password: USER.password }),
    RESP: 2,
    commandOptions: { timeout: 0, typeMapping: { [RESP_TYPES.BLOB_STRING]: Buffer } },
  }).connect();
  const send = <T>(...words: (string | Buffer)[]) => client.sendCommand<T>(words);
  const atomically = async (...commands: (string | Buffer)[][]) =>
    must(
      (await Promise.all([['MULTI'], ...commands, ['EXEC']].map((words) => send(...words)))).at(-1) !== null,
    );
  const getMany = (keys: string[]) => client.sendCommand<Buffer[]>(['MGET', ...keys]);
  const update = async (key: string, { bytes }: Payload): Promise<void> => {
    await Promise.all([send('WATCH', key), send('GET', key)]);
    await atomically(['SET', key, bytes]);
  };
  return {
    get: (key) => send<Buffer>('GET', key),
    put: (key, { bytes }) => send('SET', key, bytes),
    delete: (key) => send('DEL', key),
    putWithTtl: (key, { bytes }) => send('SET', key, bytes, 'PX', `${HOUR_MS}`),
    transaction: update,
    update,
    increment: (key) => send('INCR', key),
    batch: (keys, { bytes }) => client.sendCommand(['MSET', ...keys.flatMap((key) => [key, bytes])]),
    getMany,
    range: async (_, keys) => (await getMany(keys)).filter(Boolean).length,
    watch: async (key, onValue) => (await client.duplicate().connect()).subscribe(key, onValue, true),
    publish: (key, { bytes }) => atomically(['SET', key, bytes], ['PUBLISH', key, bytes]),
  };
}

/** For etcd and for Kvorum. The package `etcd3` lacks the services for locks and elections. */
export async function grpcCalls({ ports }: Place): Promise<KeyCalls> {
  const { Etcd3 } = (await import('etcd3')).default;
  const hosts = `http://${HOST}:${ports[0]}`;
  const client = new Etcd3({ hosts, grpcOptions: { 'grpc.max_receive_message_length': -1 } });
  const { kv, leaseClient } = client;
  const within = (prefix: string, from = prefix) => ({
    key: Buffer.from(from),
    range_end: Buffer.from(endOf(prefix)),
  });
  const putOf = (key: string, { bytes }: Payload) => ({ key: Buffer.from(key), value: bytes });
  const entryOf = async (key: string) => (await kv.range({ key: Buffer.from(key) })).kvs[0];
  const grant = async () => (await leaseClient.leaseGrant({ TTL: HOUR_MS / 1_000 })).ID;
  let lastLease = 0;
  return {
    get: async (key) => (await entryOf(key))?.value,
    put: (key, value) => kv.put(putOf(key, value)),
    delete: (key) => kv.deleteRange({ key: Buffer.from(key) }),
    putWithTtl: async (key, value) => kv.put({ ...putOf(key, value), lease: await grant() }),
    async lease(key, value) {
      const lease = await grant();
      await kv.put({ ...putOf(key, value), lease });
      await leaseClient.leaseRevoke({ ID: lease });
    },
    async swap(key, value) {
      const { mod_revision } = (await entryOf(key))!;
      const compare = [{ key: Buffer.from(key), target: 'Mod', result: 'Equal', mod_revision } as const];
      return (await kv.txn({ compare, success: [{ request_put: putOf(key, value) }] })).succeeded;
    },
    batch: (keys, value) => kv.txn({ success: keys.map((key) => ({ request_put: putOf(key, value) })) }),
    range: async (prefix) => (await kv.range(within(prefix))).kvs.length,
    async scan(prefix) {
      for (let [count, from] = [0, prefix]; ;) {
        const { kvs, more } = await kv.range({ ...within(prefix, from), limit: PAGE });
        [count, from] = [count + kvs.length, `${kvs.at(-1)?.key}\0`];
        if (!more) return count;
      }
    },
    count: async (prefix) => Number((await kv.range({ ...within(prefix), count_only: true })).count),
    deleteRange: async (prefix) => Number((await kv.deleteRange(within(prefix))).deleted),
    watch: async (key, onValue) =>
      (await client.watch().key(key).create()).on('put', ({ value }) => onValue(value)),
    async contender(kind, name) {
      const [own, ID] = [await EtcdClient.connect([hosts]), ++lastLease];
      await leaseClient.leaseGrant({ ID, TTL: HOUR_MS / 1_000 });
      return () => own.acquire(kind, Buffer.from(name), ID);
    },
  };
}
