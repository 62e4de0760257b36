/**
 * The node's lease service. Keep-alives become log commands, and queries read the replicated lease table.
 *
 * Unlike in etcd, a renewal is replicated. For example, `keepAlive(id)` on a follower joins a batch, the
 * leader logs that batch as one `leaseRenew` command, and the call returns the TTL once the command is
 * applied. Grants and revocations are ordinary writes (command_submitter.ts).
 *
 * Invariant: a query sees everything that was committed before the call.
 */

import { KvError, refusalError } from '../../foundation/errors.ts';
import type { Clock, Timers } from '../../foundation/ports.ts';
import { keyAfter } from '../../foundation/record.ts';
import { type KeyPermission, leaseDenial } from '../../kv/auth/denial.ts';
import type { Lease } from '../../kv/lease_table.ts';
import { keyOfLeaseRow, leaseRowKey, leaseRows } from '../../kv/model/lease_rows.ts';
import type { CallOptions, LeaseService } from '../../service/service.ts';
import { encodeCommand } from '../../wire/commands/command_codec.ts';
import { checkLeaseId } from '../../wire/commands/lease_codec.ts';
import type {
  LeaseKeepAliveResponse,
  LeasesResponse,
  LeaseTimeToLiveResponse,
} from '../../wire/messages/messages.ts';
import type { Uses } from '../replication/replicator.ts';
import type { AuthGate } from './auth/auth_gate.ts';
import type { Forwarding } from './forwarding.ts';
import { readLatest } from './reads/latest_read.ts';
import { buildListing, LISTED_ITEM_BYTES } from './reads/read_memory.ts';

const PAGE_KEYS = 1_000;
const SAMPLE_KEYS = 8;
const PAGE_BYTES = 1024 * 1024;
/**
 * How many of a lease's keys are read at once to check the caller's permission on them. The number is small
 * because most leases have only a few keys.
 */
const CHECK_PAGE_KEYS = 4;

type Host = Uses<
  'engine' | 'leadsAlone' | 'pendingInstall' | 'raft' | 'readyLoop' | 'stateMachine' | 'storeClock'
>;

interface LeaseServiceOptions {
  readonly forwarding: Forwarding;
  readonly gate: AuthGate;
  /** Read barrier: resolves when this node has applied everything committed before the call. */
  readonly barrier: (options?: CallOptions) => Promise<void>;
}

export class NodeLeaseService implements LeaseService {
  readonly #replicator: Host;
  readonly #options: LeaseServiceOptions;
  readonly #renewals: LeaseRenewals;

