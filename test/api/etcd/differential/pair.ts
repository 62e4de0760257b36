/** Sends the same requests to two etcd API servers, reports differences, and shrinks a failing run. */
import type { Method } from '../../../../src/api/etcd/method.ts';
import { type ApiRequest, type ApiResponse, type Plain, UNSHIFTED_START_REVISION } from './asks.ts';
import { type Kind, ROOT_PASSWORD } from './generate.ts';
import { INTENDED_DIFFERENCES, type IntendedDifference } from './intended.ts';
import { ServerClient, type WatchLog } from './server_side.ts';
import type { EtcdRelease } from './servers.ts';

const EVENTS_LIMIT_MS = 5_000;
const MAX_ATTEMPTS = 150;
const NO_PUT = 0;
const NO_DELETE = 1;
/** Leases as [id, TTL in seconds]. */
const SHORT_LEASE = [1, 2] as const;
const LONG_LEASE = [2, 600] as const;
const EXPIRY_LIMIT_MS = 15_000;
const DELETE = 1;
const CLEAR = 2;
const ALL_KEYS = { key: '\0', range_end: '\0' };

export interface Outcome {
  readonly asked: number;
  /** Describes the unexpected difference, or is empty if there was none. */
  readonly difference: string;
  /** The deliberate differences that the run encountered. */
  readonly intended: readonly IntendedDifference[];
}

export class ServerPair {
  readonly #ours: ServerClient;
  readonly #theirs: ServerClient;
  readonly #release: EtcdRelease;

  constructor(ourUrl: string, theirUrl: string, release: EtcdRelease, methods: ReadonlyMap<string, Method>) {
    this.#release = release;
    this.#ours = new ServerClient('kvorum', ourUrl, methods);
    this.#theirs = new ServerClient('etcd', theirUrl, methods);
  }

  close(): void {
    this.#ours.close();
    this.#theirs.close();
  }

