/** What the gRPC calls of one connection share, and the context that each call gives its method. */
import type { Caller } from '../../service/caller.ts';
import type { RequestContext } from '../../service/request_context.ts';
import type { ResponseMemory } from '../../service/service.ts';
import { findHeader, type RequestHead } from '../http2/request_head.ts';
import { LazySignal } from '../lazy_signal.ts';
import type { RequestBudget } from '../request_budget.ts';
import { requestContextOf } from '../request_contexts.ts';
import type { GrpcCounts } from './grpc_counts.ts';
import type { CallContext } from './method.ts';
import { timeoutMsOf } from './status.ts';

const MAX_TIMEOUT_MS = 24 * 3_600_000;

export interface CallHost {
  /** The methods and their metrics. */
  readonly counts: GrpcCounts;
  readonly maxMessageBytes: number;
  readonly maxValues: number;
  readonly budget: RequestBudget;
  /** Calls whose handlers are still running, even if the client has disconnected. */
  readonly running: RunningCalls;
  /** The local address that the client connected to. */
  readonly reachedAt?: string | undefined;
  readonly caller?: Caller | undefined;
  /** The memory budget for large responses. */
  readonly room?: ResponseMemory | undefined;
  /** Rejects if the caller may not send a large request. */
  admit(context: CallContext): Promise<void>;
  /** Logs an internal error. */
  onError(error: unknown, requestId?: string): void;
}

/** Limits concurrent handlers. A handler counts until it ends, even after a reset or disconnect. */
export class RunningCalls {
  readonly #limit: number;
  #count = 0;

  constructor(limit: number) {
    this.#limit = limit;
  }

  get count(): number {
    return this.#count;
  }

  begin(): boolean {
    if (this.#count >= this.#limit) return false;
    this.#count++;
    return true;
  }

  end(): void {
    this.#count--;
  }
}

export class GrpcContext extends LazySignal implements CallContext {
  readonly timeoutMs: number | undefined;
  readonly reachedAt: string | undefined;
  readonly caller: Caller | undefined;
  readonly room: ResponseMemory | undefined;
  readonly request: RequestContext | undefined;
  readonly #head: RequestHead;

  /** @throws GrpcError */
  constructor(head: RequestHead, { reachedAt, caller, room }: CallHost) {
    super();
    this.#head = head;
    this.reachedAt = reachedAt;
    this.caller = caller;
    this.room = room;
    this.request = requestContextOf((name) => findHeader(head.fields, name));
    const timeout = findHeader(head.fields, 'grpc-timeout');
    this.timeoutMs = timeout === undefined ? undefined : Math.min(timeoutMsOf(timeout), MAX_TIMEOUT_MS);
  }

  metadata(name: string): string | undefined {
    return findHeader(this.#head.fields, name);
  }
}
