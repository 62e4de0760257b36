/** Uses the types that the manual of release 0.9.0 shows. It is compiled, and never run. */
import {
  type Codec,
  connect,
  type JsonStore,
  jsonCodec,
  type MemberStatus,
  open,
  type RemovalOptions,
  type RestoreSnapshotOptions,
  restoreSnapshot,
  type Store,
  startServer,
} from 'kvorum';
import { collection } from 'kvorum/collections';
import { type Log, type LogEntry, log } from 'kvorum/log';
import { queue } from 'kvorum/queue';

interface User {
  name: string;
}

export const users: JsonStore<User> = await open({ path: 'data', keys: 'utf8', codec: jsonCodec<User>() });
export const name: string | undefined = (await users.get('users/1'))?.name;

const store: Store = await connect({ endpoints: ['10.0.0.1:7400'], wait: false });
const bytes = await store.get('picture');
export const response = new Response(bytes);
export const digest = bytes && (await crypto.subtle.digest('SHA-256', bytes));
export const plain: Uint8Array | undefined = bytes;
await store.update('picture', () => new Uint8Array(1));
await collection<User>(store, 'users').get(1, { level: 'sequential' });

export const codec: Codec<string> = {
  encode: (text) => new TextEncoder().encode(text),
  decode: (stored) => new TextDecoder().decode(stored),
};

const restore: RestoreSnapshotOptions = { file: 'backup.snap', path: 'restored' };
await restoreSnapshot(restore);
await open({ path: 'restored', readOnly: true });

const server = await startServer({ path: 'member', join: '10.0.0.1:7400', keys: 'utf8', codec });
export const text: string | undefined = await server.store.get('greeting');
export const members: readonly MemberStatus[] = await server.members();
const removal: RemovalOptions = { timeoutMs: 30_000 };
await server.leave(removal);
await server.close();

const orders: Log<User> = log<User>(store, 'orders', { keepMs: 60_000 });
export const entries: LogEntry<User>[] = await orders.read({ limit: 10 });
for await (const { position, value } of orders.follow()) console.log(position.length, value.name);
await store.transaction((tx) => tx.add('revenue', { by: 12 }));

const hooks = queue<User>(store, 'hooks');
await hooks.setRules({ rate: { limit: 10, windowMs: 1_000 }, groupConcurrency: 2, keepDoneMs: 60_000 });
await hooks.enqueue({ name: 'Ann' }, { id: 'a', group: 'acme' });
await (await hooks.claim())?.fail(new Error('later'), { delayMs: 1_000 });
export const state: string | undefined = (await hooks.wait('a', { timeoutMs: 1_000 }))?.state;
await startServer({ path: 'archived', backup: { to: 'backup' } });
