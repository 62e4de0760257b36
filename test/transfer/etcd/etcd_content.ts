/** Fills a server through etcd's JSON gateway, and reads back all that an import must preserve. */
import { type IncomingMessage, request } from 'node:http';
import { text as textOf } from 'node:stream/consumers';
import * as assert from 'uvu/assert';
import { base64 } from '../../support/bytes.ts';
import { seeded } from '../../support/seeded.ts';
import { sleep, until } from '../../support/waiting.ts';

const ZERO = base64(Uint8Array.of(0));
export const ALL_KEYS = { key: ZERO, range_end: ZERO };

/** A server that speaks etcd's protocol: etcd or Kvorum. */
export class Gateway {
  readonly url: string;
  token: string | undefined;

  constructor(url: string) {
    this.url = url;
  }

  get address(): string {
    return new URL(this.url).host;
  }

  async call(path: string, body: object = {}) {
    const answer = JSON.parse(await textOf(await this.#post(path, body)));
    if (answer.code !== undefined) throw new Error(answer.message);
    return answer;
  }

  put(key: string, value: string | Uint8Array = 'v', lease = '0') {
    return this.call('kv/put', { key: base64(key), value: base64(value), lease });
  }

  async revision(): Promise<number> {
    return Number((await this.call('kv/range', { key: ZERO })).header.revision);
  }

  /** Waits until expiries have left this many keys. That takes seconds, so it asks seldom. */
  untilKeysLeft(wanted: number): Promise<void> {
    const holds = async () => Number((await this.call('kv/range', ALL_KEYS)).count ?? 0) === wanted;
    return until(() => sleep(100).then(holds), `${wanted} keys are left`, 30_000);
  }

  async logIn(name: string, password: string): Promise<void> {
    this.token = undefined;
    this.token = (await this.call('auth/authenticate', { name, password })).token;
  }

  /** Returns every event from a revision up to the newest, with the previous versions. */
  async events(from: number): Promise<unknown[]> {
    const last = await this.revision();
    const create_request = { ...ALL_KEYS, start_revision: from, prev_kv: true };
    const events = [];
    let text = '';
    for await (const chunk of await this.#post('watch', { create_request })) {
      const lines = (text + chunk).split('\n');
      text = lines.pop()!;
      for (const line of lines) {
        const { result } = JSON.parse(line);
        assert.not(result.canceled, line);
        events.push(...(result.events ?? []));
      }
      if (Number(events.at(-1)?.kv.mod_revision) === last) break;
    }
    return events;
  }

  /** Returns the granted TTL and the keys of each lease. */
  async leases(): Promise<Record<string, unknown>> {
    const leases: Record<string, unknown> = {};
    for (const { ID } of (await this.call('lease/leases')).leases ?? []) {
      const { grantedTTL, keys = [] } = await this.call('lease/timetolive', { ID, keys: true });
      leases[ID] = { grantedTTL, keys: keys.sort() };
    }
    return leases;
  }

  /** `fetch` would take more processor time than the servers do. */
  #post(path: string, body: object): Promise<IncomingMessage> {
    const headers = this.token === undefined ? {} : { authorization: this.token };
    return new Promise((resolve, reject) =>
      request(`${this.url}/v3/${path}`, { method: 'POST', headers }, resolve)
        .on('error', reject)
        .end(JSON.stringify(body)),
    );
  }
}

/** Makes puts, deletes, transactions and lease changes on a few keys, some of them binary or large. */
export async function writeRandomly(server: Gateway, seed: number, count: number): Promise<void> {
  const random = seeded(seed);
  const below = (limit: number): number => Math.floor(random() * limit);
  const key = (n = below(60)): string => base64(n % 7 ? `key/${n}` : Uint8Array.of(0xff, n, 0));
  const value = (): string => base64(new Uint8Array([0, 5, 200, 9_000][below(4)]!).map(() => below(256)));
  const leases = ['0'];
  for (let done = 0; done < count; done++) {
    const put = (name = key()) => ({ key: name, value: value(), lease: leases[below(leases.length)] });
    const chance = below(20);
    if (chance < 12) await server.call('kv/put', put());
    else if (chance < 14) await server.call('kv/deleterange', { key: key() });
    else if (chance < 15)
      await server.call('kv/deleterange', { key: base64('key/2'), range_end: base64('key/3') });
    else if (chance < 17) {
      const success = [
        { request_put: put(key(1)) },
        { request_delete_range: { key: key(2) } },
        { request_put: put(key(7)) },
      ];
      await server.call('kv/txn', { success });
    } else if (chance < 19 || leases.length === 1)
      leases.push((await server.call('lease/grant', { TTL: 600 + below(600) })).ID);
    else await server.call('lease/revoke', { ID: leases.splice(1, 1)[0] });
  }
}

/** Compares the revision, the leases, the keys at several revisions, and the events after `compacted`. */
export async function assertSameContent(copy: Gateway, etcd: Gateway, compacted: number): Promise<void> {
  const newest = await etcd.revision();
  assert.is(await copy.revision(), newest);
  assert.equal(await copy.leases(), await etcd.leases());
  for (const revision of [Math.max(1, compacted), Math.floor((compacted + newest) / 2), newest]) {
    const keysOf = async (server: Gateway) => (await server.call('kv/range', { ...ALL_KEYS, revision })).kvs;
    assert.equal(await keysOf(copy), await keysOf(etcd), `the keys at revision ${revision}`);
  }
  if (newest > compacted) assert.equal(await copy.events(compacted + 1), await etcd.events(compacted + 1));
}

/** Adds root, a user who may use `key/` and read the rest, and one without a password. Logs in as root. */
export async function enableAuth(etcd: Gateway): Promise<void> {
  await etcd.call('auth/role/add', { name: 'app' });
  const perms = [
    { permType: 'READWRITE', key: base64('key/'), range_end: base64('key0') },
    { permType: 'READ', ...ALL_KEYS },
    { permType: 'WRITE', key: base64('single') },
  ];
  for (const perm of perms) await etcd.call('auth/role/grant', { name: 'app', perm });
  await etcd.call('auth/user/add', { name: 'root', password: 'secret' });
  await etcd.call('auth/user/add', { name: 'zoë', password: 'pässword 🔑' });
  await etcd.call('auth/user/add', { name: 'machine', options: { no_password: true } });
  await etcd.call('auth/user/grant', { user: 'root', role: 'root' });
  await etcd.call('auth/user/grant', { user: 'zoë', role: 'app' });
  await etcd.call('auth/enable');
  await etcd.logIn('root', 'secret');
}
