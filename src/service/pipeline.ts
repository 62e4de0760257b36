/**
 * The middleware pipeline around every service call, from any door: limits that may reject the call, and
 * hooks that count, time or trace it.
 *
 * Middleware sees the caller's identity but does not authorize it. That happens next to the state
 * (node/calls/auth/auth_gate.ts), because a check here could be stale by the time the call executes.
 *
 * Invariants:
 * - When a call completes, `end` is called exactly once for each `begin` that did not throw, in reverse
 *   order.
 * - A call rejected by middleware does not reach the service.
 * - Without middleware, the service is returned unwrapped and has no overhead.
 */
import type { Command } from '../kv/model/command.ts';
import type { Span } from '../observability/tracing/tracer.ts';
import type { Clock } from '../ports.ts';
import type { Identity } from '../security/identity.ts';
import type { Caller } from './caller.ts';
import type { RequestContext } from './request_context.ts';
import type { CallOptions, Service } from './service.ts';
import type { WriteStages } from './write_stages.ts';
import { tryDecodeCommand } from './written_command.ts';

export interface ServiceCall {
  /** The service method name, such as `write`, `get`, `auth.authenticate` or `leases.keepAlive`. */
  readonly operation: string;
  /** The caller's identity, or undefined if it is unauthenticated. */
  readonly identity: Identity | undefined;
  /** The connection that the call arrived on, or undefined for an in-process call. */
  readonly caller: Caller | undefined;
  /** The request id and trace context, if any. */
  readonly context?: RequestContext | undefined;
  /** The call's span, set by the tracing middleware. */
  span?: Span | undefined;
  /** The stage timings of a slow or traced write. Available in `end`, and only on the leader. */
  readonly stages?: WriteStages | undefined;
  /**
   * The call's first argument: a request object or an encoded command. Doors never reuse a command's buffer.
   */
  readonly request: unknown;
  /** The decoded request of a `write`. Middleware must not change it. */
  readonly command?: Command | undefined;
  /** The start time of the call, on the monotonic clock. */
  readonly startedMs: number;
}

export interface Middleware {
  /** Runs before the call. Throw a `KvError` to reject the call. */
  begin?(call: ServiceCall): void;
  /**
   * Runs after the call and must not throw. On success, `error` is undefined and `answer` is the result,
   * valid only during this event loop turn. A write rejected by the state machine has a `FailedResult` as its
   * `answer`.
   */
  end?(call: ServiceCall, tookMs: number, error: unknown, answer: unknown): void;
}

type CallOptionsOf<Args extends readonly unknown[]> = (...args: Args) => CallOptions | undefined;

/** Selectors that pick the `CallOptions` out of a method's arguments, by position. */
const none = (_?: unknown): undefined => undefined;
const first = (options?: CallOptions): CallOptions | undefined => options;
const second = (_: unknown, options?: CallOptions): CallOptions | undefined => options;
const third = (_: unknown, __: unknown, options?: CallOptions): CallOptions | undefined => options;

/**
 * Wraps each service method in the middleware, the first being outermost. Cheap lookups that doors make for
 * their own use bypass it: `knownMembers`, `summary`, `quotas.inForce` and `auth.identifyCertificate`.
 */