  constructor(replicator: Host, options: LeaseServiceOptions) {
    this.#replicator = replicator;
    this.#options = options;
    this.#renewals = new LeaseRenewals({
      clock: replicator.clock,
      timers: replicator.timers,
      submit: (leases, deadlineMs) => this.#submit(leases, deadlineMs),
    });
  }

  async keepAlive(lease: bigint, options?: CallOptions): Promise<LeaseKeepAliveResponse> {
    const { checkOpen, deadline, stateMachine } = this.#replicator;
    const { gate, barrier } = this.#options;
    checkOpen();
    checkLeaseId(lease);
    if (gate.auth.enabled)
      await this.#checkKeys(options, 'write', lease).catch(async (error: unknown) => {
        if (!(error instanceof KvError)) throw error;
        // The permission check failed, but this node may not have applied a new user or a new grant yet.
        // Catch up with a read barrier, and check again.
        await barrier(options);
        await this.#checkKeys(options, 'write', lease);
      });
    // On a single node, pass a read barrier before renewing. The barrier revokes the leases that expired
    // while the machine was suspended, so that a keep-alive cannot revive one of them.
    if (this.#replicator.leadsAlone()) await barrier(options);
    const ttlMs = await this.#renewals.renew(lease, deadline(options));
    return { revision: stateMachine.revision, ttlMs };
  }

  /**
   * Renews a batch of leases that a peer has already validated.
   * REQUIRES: this node is leader.
   */
  async renewAll(leases: readonly bigint[], timeoutMs: number): Promise<readonly number[]> {
    this.#replicator.checkOpen();
    if (this.#replicator.leadsAlone()) await this.#options.barrier();
    return this.#renewals.renewAll(leases, this.#replicator.deadline({ timeoutMs }));
  }

  async list(options?: CallOptions): Promise<LeasesResponse> {
    const { stateMachine } = this.#replicator;
    const { gate, barrier } = this.#options;
    await barrier(options);
    if (gate.auth.enabled) gate.userOf(options?.identity);
    const response = await buildListing(this.#replicator, options, (reserve) => {
      reserve(stateMachine.leases.size * LISTED_ITEM_BYTES);
      return { revision: stateMachine.revision, leases: stateMachine.leases.ids() };
    });
    if (options?.needsLeaseKeys === true && gate.auth.enabled && !gate.isRoot(options.identity))
      for (const id of response.leases) await this.#checkKeys(options, 'read', id);
    return response;
  }

  /**
   * Checks that the caller has `permission` on all keys attached to a lease. It scans the keys in order, and
   * skips ahead where it can: if the key `a/1` lies in the user's granted range `a/`, the next page starts
   * after all of `a/`. So the cost grows with the number of the user's grants, not with the number of keys.
   * @throws KvError PERMISSION_DENIED, USER_EMPTY, UNAUTHENTICATED
   */
  async #checkKeys(options: CallOptions | undefined, permission: KeyPermission, id: bigint): Promise<void> {
    const { engine, config, stateMachine } = this.#replicator;
    const { gate } = this.#options;
    if (!gate.auth.enabled) return;
    const user = gate.userOf(options?.identity);
    // The setting `auth.checkLeaseRights` says which calls need permission on a lease's keys. With `etcd`,
    // only calls through etcd's API do, and those set `needsLeaseKeys`.
    const scope = config.auth.checkLeaseRights;
    if (user === '' || !(scope === 'all' || (scope === 'etcd' && options?.needsLeaseKeys === true))) return;
    if (permission === 'write') gate.checkLeaseUser(user, id);
    const { root, [permission]: granted } = gate.auth.permissionsOf(user);
    if (root || !stateMachine.leases.get(id)?.keys) return;
    const { start, end } = leaseRows(id);
    for (let from = start; ;) {
      const { records, more } = await readLatest(this.#replicator, (revision) =>
        engine.scan({
          start: from,
          end,
          revision,
          reverse: false,
          limit: CHECK_PAGE_KEYS,
          maxBytes: PAGE_BYTES,
          keysOnly: true,
        }),
      );
      for (const { key: row } of records) {
        const key = keyOfLeaseRow(row);
        const uncovered = key && granted.coveredUntil(key);
        if (uncovered === undefined) throw refusalError(leaseDenial(user, permission, id));
        from = leaseRowKey(id, uncovered);
      }
      if (!more) return;
    }
  }

  /** @throws KvError REQUEST_TOO_LARGE if the lease's keys exceed the response size limit */
  async timeToLive(id: bigint, withKeys: boolean, options?: CallOptions): Promise<LeaseTimeToLiveResponse> {
    const { gate, barrier } = this.#options;
    await barrier(options);
    if (gate.auth.enabled) gate.userOf(options?.identity);
    const response = await buildListing(this.#replicator, options, (reserve) =>
      readLatest(this.#replicator, (revision) => this.#describe(id, withKeys, revision, reserve)),
    );
    if (response.remainingMs >= 0) gate.checkLeaseKeys(options?.identity, id, response.keys);
    return response;
  }

  async #describe(
    id: bigint,
    withKeys: boolean,
    revision: number,
    reserve: (bytes: number) => void,
  ): Promise<LeaseTimeToLiveResponse> {
    const { stateMachine, storeClock } = this.#replicator;
    const lease = stateMachine.leases.get(id);
    if (lease === undefined) return { revision, lease: id, ttlMs: 0, remainingMs: -1, keys: [] };
    const { ttlMs } = lease;
    // A follower's estimate of the store clock may lag, so cap the remaining time at the TTL.
    const leftMs = Math.min(Math.max(0, lease.expiresAtMs - storeClock.estimateMs()), ttlMs);
    const remainingMs = stateMachine.imports.state === undefined ? leftMs : ttlMs;
    const keys = withKeys && lease.keys > 0 ? await this.#keysOf(lease, revision, reserve) : [];
    return { revision, lease: id, ttlMs, remainingMs, keys };
  }

  async #keysOf(
    { id, keys: count }: Lease,
    revision: number,
    reserve: (bytes: number) => void,
  ): Promise<Uint8Array[]> {
    const { engine, config } = this.#replicator;
    const maxResponseBytes = config.limits.maxCommandBytes;
    const { start, end } = leaseRows(id);
    const keys: Uint8Array[] = [];
    let bytes = 0;
    for (let from = start; ;) {
      const page = await engine.scan({
        start: from,
        end,
        revision,
        reverse: false,
        // The first page is a small sample, from which the memory for all keys is estimated and reserved.
        limit: keys.length === 0 ? SAMPLE_KEYS : PAGE_KEYS,
        maxBytes: PAGE_BYTES,
        keysOnly: true,
      });
      for (const { key: row } of page.records) {
        from = keyAfter(row);
        const key = keyOfLeaseRow(row);
        if (key === undefined) continue;
        keys.push(new Uint8Array(key));
        bytes += key.length;
      }
      if (bytes > maxResponseBytes) {
        throw new KvError(
          'REQUEST_TOO_LARGE',
          `the keys attached to the lease exceed the response limit of ${maxResponseBytes} bytes`,
        );
      }
      if (!page.more) return keys;
      reserve(
        Math.min(maxResponseBytes, Math.ceil((count * bytes) / Math.max(1, keys.length))) +
          count * LISTED_ITEM_BYTES,
      );
    }
  }

  async #submit(leases: readonly bigint[], deadlineMs: number): Promise<readonly number[]> {
    const { raft, readyLoop, stateMachine } = this.#replicator;
    const { forwarding } = this.#options;
    if (raft.role !== 'leader') return forwarding.leaseRenew(leases, deadlineMs);
    const command = { type: 'leaseRenew', leases } as const;
    await readyLoop.propose(encodeCommand(command), deadlineMs, undefined, command);
    return leases.map((id) => stateMachine.leases.get(id)?.ttlMs ?? 0);
  }
}

