/**
 * Code shared by the etcd services: the backing `Service`, response headers, the caller's identity, call
 * options and key conversions.
 */
import { KvError } from '../../../foundation/errors.ts';
import type { Ports, TimerHandle } from '../../../foundation/ports.ts';
import { compareKeys, type MaybePromise, type StoredRecord } from '../../../foundation/record.ts';
import type { Limits } from '../../../foundation/settings/config.ts';
import { storedKey, USER_SPACE_END, userKey } from '../../../kv/model/keyspace.ts';
import { certificateUser } from '../../../service/certificate_user.ts';
import type { CallOptions, Service } from '../../../service/service.ts';
import { requireLogin } from '../../admission/request_budget.ts';
import { parseBearerToken } from '../../request_contexts.ts';
import { etcdError } from '../etcd_errors.ts';
import type { KeyValue, ResponseHeader } from '../messages/kv.ts';
import type { CallContext, IdentityGetter, Method, ServiceTable } from '../method.ts';
import type { GrpcError } from '../status.ts';

export interface EtcdContext {
  readonly service: Service;
  readonly limits: Limits;
  /** The setting `server.etcdVersion`. */
  readonly etcdVersion: string;
  /** True if `auth.checkLeaseRights` is `no`. */
  readonly allowsAnonymousKeepAlive?: boolean | undefined;
}

const NO_BYTES = new Uint8Array(0);

export class ResponseHeaders {
  readonly #service: Service;
  #clusterText = '';
  #clusterId = 0n;
  readonly #countsLag: boolean;

  /** @param countsLag Whether a node that applies nothing counts as cut off. */
  constructor(service: Service, countsLag = true) {
    this.#countsLag = countsLag;
    this.#service = service;
  }

  /** Builds a response header. `revision` defaults to this node's current revision. */
  header(revision?: number): ResponseHeader {
    const summary = this.#service.summary();
    if (summary.clusterId !== this.#clusterText) {
      this.#clusterText = summary.clusterId;
      this.#clusterId = BigInt(summary.clusterId);
    }
    return {
      cluster_id: this.#clusterId,
      member_id: BigInt(summary.nodeId),
      revision: revision ?? summary.revision,
      raft_term: summary.term,
    };
  }