export function throughPipeline(service: Service, clock: Clock, around: readonly Middleware[]): Service {
  if (around.length === 0) return service;
  const pipeline = new Pipeline(clock, around);
  const told =
    <Args extends readonly unknown[], Answer>(
      operation: string,
      method: (...args: Args) => Answer,
      optionsOf: CallOptionsOf<Args>,
    ) =>
    (...args: Args): Answer =>
      pipeline.run(operation, method, args, optionsOf);
  const { auth, leases, quotas, upgrade } = service;
  const write = service.write.bind(service);
  return {
    auth: {
      authenticate: told('auth.authenticate', auth.authenticate.bind(auth), third),
      renew: told('auth.renew', auth.renew.bind(auth), second),
      identify: told('auth.identify', auth.identify.bind(auth), second),
      identifyCertificate: (commonName) => auth.identifyCertificate(commonName),
      change: told('auth.change', auth.change.bind(auth), second),
      status: told('auth.status', auth.status.bind(auth), first),
      user: told('auth.user', auth.user.bind(auth), second),
      users: told('auth.users', auth.users.bind(auth), first),
      role: told('auth.role', auth.role.bind(auth), second),
      roles: told('auth.roles', auth.roles.bind(auth), first),
    },
    leases: {
      keepAlive: told('leases.keepAlive', leases.keepAlive.bind(leases), second),
      timeToLive: told('leases.timeToLive', leases.timeToLive.bind(leases), third),
      list: told('leases.list', leases.list.bind(leases), first),
    },
    quotas: {
      set: told('quotas.set', quotas.set.bind(quotas), third),
      remove: told('quotas.remove', quotas.remove.bind(quotas), second),
      list: told('quotas.list', quotas.list.bind(quotas), first),
      inForce: () => quotas.inForce(),
    },
    upgrade: {
      status: told('upgrade.status', upgrade.status.bind(upgrade), first),
      finish: told('upgrade.finish', upgrade.finish.bind(upgrade), first),
    },
    write: (bytes, options, command = tryDecodeCommand(bytes)) =>
      pipeline.run<Parameters<Service['write']>, ReturnType<Service['write']>>(
        'write',
        write,
        [bytes, options, command],
        second,
        command,
      ),
    get: told('get', service.get.bind(service), second),
    scan: told('scan', service.scan.bind(service), second),
    range: told('range', service.range.bind(service), second),
    rangePage: told('rangePage', service.rangePage.bind(service), second),
    watch: told('watch', service.watch.bind(service), third),
    status: told('status', service.status.bind(service), none),
    knownMembers: () => service.knownMembers(),
    summary: () => service.summary(),
    clusterStatus: told('clusterStatus', service.clusterStatus.bind(service), first),
    members: told('members', service.members.bind(service), first),
    memberAdd: told('memberAdd', service.memberAdd.bind(service), second),
    memberPromote: told('memberPromote', service.memberPromote.bind(service), second),
    memberUpdate: told('memberUpdate', service.memberUpdate.bind(service), third),
    memberRemove: told('memberRemove', service.memberRemove.bind(service), second),
    moveLeader: told('moveLeader', service.moveLeader.bind(service), second),
    compact: told('compact', service.compact.bind(service), second),
    hash: told('hash', service.hash.bind(service), second),
    clusterHash: told('clusterHash', service.clusterHash.bind(service), first),
    snapshot: told('snapshot', service.snapshot.bind(service), first),
    archiveLog: told('archiveLog', service.archiveLog.bind(service), second),
    alarms: told('alarms', service.alarms.bind(service), first),
    changeAlarm: told('changeAlarm', service.changeAlarm.bind(service), third),
  };
}

/** The `ServiceCall` passed to middleware. Most properties are computed lazily. */
class Call<Args extends readonly unknown[]> implements ServiceCall {
  readonly operation: string;
  readonly startedMs: number;
  span: Span | undefined;
  command: Command | undefined;
  readonly #args: Args;
  readonly #optionsOf: CallOptionsOf<Args>;

  constructor(operation: string, args: Args, optionsOf: CallOptionsOf<Args>, startedMs: number) {
    this.operation = operation;
    this.#args = args;
    this.#optionsOf = optionsOf;
    this.startedMs = startedMs;
  }
  get identity(): Identity | undefined {
    return this.#optionsOf(...this.#args)?.identity;
  }
  get caller(): Caller | undefined {
    return this.#optionsOf(...this.#args)?.caller;
  }
  get context(): RequestContext | undefined {
    return this.#optionsOf(...this.#args)?.request;
  }
  get stages(): WriteStages | undefined {
    const stages = this.#optionsOf(...this.#args)?.stages;
    // Ignore stages left by an earlier call that used the same options object.
    return stages !== undefined && stages.queuedMs >= this.startedMs ? stages : undefined;
  }
  get request(): unknown {
    return this.#args[0];
  }
}

class Pipeline {
  readonly #clock: Clock;
  readonly #around: readonly Middleware[];

  constructor(clock: Clock, around: readonly Middleware[]) {
    this.#clock = clock;
    this.#around = around;
  }

  run<Args extends readonly unknown[], Answer>(
    operation: string,
    method: (...args: Args) => Answer,
    args: Args,
    optionsOf: CallOptionsOf<Args>,
    command?: Command,
  ): Answer {
    const told = new Call(operation, args, optionsOf, this.#clock.monotonicMs());
    told.command = command;
    let begun = 0;
    let answer: Answer;
    try {
      for (const one of this.#around) {
        one.begin?.(told);
        begun++;
      }
      answer = method(...args);
    } catch (error) {
      this.#end(told, begun, error, undefined);
      throw error;
    }
    if (!(answer instanceof Promise)) {
      this.#end(told, begun, undefined, answer);
      return answer;
    }
    const ended = answer.then(
      (value: unknown) => {
        this.#end(told, begun, undefined, value);
        return value;
      },
      (error: unknown) => {
        this.#end(told, begun, error, undefined);
        throw error;
      },
    );
    // The cast is safe: this promise settles exactly like the method's own.
    return ended as Answer;
  }

  #end(call: ServiceCall, begun: number, error: unknown, answer: unknown): void {
    const tookMs = this.#clock.monotonicMs() - call.startedMs;
    for (let at = begun - 1; at >= 0; at--) this.#around[at]?.end?.(call, tookMs, error, answer);
  }
}