const BATCH_WINDOW_MS = 100;
const MAX_BATCH = 10_000;
const MAX_WAITING = 200_000;

interface Batch {
  readonly leases: bigint[];
  /** The latest deadline among the batch's callers. */
  deadlineMs: number;
  /** Resolves to the TTLs, in the order of `leases`. */
  readonly done: Promise<readonly number[]>;
  readonly settle: (ttlsMs: Promise<readonly number[]>) => void;
}

interface LeaseRenewalsOptions {
  readonly clock: Clock;
  readonly timers: Timers;
  /** Renews leases and returns each one's TTL, or 0 for an unknown lease. */
  readonly submit: (leases: readonly bigint[], deadlineMs: number) => Promise<readonly number[]>;
}

/**
 * Batches lease keep-alives into one command and one log entry.
 *
 * After an idle period, a keep-alive is sent immediately. Later ones are batched until `BATCH_WINDOW_MS` has
 * passed since the last send. Renewals are replicated and acknowledged only after apply, so a leader change
 * neither loses nor repeats one.
 *
 * Invariants:
 * - Every keep-alive settles exactly once.
 * - At most `MAX_WAITING` keep-alives are pending.
 * - One command renews at most `MAX_BATCH` leases.
 */
export class LeaseRenewals {
  readonly #options: LeaseRenewalsOptions;
  #batch: Batch | undefined;
  #lastSentMs = Number.NEGATIVE_INFINITY;
  #waiting = 0;

  constructor(options: LeaseRenewalsOptions) {
    this.#options = options;
  }

  /**
   * Renews a lease and returns its full TTL, or 0 if it does not exist.
   * @throws KvError OVERLOADED, or any error from `submit`
   */
  async renew(lease: bigint, deadlineMs: number): Promise<number> {
    const batch = this.#reserve(1, deadlineMs);
    const at = batch.leases.push(lease) - 1;
    this.#sendIfFull(batch);
    return (await batch.done)[at] as number;
  }

  /**
   * Renews the leases whose keep-alives a follower has forwarded. Returns their TTLs in the same order, with
   * 0 for a lease that does not exist.
   */
  async renewAll(leases: readonly bigint[], deadlineMs: number): Promise<readonly number[]> {
    if (leases.length === 0) return [];
    if (leases.length > MAX_BATCH)
      throw new KvError(
        'REQUEST_TOO_LARGE',
        `too many lease keep-alives in one batch: ${leases.length}, the limit is ${MAX_BATCH}`,
      );
    const batch = this.#reserve(leases.length, deadlineMs);
    const from = batch.leases.length;
    for (const lease of leases) batch.leases.push(lease);
    this.#sendIfFull(batch);
    return (await batch.done).slice(from, from + leases.length);
  }

  #reserve(count: number, deadlineMs: number): Batch {
    if (this.#waiting + count > MAX_WAITING) {
      throw new KvError(
        'OVERLOADED',
        `too many pending lease keep-alives (${this.#waiting}, the limit is ${MAX_WAITING}); try again`,
      );
    }
    this.#waiting += count;
    if (this.#batch !== undefined && this.#batch.leases.length + count > MAX_BATCH) this.#send(this.#batch);
    this.#batch ??= this.#newBatch();
    this.#batch.deadlineMs = Math.max(this.#batch.deadlineMs, deadlineMs);
    return this.#batch;
  }

  #sendIfFull(batch: Batch): void {
    if (batch.leases.length >= MAX_BATCH) this.#send(batch);
  }

  #newBatch(): Batch {
    const { clock, timers } = this.#options;
    let settle: Batch['settle'] = () => {};
    const done = new Promise<readonly number[]>((resolve) => {
      settle = resolve;
    });
    const batch: Batch = { leases: [], deadlineMs: 0, done, settle };
    const waitMs = this.#lastSentMs + BATCH_WINDOW_MS - clock.monotonicMs();
    if (waitMs > 0) timers.after(waitMs, () => this.#send(batch));
    else timers.soon(() => this.#send(batch));
    return batch;
  }

  #send(batch: Batch): void {
    // Do not send a batch twice. Its timer still fires if the batch filled up and was sent early.
    if (this.#batch !== batch) return;
    this.#batch = undefined;
    this.#lastSentMs = this.#options.clock.monotonicMs();
    const sent = this.#options.submit(batch.leases, batch.deadlineMs);
    const settled = (): void => {
      this.#waiting -= batch.leases.length;
    };
    sent.then(settled, settled);
    batch.settle(sent);
  }
}
