/**
 * What stands around every call of the service, whichever door it came through: limits that may refuse it, and hooks that count, time or trace it.
 *
 * Who asks is checked further in, where the state is (node/auth_gate.ts): a check out here would be about another moment than the call. What stands here is told who asks.
 *
 * Invariants: `end` is called exactly once for each `begin` that did not throw, in the opposite order, when the call has its outcome; a call that is refused here does not reach the service; with
 * nothing to put around it the service is handed on as it is, and costs nothing more.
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
  /** As the service calls it: `write`, `get`, `auth.authenticate`, `leases.keepAlive`, ... */
  readonly operation: string;
  /** Who asks; undefined: nobody. */
  readonly identity: Identity | undefined;
  /** How the call has come to this node; undefined: from within the process. */
  readonly caller: Caller | undefined;
  /** Its id and trace, where it has any. */
  readonly context?: RequestContext | undefined;
  /** Of the middleware that traces it. */
  span?: Span | undefined;
  /** At its end: where the time of a write went, if that was slow or traced, and this node led. */
  readonly stages?: WriteStages | undefined;
  /** Its first argument: a request, or the bytes of a command. Doors never reuse the bytes of a command. */
  readonly request: unknown;
  /** The decoded request of a `write`. Middleware must not change it. */
  readonly command?: Command | undefined;
  /** On the monotonic clock. */
  readonly startedMs: number;
}

export interface Middleware {
  /** Before the call. What it throws (a KvError) refuses it. */
  begin?(call: ServiceCall): void;
  /**
   * After the call. `error`: what it failed with; undefined: it did not, and `answer` is what it gave (a FailedResult for a write that was refused in apply), to be looked at in this turn. Must
   * not throw.
   */
  end?(call: ServiceCall, tookMs: number, error: unknown, answer: unknown): void;
}

type CallOptionsOf<Args extends readonly unknown[]> = (...args: Args) => CallOptions | undefined;

/** Where calls have their options. */
const none = (_?: unknown): undefined => undefined;
const first = (options?: CallOptions): CallOptions | undefined => options;
const second = (_: unknown, options?: CallOptions): CallOptions | undefined => options;
const third = (_: unknown, __: unknown, options?: CallOptions): CallOptions | undefined => options;

/**
 * The service with `around` put around each of its calls, the first outermost. What doors ask on their own account, at every turn, and which costs nothing, is handed on as it is: `knownMembers`,
 * `summary`, `quotas.inForce`, `auth.identifyCertificate`.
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

/** What middleware is told; most of it is found out only when somebody looks. */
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
    // A request may make several calls with the same options.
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
    // A promise of what the method promised.
    return ended as Answer;
  }

  #end(call: ServiceCall, begun: number, error: unknown, answer: unknown): void {
    const tookMs = this.#clock.monotonicMs() - call.startedMs;
    for (let at = begun - 1; at >= 0; at--) this.#around[at]?.end?.(call, tookMs, error, answer);
  }
}
