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
import { asError } from '../foundation/errors.ts';
import type { Span } from '../foundation/observability/tracing/tracer.ts';
import type { Clock } from '../foundation/ports.ts';
import type { Command } from '../kv/model/command.ts';
import type { Caller } from './caller.ts';
import type { Identity } from './identity.ts';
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
  /** The call's second argument, such as the limits of a quota. It may be a password. */
  readonly argument?: unknown;
  /** The decoded request of a `write`. Middleware must not change it. */
  readonly command?: Command | undefined;
  /** The start time of the call, on the monotonic clock. */
  readonly startedMs: number;
}

export interface Middleware {
  /** Runs before the call. Throw a `KvError` to reject the call. */
  begin?(call: ServiceCall): void;
  /**
   * Runs after the call. What it throws is logged. On success, `error` is undefined and `answer` is the
   * result, valid only during this event loop turn. A write rejected by the state machine has a
   * `FailedResult` as its `answer`.
   */
  end?(call: ServiceCall, tookMs: number, error: unknown, answer: unknown): void;
}

export interface PipelineOptions {
  /** The result of `maxCommandItems` for this node's limits. */
  readonly maxItems?: number;
  /** Receives what an `end` hook throws. Default: a process warning. */
  readonly onError?: ((error: unknown) => void) | undefined;
}

type CallOptionsOf<Args extends readonly unknown[]> = (...args: Args) => CallOptions | undefined;

/** Selectors that pick the `CallOptions` out of a method's arguments, by position. */
const firstArg = (options?: CallOptions): CallOptions | undefined => options;
const secondArg = (_: unknown, options?: CallOptions): CallOptions | undefined => options;
const thirdArg = (_: unknown, __: unknown, options?: CallOptions): CallOptions | undefined => options;

/**
 * Wraps each service method in the middleware, the first being outermost. Cheap lookups that doors make for
 * their own use bypass it: `knownMembers`, `summary`, `lineage`, `quotas.inForce`, `auth.isEnforced`
 * and `auth.identifyCertificate`.
 */
export function withMiddleware(
  service: Service,
  clock: Clock,
  middleware: readonly Middleware[],
  { maxItems, onError }: PipelineOptions = {},
): Service {
  if (middleware.length === 0) return service;
  const pipeline = new Pipeline(clock, middleware, onError);
  const intercepted =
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
      authenticate: intercepted('auth.authenticate', auth.authenticate.bind(auth), thirdArg),
      renew: intercepted('auth.renew', auth.renew.bind(auth), secondArg),
      identify: intercepted('auth.identify', auth.identify.bind(auth), secondArg),
      identifyCertificate: (commonName, caller) => auth.identifyCertificate(commonName, caller),
      isEnforced: () => auth.isEnforced(),
      admit: intercepted('auth.admit', auth.admit.bind(auth), firstArg),
      change: intercepted('auth.change', auth.change.bind(auth), secondArg),
      status: intercepted('auth.status', auth.status.bind(auth), firstArg),
      user: intercepted('auth.user', auth.user.bind(auth), secondArg),
      users: intercepted('auth.users', auth.users.bind(auth), firstArg),
      role: intercepted('auth.role', auth.role.bind(auth), secondArg),
      roles: intercepted('auth.roles', auth.roles.bind(auth), firstArg),
    },
    leases: {
      keepAlive: intercepted('leases.keepAlive', leases.keepAlive.bind(leases), secondArg),
      timeToLive: intercepted('leases.timeToLive', leases.timeToLive.bind(leases), thirdArg),
      list: intercepted('leases.list', leases.list.bind(leases), firstArg),
    },
    quotas: {
      set: intercepted('quotas.set', quotas.set.bind(quotas), thirdArg),
      remove: intercepted('quotas.remove', quotas.remove.bind(quotas), secondArg),
      list: intercepted('quotas.list', quotas.list.bind(quotas), firstArg),
      inForce: () => quotas.inForce(),
    },
    upgrade: {
      status: intercepted('upgrade.status', upgrade.status.bind(upgrade), firstArg),
      finish: intercepted('upgrade.finish', upgrade.finish.bind(upgrade), firstArg),
    },
    write: (bytes, options, command = tryDecodeCommand(bytes, maxItems)) =>
      pipeline.run<Parameters<Service['write']>, ReturnType<Service['write']>>(
        'write',
        write,
        [bytes, options, command],
        secondArg,
        command,
      ),
    get: intercepted('get', service.get.bind(service), secondArg),
    scan: intercepted('scan', service.scan.bind(service), secondArg),
    range: intercepted('range', service.range.bind(service), secondArg),
    rangePage: intercepted('rangePage', service.rangePage.bind(service), secondArg),
    watch: intercepted('watch', service.watch.bind(service), thirdArg),
    status: intercepted('status', service.status.bind(service), firstArg),
    knownMembers: () => service.knownMembers(),
    summary: () => service.summary(),
    lineage: () => service.lineage(),
    clusterStatus: intercepted('clusterStatus', service.clusterStatus.bind(service), firstArg),
    members: intercepted('members', service.members.bind(service), firstArg),
    memberAdd: intercepted('memberAdd', service.memberAdd.bind(service), secondArg),
    memberPromote: intercepted('memberPromote', service.memberPromote.bind(service), secondArg),
    memberUpdate: intercepted('memberUpdate', service.memberUpdate.bind(service), thirdArg),
    memberRemove: intercepted('memberRemove', service.memberRemove.bind(service), secondArg),
    moveLeader: intercepted('moveLeader', service.moveLeader.bind(service), secondArg),
    compact: intercepted('compact', service.compact.bind(service), secondArg),
    hash: intercepted('hash', service.hash.bind(service), secondArg),
    clusterHash: intercepted('clusterHash', service.clusterHash.bind(service), firstArg),
    snapshot: intercepted('snapshot', service.snapshot.bind(service), firstArg),
    archiveLog: intercepted('archiveLog', service.archiveLog.bind(service), secondArg),
    alarms: intercepted('alarms', service.alarms.bind(service), firstArg),
    changeAlarm: intercepted('changeAlarm', service.changeAlarm.bind(service), thirdArg),
  };
}

