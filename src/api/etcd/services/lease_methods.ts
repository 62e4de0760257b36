/**
 * etcd's Lease service. etcd uses seconds and Kvorum milliseconds: the remaining TTL is rounded down, and the
 * granted TTL up.
 */

import { hasCode } from '../../../foundation/errors.ts';
import type { Ports } from '../../../foundation/ports.ts';
import { userKey } from '../../../kv/model/keyspace.ts';
import { INTERNAL_IDENTITY } from '../../../service/identity.ts';
import type { CallOptions, Service } from '../../../service/service.ts';
import { NO_WRITE_ID } from '../../../wire/commands/operation_codec.ts';
import { write } from '../../write.ts';
import { etcdError } from '../etcd_errors.ts';
import {
  LeaseGrantRequest,
  LeaseGrantResponse,
  LeaseKeepAliveRequest,
  LeaseKeepAliveResponse,
  LeaseLeasesRequest,
  LeaseLeasesResponse,
  LeaseRevokeRequest,
  LeaseRevokeResponse,
  LeaseTimeToLiveRequest,
  LeaseTimeToLiveResponse,
} from '../messages/lease.ts';
import {
  type CallContext,
  type ServiceTable,
  type StreamCall,
  type StreamHandler,
  streaming,
  unary,
} from '../method.ts';
import {
  callOptionsOf,
  type EtcdContext,
  keepAliveOptionsOf,
  LeaderCheck,
  ResponseHeaders,
} from './etcd_context.ts';
import { retryInStream } from './retry_without_leader.ts';

const MAX_TTL_SECONDS = 9_000_000_000;
/** A shorter lease could expire before its holder receives the grant. */
const MIN_TTL_SECONDS = 1;
/** Maximum number of pending keep-alives per stream. */
const MAX_PENDING = 100_000;

export function leaseService({ service, allowsAnonymousKeepAlive }: EtcdContext, ports: Ports): ServiceTable {
  const keepAliveOptions = async (context: CallContext): Promise<CallOptions> =>
    allowsAnonymousKeepAlive === true
      ? { identity: INTERNAL_IDENTITY }
      : keepAliveOptionsOf(service, context);
  const headers = new ResponseHeaders(service);
  return {
    name: 'etcdserverpb.Lease',
    methods: [
      unary('LeaseGrant', LeaseGrantRequest, LeaseGrantResponse, async (request, call) => {
        // Report an invalid token before any other error, as etcd does.
        const options = callOptionsOf(service, call);
        if (request.TTL > MAX_TTL_SECONDS) throw etcdError('LeaseTTLTooLarge');
        headers.requireLeader(call);
        const ttlMs = Math.max(MIN_TTL_SECONDS, request.TTL) * 1_000;
        const command = { type: 'leaseGrant', id: NO_WRITE_ID, lease: request.ID, ttlMs } as const;
        const result = await write(service, command, 'lease', options);
        return {
          header: headers.header(result.revision),
          ID: result.lease,
          TTL: Math.ceil(result.ttlMs / 1_000),
          error: '',
        };
      }),
      unary('LeaseRevoke', LeaseRevokeRequest, LeaseRevokeResponse, async ({ ID }, call) => {
        const options = callOptionsOf(service, call);
        // 0 is never a valid lease id.
        if (ID === 0n) throw etcdError('LeaseNotFound');
        headers.requireLeader(call);
        const command = { type: 'leaseRevoke', id: NO_WRITE_ID, lease: ID } as const;
        const result = await write(service, command, 'done', options);
        return { header: headers.header(result.revision) };
      }),
      streaming(
        'LeaseKeepAlive',
        LeaseKeepAliveRequest,
        LeaseKeepAliveResponse,
        true,
        (call) => new KeepAliveStream(service, ports, call, () => keepAliveOptions(call.context)),
      ),
      unary(
        'LeaseTimeToLive',
        LeaseTimeToLiveRequest,
        LeaseTimeToLiveResponse,
        async ({ ID, keys }, call) => {
          const found = await service.leases.timeToLive(ID, keys, callOptionsOf(service, call));
          return {
            header: headers.header(found.revision),
            ID,
            TTL: found.remainingMs < 0 ? -1 : Math.floor(found.remainingMs / 1_000),
            grantedTTL: Math.ceil(found.ttlMs / 1_000),
            keys: found.keys.map((key) => userKey(key)),
          };
        },
      ),
      unary('LeaseLeases', LeaseLeasesRequest, LeaseLeasesResponse, async (_request, call) => {
        const options = { ...callOptionsOf(service, call), needsLeaseKeys: true };
        const { revision, leases } = await service.leases.list(options);
        return { header: headers.header(revision), leases: leases.map((ID) => ({ ID })) };
      }),
    ],
  };
}

/**
 * Responds to keep-alives as they are applied, possibly out of order; clients match responses by lease id. A
 * TTL of 0 means that the lease does not exist.
 *
 * Each keep-alive is authorized anew, so a deleted user or a revoked permission ends an open stream.
 */
class KeepAliveStream implements StreamHandler<{ ID: bigint }> {
  readonly #service: Service;
  readonly #ports: Ports;
  readonly #headers: ResponseHeaders;
  readonly #call: StreamCall<ReturnType<typeof LeaseKeepAliveResponse.create>>;
  readonly #leaderCheck: LeaderCheck;
  readonly #callOptions: () => Promise<CallOptions>;
  /** Ends the stream once the pending keep-alives, which may be for other leases, are answered. */
  #denial: unknown;
  #pending = 0;
  #halfClosed = false;
  #closed = false;

  /** @throws GrpcError NoLeader */
  constructor(
    service: Service,
    ports: Ports,
    call: StreamCall<ReturnType<typeof LeaseKeepAliveResponse.create>>,
    callOptions: () => Promise<CallOptions>,
  ) {
    this.#callOptions = callOptions;
    this.#service = service;
    this.#ports = ports;
    this.#headers = new ResponseHeaders(service);
    this.#call = call;
    this.#leaderCheck = new LeaderCheck(this.#headers, call.context, ports, (error) => call.end(error));
  }

  message({ ID }: { ID: bigint }): void {
    if (this.#pending >= MAX_PENDING || !this.#call.hasSpace) throw etcdError('RequestTooManyRequests');
    if (this.#denial !== undefined) return;
    this.#pending++;
    retryInStream(() => this.#renew(ID), this.#call.context, this.#ports).then(
      ({ revision, ttlMs }) => {
        this.#pending--;
        if (this.#closed) return;
        this.#call.send({ header: this.#headers.header(revision), ID, TTL: Math.ceil(ttlMs / 1_000) });
        this.#endIfDone();
      },
      (error) => {
        this.#pending--;
        if (!hasCode(error, 'PERMISSION_DENIED')) return this.#call.end(error);
        this.#denial = error;
        this.#endIfDone();
      },
    );
  }

  async #renew(id: bigint): Promise<{ readonly revision?: number; readonly ttlMs: number }> {
    const service = this.#service;
    const options = await this.#callOptions();
    if (id !== 0n) return service.leases.keepAlive(id, options);
    // 0 is never a valid lease id, so respond as for an expired lease.
    if (options.identity === undefined && service.auth.isEnforced()) await service.auth.admit(options);
    return { ttlMs: 0 };
  }

  onHalfClose(): void {
    this.#halfClosed = true;
    this.#endIfDone();
  }

  onClose(): void {
    this.#closed = true;
    this.#leaderCheck.end();
  }

  onDrain(): void {}

  #endIfDone(): void {
    if (this.#pending === 0 && (this.#halfClosed || this.#denial !== undefined)) this.#call.end(this.#denial);
  }
}
