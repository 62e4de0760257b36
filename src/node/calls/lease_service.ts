/**
 * The node's lease service. Keep-alives become log commands, and queries read the replicated lease table.
 *
 * Invariant: a query sees everything that was committed before the call.
 */

import { KvError } from '../../foundation/errors.ts';
import type { Ports } from '../../foundation/ports.ts';
import { keyAfter } from '../../foundation/record.ts';
import type { Config } from '../../foundation/settings/config.ts';
import { keyOfLeaseRow, leaseRows } from '../../kv/model/lease_rows.ts';
import type { StateMachine } from '../../kv/state_machine.ts';
import type { RaftCore } from '../../raft/types.ts';
import type { CallOptions, LeaseService } from '../../service/service.ts';
import type { Engine } from '../../storage/engine/engine_port.ts';
import { encodeCommand } from '../../wire/commands/command_codec.ts';
import { checkLeaseId } from '../../wire/commands/lease_codec.ts';
import type {
  LeaseKeepAliveResponse,
  LeasesResponse,
  LeaseTimeToLiveResponse,
} from '../../wire/messages/messages.ts';
import type { ReadyLoop } from '../replication/ready_loop.ts';
import type { StoreClock } from '../replication/store_clock.ts';
import type { AuthGate } from './auth/auth_gate.ts';
import { checkWithBarrierRetry } from './auth/auth_writes.ts';
import type { Forwarding } from './forwarding.ts';
import { LeaseRenewals } from './lease_renewals.ts';

const PAGE_KEYS = 1_000;
const PAGE_BYTES = 1024 * 1024;

export interface LeaseServiceOptions {
  readonly config: Config;
  readonly raft: RaftCore;
  readonly readyLoop: ReadyLoop;
  readonly forwarding: Forwarding;
  readonly engine: Engine;
  readonly stateMachine: StateMachine;
  readonly storeClock: StoreClock;
  readonly ports: Ports;
  readonly gate: AuthGate;
  /** Read barrier: resolves when this node has applied everything committed before the call. */
  readonly barrier: () => Promise<void>;
  readonly deadline: (options: CallOptions | undefined) => number;
  /** Throws if the node is not accepting calls. */
  readonly checkOpen: () => void;
}

export class NodeLeaseService implements LeaseService {
  readonly #options: LeaseServiceOptions;
  readonly #renewals: LeaseRenewals;

  constructor(options: LeaseServiceOptions) {
    this.#options = options;
    this.#renewals = new LeaseRenewals({
      ...options.ports,
      submit: (leases, deadlineMs) => this.#submit(leases, deadlineMs),
    });
  }

  async keepAlive(lease: bigint, options?: CallOptions): Promise<LeaseKeepAliveResponse> {
    const { gate, barrier, checkOpen, deadline, stateMachine } = this.#options;
    checkOpen();
    checkLeaseId(lease);
    // Any authenticated user may renew a lease, because that changes no key.
    if (gate.auth.enabled) await checkWithBarrierRetry(barrier, () => gate.userOf(options?.identity));
    const ttlMs = await this.#renewals.renew(lease, deadline(options));
    return { revision: stateMachine.revision, ttlMs };
  }

  /**
   * Renews a batch of leases that a peer has already validated.
   * REQUIRES: this node is leader.
   */
  async renewAll(leases: readonly bigint[], timeoutMs: number): Promise<readonly number[]> {
    this.#options.checkOpen();
    return this.#renewals.renewAll(leases, this.#options.deadline({ timeoutMs }));
  }

  async list(options?: CallOptions): Promise<LeasesResponse> {
    const { gate, barrier, stateMachine } = this.#options;
    await barrier();
    if (gate.auth.enabled) gate.userOf(options?.identity);
    return { revision: stateMachine.revision, leases: stateMachine.leases.ids() };
  }

  /** @throws KvError REQUEST_TOO_LARGE if the lease's keys exceed the response size limit */
  async timeToLive(id: bigint, withKeys: boolean, options?: CallOptions): Promise<LeaseTimeToLiveResponse> {
    const { gate, barrier, stateMachine, storeClock } = this.#options;
    await barrier();
    if (gate.auth.enabled) gate.userOf(options?.identity);
    const { revision } = stateMachine;
    const lease = stateMachine.leases.get(id);
    if (lease === undefined) return { revision, lease: id, ttlMs: 0, remainingMs: -1, keys: [] };
    const { ttlMs } = lease;
    // A follower's clock estimate may lag, so cap the remaining time at the TTL.
    const remainingMs = Math.min(Math.max(0, lease.expiresAtMs - storeClock.estimateMs()), ttlMs);
    const keys = withKeys && lease.keys > 0 ? await this.#keysOf(id, revision) : [];
    for (const key of keys) gate.checkKeys(options?.identity, key, undefined);
    return { revision, lease: id, ttlMs, remainingMs, keys };
  }

  async #keysOf(id: bigint, revision: number): Promise<Uint8Array[]> {
    const { engine, config } = this.#options;
    const maxResponseBytes = config.limits.maxCommandBytes;
    const { start, end } = leaseRows(id);
    const keys: Uint8Array[] = [];
    let bytes = 0;
    for (let from = start; ; ) {
      const page = await engine.scan({
        start: from,
        end,
        revision,
        reverse: false,
        limit: PAGE_KEYS,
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
          `the keys of the lease take more than ${maxResponseBytes} bytes`,
        );
      }
      if (!page.more) return keys;
    }
  }

  async #submit(leases: readonly bigint[], deadlineMs: number): Promise<readonly number[]> {
    const { raft, readyLoop, forwarding, stateMachine } = this.#options;
    if (raft.role !== 'leader') return forwarding.leaseRenew(leases, deadlineMs);
    await readyLoop.propose(encodeCommand({ type: 'leaseRenew', leases }), deadlineMs);
    return leases.map((id) => stateMachine.leases.get(id)?.ttlMs ?? 0);
  }
}