  /** Empties both stores, then sends each request to both servers until the responses differ. */
  async run(asks: readonly ApiRequest[], kind: Kind): Promise<Outcome> {
    for (const side of [this.#ours, this.#theirs]) await clear(side);
    const intended: IntendedDifference[] = [];
    let asked = 0;
    const done = (difference: string): Outcome => ({ asked, difference, intended });
    let compacted = UNSHIFTED_START_REVISION;
    let enabled = false;
    const isOld = this.#release === '3.4';
    for (const planned of asks) {
      // etcd 3.4 rejects unknown tokens even when it needs no token: while auth is disabled, and in
      // Authenticate.
      const { as, ...nobody } = planned;
      const { call } = planned;
      const ask: ApiRequest = !isOld || (enabled && call !== 'Auth/Authenticate') ? planned : nobody;
      if (isOld && call === 'Auth/AuthStatus') continue;
      // Skip known differences. In a watch from the compacted revision, etcd before 3.5.18 omits that
      // revision's deletes. Kvorum rejects a watch from -1, which etcd before 3.5.24 accepts at first.
      if (watchStartRevision(ask) === compacted || watchStartRevision(ask) === -1 || crashesEtcd(ask))
        continue;
      if (kind === 'keys' && disturbsWatches(ask)) {
        const late = await this.#drainWatches();
        if (late !== '') return done(late);
      }
      const [ours, theirs] = await this.#sendToBoth(ask);
      asked++;
      if ('message' in theirs && call === 'Auth/AuthEnable') enabled = true;
      if ('message' in theirs && call === 'Auth/AuthDisable') enabled = false;
      if (ask.call === 'KV/Compact' && 'message' in theirs) compacted = Number(ask.message['revision']);
      if (!same(ours, theirs)) {
        const why = INTENDED_DIFFERENCES.find(
          (one) => (one.only ?? this.#release) === this.#release && one.applies(ask, ours, theirs),
        );
        if (why === undefined) return done(formatDifference(ask, ours, theirs));
        intended.push(why);
        if (why.diverges) return done('');
      }
    }
    return done(kind === 'keys' ? await this.#drainWatches() : '');
  }

  /**
   * Tests lease expiry in real time: one lease expires, one is kept alive until then, and one has a long TTL.
   * Returns any difference.
   */
  async expire(): Promise<string> {
    for (const side of [this.#ours, this.#theirs]) await clear(side);
    const differs = async (asks: readonly ApiRequest[]): Promise<string> => {
      for (const ask of asks) {
        const [ours, theirs] = await this.#sendToBoth(ask);
        if (!same(ours, theirs)) return formatDifference(ask, ours, theirs);
      }
      return '';
    };
    const put = (key: string, lease: number): ApiRequest => ({ call: 'KV/Put', message: { key, lease } });
    const before = await differs([
      { call: 'Watch/Watch', message: { create_request: { ...ALL_KEYS, prev_kv: true } } },
      ...[SHORT_LEASE, LONG_LEASE].map(
        ([ID, TTL]): ApiRequest => ({ call: 'Lease/LeaseGrant', message: { ID, TTL } }),
      ),
      ...['b', 'a', 'c', 'moved'].map((key) => put(key, SHORT_LEASE[0])),
      put('moved', LONG_LEASE[0]),
      put('stays', LONG_LEASE[0]),
      { call: 'Lease/LeaseKeepAlive', message: { ID: SHORT_LEASE[0] } },
    ]);
    if (before !== '') return before;
    const ended = await Promise.all(
      [this.#ours, this.#theirs].map((side) =>
        side.until(() => logsOf(side).at(-1)?.events.some(isDelete) || undefined, EXPIRY_LIMIT_MS),
      ),
    );
    if (!ended.every((one) => one === true))
      return `a lease did not end: kvorum ${ended[0]}, etcd ${ended[1]}`;
    const after = await differs([
      { call: 'KV/Range', message: ALL_KEYS },
      ...[SHORT_LEASE, LONG_LEASE].map(
        ([ID]): ApiRequest => ({ call: 'Lease/LeaseTimeToLive', message: { ID, keys: true } }),
      ),
      { call: 'Lease/LeaseLeases', message: {} },
      { call: 'Lease/LeaseKeepAlive', message: { ID: SHORT_LEASE[0] } },
      put('late', SHORT_LEASE[0]),
      { call: 'Lease/LeaseRevoke', message: { ID: SHORT_LEASE[0] } },
    ]);
    return after === '' ? this.#drainWatches() : after;
  }

  /** Shrinks a failing run by dropping requests for as long as a difference remains. */
  async shrink(asks: readonly ApiRequest[], kind: Kind): Promise<readonly ApiRequest[]> {
    let best = asks;
    let attempts = 0;
    for (let size = Math.ceil(asks.length / 2); size >= 1 && attempts < MAX_ATTEMPTS;) {
      let shorter: readonly ApiRequest[] | undefined;
      for (let at = 0; at < best.length && attempts < MAX_ATTEMPTS; at += size) {
        const without = [...best.slice(0, at), ...best.slice(at + size)];
        attempts++;
        if ((await this.run(without, kind)).difference === '') continue;
        shorter = without;
        break;
      }
      if (shorter !== undefined) best = shorter;
      else if (size === 1) break;
      else size = Math.ceil(size / 2);
    }
    return best;
  }

  #sendToBoth(ask: ApiRequest): Promise<[ApiResponse, ApiResponse]> {
    return Promise.all([this.#ours.send(ask), this.#theirs.send(ask)]);
  }

  /**
   * Drains the watches of both servers by writing a marker put and delete for each watch and waiting for the
   * events. Returns any difference. Without this, etcd would cancel a watch that a compaction overtakes and
   * drop the pending events of a canceled watch.
   */
  async #drainWatches(): Promise<string> {
    for (const { request, id } of [...logsOf(this.#ours)].filter((log) => log.canceled === undefined)) {
      const key = request['key'] === undefined || request['key'] === '' ? '\0' : String(request['key']);
      const shown: [ask: ApiRequest, filter: number][] = [
        [{ call: 'KV/Put', message: { key } }, NO_PUT],
        [{ call: 'KV/DeleteRange', message: { key } }, NO_DELETE],
      ];
      let last = 0;
      for (const [ask, filter] of shown) {
        const [ours, theirs] = await this.#sendToBoth(ask);
        if (!same(ours, theirs)) return formatDifference(ask, ours, theirs);
        // A shrunk run may leave an alarm raised.
        if (refusedByAlarm(ours)) return '';
        const revision = revisionOf(ours);
        const filters = request['filters'] as readonly number[] | undefined;
        if (filters?.includes(filter) !== true && revision >= Number(request['start_revision'] ?? 0))
          last = revision;
      }
      for (const side of [this.#ours, this.#theirs]) {
        const come = (): true | undefined => {
          const log = logsOf(side).findLast((one) => one.id === id);
          return log === undefined || log.canceled !== undefined || log.revision >= last ? true : undefined;
        };
        await side.until(come, EVENTS_LIMIT_MS);
      }
    }
    const told = () => [JSON.stringify(logsOf(this.#ours)), JSON.stringify(logsOf(this.#theirs))];
    const agree = (): true | undefined => (told()[0] === told()[1] ? true : undefined);
    // A server may still have to deliver the last watch's markers to the other watches.
    const sides = [this.#ours, this.#theirs];
    await Promise.race(sides.map((side) => side.until(agree, EVENTS_LIMIT_MS)));
    // Wake both waiters, since each is notified only of its own server's events.
    for (const side of sides) side.recheck();
    const [ours, theirs] = told();
    return ours === theirs ? '' : `watches differ\n  kvorum: ${ours}\n  etcd:   ${theirs}`;
  }
}

/** Returns the start revision of a watch create request. */
function watchStartRevision({ message }: ApiRequest): number | undefined {
  const { create_request: request } = message as { create_request?: { start_revision?: number } };
  return request?.start_revision;
}

/**
 * Detects transactions that can crash etcd. It accepts an open-ended range delete followed by a put that
 * keeps the lease or value, and then finds neither.
 */
function crashesEtcd({ call, message }: ApiRequest): boolean {
  const text = JSON.stringify(message);
  return (
    call === 'KV/Txn' && /"ignore_(lease|value)":true/.test(text) && text.includes('"range_end":"\\u0000"')
  );
}

const logsOf = (side: ServerClient): readonly WatchLog[] => side.watches.get('')?.logs ?? [];

function disturbsWatches({ call, message }: ApiRequest): boolean {
  return call === 'KV/Compact' || (call === 'Watch/Watch' && message['cancel_request'] !== undefined);
}

function revisionOf(answer: ApiResponse): number {
  if (!('message' in answer)) throw new Error(`a write failed: ${answer.text}`);
  const { header } = answer.message as { header: { revision: number } };
  return header.revision;
}

const isDelete = (event: Plain): boolean =>
  typeof event === 'object' && 'type' in event && event['type'] === DELETE;

const refusedByAlarm = (answer: ApiResponse): boolean =>
  'text' in answer && answer.text.includes('database space exceeded');

const same = (a: ApiResponse, b: ApiResponse): boolean => JSON.stringify(a) === JSON.stringify(b);

function formatDifference(ask: ApiRequest, ours: ApiResponse, theirs: ApiResponse): string {
  return `${JSON.stringify(ask)}\n  kvorum: ${JSON.stringify(ours)}\n  etcd:   ${JSON.stringify(theirs)}`;
}

/** Empties a server, and begins a run at its revision. */
async function clear(side: ServerClient): Promise<void> {
  side.begin(UNSHIFTED_START_REVISION);
  const authenticated = await side.send({
    call: 'Auth/Authenticate',
    message: { name: 'root', password: ROOT_PASSWORD },
  });
  if ('message' in authenticated) await side.raw('Auth/AuthDisable', {}, 'root');
  side.tokens.clear();
  const { alarms } = await side.raw('Maintenance/Alarm', {});
  for (const { memberID, alarm } of alarms as { memberID: bigint; alarm: number }[])
    await side.raw('Maintenance/Alarm', { action: CLEAR, memberID: Number(memberID), alarm });
  const { users } = await side.raw('Auth/UserList', {});
  for (const name of users as string[]) await side.raw('Auth/UserDelete', { name });
  const { roles } = await side.raw('Auth/RoleList', {});
  for (const role of roles as string[]) await side.raw('Auth/RoleDelete', { role });
  const { leases } = await side.raw('Lease/LeaseLeases', {});
  for (const { ID } of leases as { ID: bigint }[]) {
    await side.raw('Lease/LeaseRevoke', { ID: side.mapping.registerLease(ID) });
  }
  // Write at least three revisions, so that some exist below the start of the run.
  for (let i = 0; i < 3; i++) await side.raw('KV/Put', { key: 'start' });
  const { header } = await side.raw('KV/DeleteRange', ALL_KEYS);
  const { revision } = header as { revision: number };
  await side.raw('KV/Compact', { revision });
  side.begin(revision);
}
