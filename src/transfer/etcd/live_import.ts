/**
 * Copies a running etcd into a new Kvorum cluster: a snapshot first, then each later revision from a watch.
 * Only a snapshot holds etcd's password hashes.
 *
 * Invariants:
 * - The cluster accepts writes only after `finish`, which follows a count of the keys on both sides.
 * - The position is kept in the cluster (kv/imports.ts), so any later run can continue.
 */
import { mkdtemp, open, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { AuthUserListRequest, AuthUserListResponse } from '../../api/etcd/messages/auth.ts';
import { SnapshotRequest, SnapshotResponse } from '../../api/etcd/messages/cluster.ts';
import { KeyValue, RangeRequest, RangeResponse } from '../../api/etcd/messages/kv.ts';
import * as leases from '../../api/etcd/messages/lease.ts';
import { WatchCreateRequest, WatchRequest, WatchResponse } from '../../api/etcd/messages/watch.ts';
import { internalsOf } from '../../client/internals.ts';
import type { Store } from '../../client/types/store_types.ts';
import { KvError, messageOf } from '../../foundation/errors.ts';
import { NEW_STORE_REVISION, START_AGAIN } from '../../kv/imports.ts';
import { SECRET_BYTES } from '../../kv/model/auth_types.ts';
import type { ImportedChange, ImportStep, Position } from '../../kv/model/import_types.ts';
import { userKey } from '../../kv/model/keyspace.ts';
import { encodeCommand } from '../../wire/commands/command_codec.ts';
import { isBoltFile } from './bolt_file.ts';
import { changeOf, changeSteps, leaseSteps, leaseTtlMs } from './change_steps.ts';
import type { EtcdClient } from './etcd_client.ts';
import { type EtcdSnapshot, readEtcdSnapshot } from './etcd_snapshot.ts';

const RANGE = ['KV/Range', RangeRequest, RangeResponse] as const;
const WATCH = ['Watch/Watch', WatchRequest, WatchResponse] as const;
const SNAPSHOT = ['Maintenance/Snapshot', SnapshotRequest, SnapshotResponse] as const;
const USERS = ['Auth/UserList', AuthUserListRequest, AuthUserListResponse] as const;
const LEASES = ['Lease/LeaseLeases', leases.LeaseLeasesRequest, leases.LeaseLeasesResponse] as const;
const TTL = ['Lease/LeaseTimeToLive', leases.LeaseTimeToLiveRequest, leases.LeaseTimeToLiveResponse] as const;

const LOWEST_KEY = Uint8Array.of(0);
const ALL_KEYS = { key: LOWEST_KEY, range_end: LOWEST_KEY };
const STEP_TIMEOUT_MS = 30_000;
const RUN_BYTES = 6;
const STEP_ATTEMPTS = 4;
const READS_IN_FLIGHT = 256;
const PAUSE_MS = 1_000;
/** Leases go on expiring after the writers have stopped, so one change does not prove that any is left. */
const QUIET_ATTEMPTS = 5;
const MAX_REMEMBERED_LEASES = 1_000_000;

interface LiveImportOptions {
  readonly etcd: EtcdClient;
  readonly store: Store;
  /** Stops the import, and leaves it unfinished. */
  readonly signal: AbortSignal;
  readonly note: (line: string) => void;
  readonly onProgress: (revision: number) => void;
}

interface ImportSummary {
  readonly revision: number;
  readonly keys: number;
  readonly leases: number;
  readonly users: number;
}

export class LiveImport {
  readonly #options: LiveImportOptions;
  readonly #run: number;
  #clusterId = 0n;
  #users = 0;
  #hasAccounts = false;
  #leaseTtlsMs = new Map<bigint, number>();
  /** The newest whole revision that the cluster has. Undefined unless this run holds the import. */
  revision: number | undefined;

  constructor(options: LiveImportOptions) {
    this.#options = options;
    this.#run = 1 + Buffer.from(drawBytes(options.store, RUN_BYTES)).readUIntLE(0, RUN_BYTES);
  }

  /** Copies etcd up to the revision that it has when the copy of its snapshot ends. */
  async copy(): Promise<void> {
    await this.#withSnapshot(async (snapshot, storeRevision) => {
      await this.#checkCopied(snapshot, storeRevision);
      const from = storeRevision > NEW_STORE_REVISION ? storeRevision : 0;
      this.revision = from;
      for await (const step of snapshot.changeSteps(this.#run, from)) await this.#send(step);
    });
    await this.#catchUp();
  }

  /** Applies etcd's writes until `until` aborts. Waits for etcd while it is unreachable. */
  async follow(until: AbortSignal): Promise<void> {
    const { signal, note } = this.#options;
    const ended = AbortSignal.any([signal, until]);
    for (let isUnreachable = false; !ended.aborted;) {
      try {
        await this.#currentRevision(ended);
        if (isUnreachable) note('etcd is reachable again');
        isUnreachable = false;
        await this.#watch(Number.POSITIVE_INFINITY, ended);
      } catch (error) {
        if (ended.aborted) break;
        if (!(error instanceof KvError && error.retryable)) throw error;
        if (!isUnreachable) note(`${messageOf(error)}; retrying`);
        isUnreachable = true;
        await sleep(PAUSE_MS);
      }
    }
    signal.throwIfAborted();
  }

  /**
   * Copies what has changed until etcd stands still.
   * @throws KvError IMPORT_FAILED if it does not
   */
  async settle(): Promise<void> {
    const { etcd, signal } = this.#options;
    await this.#catchUp();
    // No watch reports changes of users, and etcd 3.4 has no revision for them.
    if (this.#hasAccounts || (await etcd.call(USERS, {}, signal)).users.length > 0)
      await this.#withSnapshot(async () => undefined);
    for (let attempt = 0; attempt < QUIET_ATTEMPTS; attempt++) {
      await sleep(PAUSE_MS);
      if ((await this.#catchUp()) === 0) return;
    }
    throw failure('etcd is still receiving writes, which the switch would lose: stop its clients');
  }

  /**
   * Copies the leases, compares the number of keys, and opens the cluster for writes.
   * @throws KvError IMPORT_FAILED if the numbers differ
   */
  async finish(): Promise<ImportSummary> {
    const { etcd, store, signal, note } = this.#options;
    const revision = this.revision ?? 0;
    const ttlsMs = new Map<bigint, number>();
    const ids = (await etcd.call(LEASES, {}, signal)).leases.map(({ ID }) => ID);
    // A client that chooses its IDs may have reused one with another TTL.
    this.#leaseTtlsMs.clear();
    const ask = async (id: bigint): Promise<unknown> => ttlsMs.set(id, await this.#ttlMsOf(id));
    for (let at = 0; at < ids.length; at += READS_IN_FLIGHT)
      await Promise.all(ids.slice(at, at + READS_IN_FLIGHT).map(ask));
    for (const step of leaseSteps(this.#run, ttlsMs)) await this.#send(step);
    const keys = await countKeys(store, signal);
    const { count, header } = await etcd.call(RANGE, { ...ALL_KEYS, revision, count_only: true }, signal);
    if (count !== keys)
      throw failure(
        `at revision ${revision} etcd has ${count} keys and this cluster ${keys}: ${START_AGAIN}`,
      );
    await finishImport(store, this.#run);
    if (header !== undefined && header.revision > revision)
      note(`warning: etcd has gone on to revision ${header.revision}, and those writes were not copied`);
    return { revision, keys, leases: ttlsMs.size, users: this.#users };
  }

  /** Downloads a snapshot, and begins the import with its users, or takes it over. */
  async #withSnapshot(use: (snapshot: EtcdSnapshot, storeRevision: number) => Promise<void>): Promise<void> {
    const { etcd, store, signal } = this.#options;
    await this.#currentRevision(signal);
    const directory = await mkdtemp(join(tmpdir(), 'kvorum-etcd-'));
    const handle = await open(join(directory, 'snapshot'), 'wx+', 0o600);
    try {
      // Without a name, the file also disappears if the process is killed.
      await rm(directory, { recursive: true });
      for await (const { blob } of etcd.stream(SNAPSHOT, {}, { signal }))
        await handle.appendFile(blob).catch(cannotStoreSnapshot);
      const { size } = await handle.stat();
      const file = {
        path: "etcd's snapshot",
        sizeBytes: () => size,
        read: async (into: Uint8Array, at: number) => (await handle.read(into, 0, into.length, at)).bytesRead,
      };
      if (!(await isBoltFile(file)))
        throw failure('--from is not etcd; to copy a Kvorum cluster, use snapshot save and restore');
      const snapshot = await readEtcdSnapshot(file);
      const { accounts } = snapshot;
      const source = { ...snapshot.source, clusterId: this.#clusterId };
      const storeRevision = await sendStep(
        store,
        { step: 'begin', run: this.#run, source, accounts },
        signal,
      );
      this.#users = snapshot.userCount;
      this.#hasAccounts = accounts.length > 0;
      this.#leaseTtlsMs = snapshot.leaseTtlsMs;
      await use(snapshot, storeRevision);
    } finally {
      await handle.close();
    }
  }

  /**
   * Proves that what an earlier run has copied is the start of this snapshot's history. An etcd that was
   * restored or wiped keeps its cluster ID. The last revision may have arrived in part.
   */
  async #checkCopied(snapshot: EtcdSnapshot, storeRevision: number): Promise<void> {
    const { store, signal } = this.#options;
    let unmatched = await countKeys(store, signal);
    const compare = async ({ key, value, revision, version, lease }: ImportedChange): Promise<void> => {
      const entry = await store.getEntry(userKey(key), { timeoutMs: STEP_TIMEOUT_MS });
      if (entry === undefined || entry.modRevision > revision) return;
      if (entry.modRevision < revision && revision < storeRevision) throw replacedSource();
      const isSame = entry.version === version && (entry.lease ?? 0n) === lease;
      if (entry.modRevision === revision && isSame && Buffer.compare(entry.value, value) === 0) unmatched--;
    };
    if (unmatched === 0) return;
    for await (const step of snapshot.changeSteps(this.#run, 0)) {
      if (step.step !== 'changes' || step.from.revision > storeRevision) break;
      const copied = step.changes.filter(({ revision }) => revision <= storeRevision);
      for (let at = 0; at < copied.length && !signal.aborted; at += READS_IN_FLIGHT)
        await Promise.all(copied.slice(at, at + READS_IN_FLIGHT).map(compare));
      signal.throwIfAborted();
    }
    if (unmatched > 0) throw replacedSource();
  }

  /** Logs in, and checks that the address still leads to the same history. */
  async #currentRevision(signal: AbortSignal): Promise<number> {
    const { etcd } = this.#options;
    await etcd.logIn(signal);
    const { header } = await etcd.call(RANGE, { key: LOWEST_KEY, count_only: true }, signal);
    const { revision = 0, cluster_id: clusterId = 0n } = header ?? {};
    if (this.revision !== undefined && (clusterId !== this.#clusterId || revision < this.revision))
      throw replacedSource();
    this.#clusterId = clusterId;
    return revision;
  }

  /** Returns the number of revisions that were missing. */
  async #catchUp(): Promise<number> {
    const { signal } = this.#options;
    const revision = await this.#currentRevision(signal);
    const missing = revision - (this.revision ?? 0);
    if (missing > 0) await this.#watch(revision, signal);
    return missing;
  }

  async #watch(lastRevision: number, signal: AbortSignal): Promise<void> {
    let from: Position = { revision: (this.revision ?? 0) + 1, sub: 0 };
    const create = WatchCreateRequest.create({ ...ALL_KEYS, start_revision: from.revision, fragment: true });
    const responses = this.#options.etcd.stream(
      WATCH,
      { create_request: create },
      { signal, isEndless: true },
    );
    for await (const { canceled, compact_revision, cancel_reason, events, fragment } of responses) {
      if (compact_revision > 0) throw historyLost(from.revision);
      if (canceled) throw new KvError('UNAVAILABLE', `etcd ended the watch: ${cancel_reason}`);
      if (events.length === 0) continue;
      const changes: ImportedChange[] = [];
      let next = from;
      for (const { kv = KeyValue.create() } of events) {
        if (next.sub > 0 && kv.mod_revision === next.revision + 1)
          next = { revision: kv.mod_revision, sub: 0 };
        if (kv.mod_revision !== next.revision) throw historyLost(next.revision);
        changes.push(changeOf(next, kv, await this.#ttlMsOf(kv.lease)));
        next = { revision: next.revision, sub: next.sub + 1 };
      }
      const to = fragment ? next : { revision: next.revision + 1, sub: 0 };
      for await (const step of changeSteps(this.#run, { from, to }, [changes])) await this.#send(step);
      from = to;
      if (!fragment && to.revision > lastRevision) return;
    }
    throw new KvError('UNAVAILABLE', 'etcd ended the watch');
  }

  /** Returns 0 for a lease that has ended. The deletes of its keys are then on their way. */
  async #ttlMsOf(lease: bigint): Promise<number> {
    const known = lease === 0n ? 0 : this.#leaseTtlsMs.get(lease);
    if (known !== undefined) return known;
    const { etcd, signal } = this.#options;
    const ask = async (): Promise<number> => (await etcd.call(TTL, { ID: lease }, signal)).grantedTTL;
    // A watch outlasts its token.
    const ttlMs = leaseTtlMs(await ask().catch(() => etcd.logIn(signal).then(ask)));
    if (this.#leaseTtlsMs.size >= MAX_REMEMBERED_LEASES) this.#leaseTtlsMs.clear();
    this.#leaseTtlsMs.set(lease, ttlMs);
    return ttlMs;
  }

  async #send(step: ImportStep): Promise<void> {
    const { store, signal, onProgress } = this.#options;
    await sendStep(store, step, signal).catch((error: unknown) => {
      // Another command may have taken the import over, or finished it.
      if (error instanceof KvError && error.code === 'IMPORT_FAILED') this.revision = undefined;
      throw error;
    });
    if (step.step !== 'changes') return;
    this.revision = step.to.revision - 1;
    onProgress(this.revision);
  }
}

/**
 * Opens the cluster for writes, and returns its revision. Run 0 ends any importer's work.
 * @throws KvError IMPORT_FAILED without an import, or if it lacks a part of its snapshot
 */
export const finishImport = (store: Store, run = 0): Promise<number> =>
  sendStep(store, { step: 'finish', run, secret: drawBytes(store, SECRET_BYTES) });

/** Scans, because the timeout of a scan applies to each page, and that of `count` to the whole store. */
export async function countKeys(store: Store, signal: AbortSignal): Promise<number> {
  let count = 0;
  for await (const _ of store.scan({ prefix: '', keysOnly: true, signal, timeoutMs: STEP_TIMEOUT_MS }))
    count++;
  return count;
}

/** Returns the store's revision. Steps have no session, because a repeated one has no effect. */
async function sendStep(store: Store, step: ImportStep, signal?: AbortSignal): Promise<number> {
  const { channel } = internalsOf(store).core;
  const command = encodeCommand({ type: 'import', ...step });
  for (let attempt = 1; ; attempt++) {
    try {
      const result = await channel.write(command, { signal, timeoutMs: STEP_TIMEOUT_MS });
      if (result.type === 'failed') throw new KvError(result.code, result.message);
      return result.revision;
    } catch (error) {
      signal?.throwIfAborted();
      const mayRepeat = error instanceof KvError && error.maybeApplied && step.step !== 'finish';
      if (!mayRepeat || attempt === STEP_ATTEMPTS) throw error;
    }
  }
}

function cannotStoreSnapshot(error: NodeJS.ErrnoException): never {
  throw new KvError(
    error.code === 'ENOSPC' ? 'NO_SPACE' : 'STORAGE_FAILED',
    `cannot store etcd's snapshot in ${tmpdir()} (${error.message}): set TMPDIR to a directory with space`,
    { details: { reason: 'etcd' } },
  );
}

const drawBytes = (store: Store, count: number): Uint8Array =>
  internalsOf(store).core.ports.random.bytes(count);

const failure = (message: string): KvError => new KvError('IMPORT_FAILED', message);

const replacedSource = (): KvError => failure(`etcd was replaced or restored meanwhile: ${START_AGAIN}`);

const historyLost = (revision: number): KvError =>
  failure(
    `etcd compacted revision ${revision} before it was copied: pause etcd's compaction, and ${START_AGAIN}`,
  );