/** The `ServiceCall` passed to middleware. */
class Call implements ServiceCall {
  readonly operation: string;
  readonly startedMs: number;
  span: Span | undefined;
  command: Command | undefined;
  argument: unknown;
  readonly #request: unknown;
  readonly #options: CallOptions | undefined;

  constructor(operation: string, request: unknown, options: CallOptions | undefined, startedMs: number) {
    this.operation = operation;
    this.#request = request;
    this.#options = options;
    this.startedMs = startedMs;
  }

  get identity(): Identity | undefined {
    return this.#options?.identity;
  }

  get caller(): Caller | undefined {
    return this.#options?.caller;
  }

  get context(): RequestContext | undefined {
    return this.#options?.request;
  }

  get stages(): WriteStages | undefined {
    const stages = this.#options?.stages;
    // Ignore stages left by an earlier call that used the same options object.
    return stages !== undefined && stages.queuedMs >= this.startedMs ? stages : undefined;
  }

  get request(): unknown {
    return this.#request;
  }
}

class Pipeline {
  readonly #clock: Clock;
  /** Bound in advance, because V8 looks methods up slowly at a call that sees many classes. */
  readonly #middleware: readonly { begin: Middleware['begin']; end: Middleware['end'] }[];
  readonly #onError: (error: unknown) => void;

  constructor(
    clock: Clock,
    middleware: readonly Middleware[],
    onError = (error: unknown) => process.emitWarning(asError(error)),
  ) {
    this.#clock = clock;
    this.#onError = onError;
    this.#middleware = middleware.map((hook) => ({
      begin: hook.begin?.bind(hook),
      end: hook.end?.bind(hook),
    }));
  }

  run<Args extends readonly unknown[], Answer>(
    operation: string,
    method: (...args: Args) => Answer,
    args: Args,
    optionsOf: CallOptionsOf<Args>,
    command?: Command,
  ): Answer {
    const intercepted = new Call(operation, args[0], optionsOf(...args), this.#clock.monotonicMs());
    intercepted.command = command;
    intercepted.argument = args[1];
    let begunCount = 0;
    let answer: Answer;
    try {
      for (const hook of this.#middleware) {
        hook.begin?.(intercepted);
        begunCount++;
      }
      answer = method(...args);
    } catch (error) {
      this.#end(intercepted, begunCount, error, undefined);
      throw error;
    }
    if (!(answer instanceof Promise)) {
      this.#end(intercepted, begunCount, undefined, answer);
      return answer;
    }
    const ended = answer.then(
      (value: unknown) => {
        this.#end(intercepted, begunCount, undefined, value);
        return value;
      },
      (error: unknown) => {
        this.#end(intercepted, begunCount, error, undefined);
        throw error;
      },
    );
    // The cast is safe: this promise settles exactly like the method's own.
    return ended as Answer;
  }

  #end(call: ServiceCall, begunCount: number, error: unknown, answer: unknown): void {
    const tookMs = this.#clock.monotonicMs() - call.startedMs;
    for (let at = begunCount - 1; at >= 0; at--) {
      try {
        this.#middleware[at]?.end?.(call, tookMs, error, answer);
      } catch (thrown) {
        // The other hooks must release their counts, and a write that has happened must not appear to fail.
        this.#onError(thrown);
      }
    }
  }
}