  /** True if the node has had no leader for longer than a normal election. */
  get isCutOff(): boolean {
    const { leader, isElecting = false, isLeftBehind = false } = this.#service.summary();
    return (leader === 0 && !isElecting) || (isLeftBehind && this.#countsLag);
  }

  /**
   * Rejects the call if the client set `hasleader` and this node is cut off. etcd's Go client never retries a
   * watch or a keep-alive after this error, so an election must not cause it.
   * @throws GrpcError
   */
  requireLeader(context: CallContext): void {
    if (context.metadata('hasleader') === 'true' && this.isCutOff) {
      throw etcdError('NoLeader');
    }
  }
}

/**
 * Returns a call's options, including its timeout and the caller's identity.
 * @throws KvError UNAUTHENTICATED, or UNAVAILABLE if the token is not yet verified; streams must use
 * `resolveCallOptions`
 */
export function callOptionsOf(service: Service, context: CallContext): CallOptions {
  const getIdentity = context.asker ?? identifyCaller(service, context);
  if (getIdentity instanceof Promise)
    throw new KvError('UNAVAILABLE', 'token verification is still in progress; retry');
  return optionsOf(context, getIdentity);
}

/**
 * Like `callOptionsOf`, but waits for token verification. Streams call it for each new operation.
 * @throws (or rejects with) KvError
 */
export function resolveCallOptions(service: Service, context: CallContext): MaybePromise<CallOptions> {
  const getIdentity = identifyCaller(service, context);
  return getIdentity instanceof Promise
    ? getIdentity.then((resolved) => optionsOf(context, resolved))
    : optionsOf(context, getIdentity);
}

/**
 * Returns the options of one keep-alive. Its token may have expired, because etcd's clients do not log in
 * again for a keep-alive, and would lose their leases. The stream's deadline does not apply.
 * @throws KvError UNAUTHENTICATED
 */
export async function keepAliveOptionsOf(service: Service, context: CallContext): Promise<CallOptions> {
  const getIdentity = await identifyCaller(service, context, true);
  return { identity: getIdentity(), caller: context.caller, request: context.request, needsLeaseKeys: true };
}

function optionsOf(
  { timeoutMs, responseMemory, caller, request }: CallContext,
  getIdentity: IdentityGetter,
): CallOptions {
  return { timeoutMs, identity: getIdentity(), caller, responseMemory, request };
}

/**
 * Converts a client key to a stored key.
 * @throws GrpcError if the key is empty
 */
export function storedKeyOf(key: Uint8Array): Uint8Array {
  if (key.length === 0) throw etcdError('EmptyKey');
  return storedKey(key);
}

/** Converts etcd's `range_end` to a stored key. Returns undefined for a single-key request. */
export function storedEndOf(end: Uint8Array): Uint8Array | undefined {
  if (end.length === 0) return undefined;
  // A single zero byte means no upper bound.
  return end.length === 1 && end[0] === 0 ? USER_SPACE_END : storedKey(end);
}

/** Converts a stored range end back to etcd's `range_end`. */
export function toEtcdRangeEnd(end: Uint8Array | undefined): Uint8Array {
  if (end === undefined) return NO_BYTES;
  return compareKeys(end, USER_SPACE_END) >= 0 ? Uint8Array.of(0) : userKey(end);
}

/** Converts a record to etcd's KeyValue. `key` and `value` may be views of the record's memory. */
export function keyValueOf(record: StoredRecord, keysOnly = false): KeyValue {
  return {
    key: userKey(record.key),
    create_revision: record.createRevision,
    mod_revision: record.modRevision,
    version: record.version,
    value: keysOnly ? NO_BYTES : record.value,
    lease: BigInt.asIntN(64, record.lease),
  };
}

const ANONYMOUS: IdentityGetter = () => undefined;

/**
 * Identifies the caller from a token in the call's metadata, or from the client certificate.
 *
 * Invariants:
 * - A unary call's token is verified once, before the method starts.
 * - A rejected token fails the call only when the method requests the identity, so errors have the same
 *   precedence as in etcd.
 * - Identification is synchronous unless a token needs verification.
 */
function identifyCaller(
  service: Service,
  context: CallContext,
  acceptsExpired = false,
): MaybePromise<IdentityGetter> {
  const header = context.metadata('token') ?? context.metadata('authorization');
  if (header === undefined) {
    const certIdentity = certificateUser(service, context.caller);
    return certIdentity === undefined ? ANONYMOUS : () => certIdentity;
  }
  try {
    const found = service.auth.identify(parseBearerToken(header), { caller: context.caller, acceptsExpired });
    return found instanceof Promise ? found.then((identity) => () => identity, deferError) : () => found;
  } catch (error) {
    return deferError(error);
  }
}

/** Rejects if the caller may not send a large request (request_budget.ts). */
export async function admitCaller(service: Service, context: CallContext): Promise<void> {
  if (!service.auth.isEnforced()) return;
  const identity = (await identifyCaller(service, context))();
  await requireLogin(service, { identity, caller: context.caller, request: context.request });
}

/** Wraps a service so that its unary methods identify the caller before they run. */
export function withCallerIdentity({ name, methods }: ServiceTable, service: Service): ServiceTable {
  const wrapMethod = (method: Method): Method => {
    if (method.kind !== 'unary') return method;
    return {
      ...method,
      handle(request, context) {
        const getIdentity = identifyCaller(service, context);
        if (getIdentity instanceof Promise)
          return getIdentity.then((resolved) => {
            context.asker = resolved;
            return method.handle(request, context);
          });
        context.asker = getIdentity;
        return method.handle(request, context);
      },
    };
  };
  return { name, methods: methods.map(wrapMethod) };
}

const deferError =
  (error: unknown): IdentityGetter =>
  () => {
    throw error;
  };

const CHECK_INTERVAL_MS = 1_000;

/**
 * Ends streams that require a leader (`hasleader`) once the node has had none for a while, so that the client
 * fails over. The delay lets streams survive a normal election.
 */
export class LeaderCheck {
  readonly #timer: TimerHandle | undefined;

  /** @throws GrpcError NoLeader if the client requires a leader and the node is cut off */
  constructor(
    headers: ResponseHeaders,
    context: CallContext,
    ports: Ports,
    onLeaderLost: (error: GrpcError) => void,
  ) {
    if (context.metadata('hasleader') !== 'true') return;
    headers.requireLeader(context);
    this.#timer = ports.timers.every(CHECK_INTERVAL_MS, () => {
      if (headers.isCutOff) onLeaderLost(etcdError('NoLeader'));
    });
  }

  /** Stops the check. Call it when the stream ends. */
  end(): void {
    this.#timer?.cancel();
  }
}
