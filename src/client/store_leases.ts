/** The public lease API, shared by the embedded store and the cluster client. */

import { KvError } from '../foundation/errors.ts';
import { type Moment, momentOf } from '../foundation/pacing/moment.ts';
import { leaseText } from '../foundation/record.ts';
import type { Command, CommandResult } from '../kv/model/command.ts';
import { userKey } from '../kv/model/keyspace.ts';
import { NO_WRITE_ID } from '../wire/commands/operation_codec.ts';
import { LeaseKeeper } from './locks/lease_keeper.ts';
import { checkedLease, checkTtl, leaseIdOf, unexpectedResult } from './requests/operations.ts';
import type { StoreCore } from './store_core.ts';
import type { CallByName } from './types/channel.ts';
import type {
  AnyLease,
  GrantOptions,
  KeptLease,
  Lease,
  LeaseTimes,
  StoreLeases,
} from './types/lease_types.ts';
import type { CallOptions } from './types/store_types.ts';

const NO_OPTIONS: CallOptions = {};

export class LeaseClient implements StoreLeases {
  readonly #core: StoreCore;

  constructor(core: StoreCore) {
    this.#core = core;
  }

  async grant(options: GrantOptions<AnyLease>): Promise<Lease> {
    const lease = checkedLease(options.id);
    const ttlMs = checkTtl(options.ttlMs);
    if (ttlMs === 0) throw new KvError('INVALID_ARGUMENT', 'ttlMs is missing or 0, allowed: at least 1');
    const result = await this.#run({ type: 'leaseGrant', id: NO_WRITE_ID, lease, ttlMs }, options);
    if (result.type !== 'lease') throw unexpectedResult(result);
    return { id: result.lease, ttlMs: result.ttlMs };
  }

  /** Grants a lease and immediately starts keeping it alive. */
  async grantAndKeepAlive(options: GrantOptions<AnyLease>): Promise<KeptLease> {
    const sentAt = momentOf(this.#core.ports.clock);
    return this.#keeper(await this.grant(options), sentAt);
  }

  async revoke(lease: AnyLease, options: CallOptions = NO_OPTIONS): Promise<void> {
    const result = await this.#run(
      { type: 'leaseRevoke', id: NO_WRITE_ID, lease: leaseIdOf(lease) },
      options,
    );
    if (result.type !== 'done') throw unexpectedResult(result);
  }

  async keepAlive(lease: AnyLease, options: CallOptions = NO_OPTIONS): Promise<KeptLease> {
    const id = leaseIdOf(lease);
    const sentAt = momentOf(this.#core.ports.clock);
    const { ttlMs } = await this.#call('leases.keepAlive', [id], options);
    if (ttlMs === 0) throw new KvError('LEASE_NOT_FOUND', `there is no lease ${leaseText(id)}`);
    return this.#keeper({ id, ttlMs }, sentAt);
  }

  async timeToLive(
    lease: AnyLease,
    options: { readonly keys?: boolean | undefined } & CallOptions = NO_OPTIONS,
  ): Promise<LeaseTimes | undefined> {
    const id = leaseIdOf(lease);
    const found = await this.#call('leases.timeToLive', [id, options.keys ?? false], options);
    this.#core.observeRevision(found.revision);
    const { ttlMs, remainingMs, keys } = found;
    return remainingMs < 0 ? undefined : { id, ttlMs, remainingMs, keys: keys.map(userKey) };
  }

  async list(options: CallOptions = NO_OPTIONS): Promise<bigint[]> {
    const { revision, leases } = await this.#call('leases.list', [], options);
    this.#core.observeRevision(revision);
    return [...leases];
  }

  async #run(command: Command, options: CallOptions): Promise<CommandResult> {
    this.#core.checkOpen();
    const result = await this.#core.writeInOrder(command, options);
    this.#core.observeRevision(result.revision);
    return result;
  }

  get #call(): CallByName {
    this.#core.checkOpen();
    const { call } = this.#core.channel;
    if (call !== undefined) return call;
    const message = 'a reader thread cannot renew or look up leases: use the thread that opened the store';
    throw new KvError('UNSUPPORTED', message);
  }

  #keeper({ id, ttlMs }: Lease, sentAt: Moment): LeaseKeeper {
    const { ports, closeController } = this.#core;
    const call = this.#call;
    return new LeaseKeeper({
      renew: (options) => call('leases.keepAlive', [id], options),
      ports,
      closed: closeController.signal,
      id,
      ttlMs,
      sentAt,
    });
  }
}
