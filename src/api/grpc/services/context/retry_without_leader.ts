/**
 * Retries calls that could not reach a leader. etcd holds such calls until there is a leader, and its clients
 * never retry writes themselves.
 *
 * Invariants:
 * - A call is retried only if it definitely had no effect.
 * - Retries stop at the client's deadline or etcd's request timeout, or when the client disconnects or the
 *   door closes.
 */
import { type ErrorCode, KvError } from '../../../../errors.ts';
import type { Ports } from '../../../../ports.ts';
import { pauseAfter } from '../../../../recipes/retry_backoff.ts';
import type { CallContext, Method, ServiceTable, UnaryMethod } from '../../method.ts';

/** etcd's request timeout: five seconds plus two election timeouts. */
const GIVE_UP_MS = 7_000;
/** Error codes for a leader that is unreachable, unknown or has changed. */
const WITHOUT_LEADER: ReadonlySet<ErrorCode> = new Set(['UNAVAILABLE', 'NO_LEADER', 'NOT_LEADER']);
/**
 * Reads are not retried here. They already wait for a leader (node/read_barrier.ts), and their responses may
 * be short-lived views.
 */
const READS: ReadonlySet<string> = new Set(['Range']);

/** Adds retries to a service's unary methods. Streams are not retried, because clients reopen them. */
export function retryingService({ name, methods }: ServiceTable, ports: Ports): ServiceTable {
  const patient = (method: Method): Method =>
    method.kind === 'unary' && !READS.has(method.name) ? retryWithoutLeader(method, ports) : method;
  return { name, methods: methods.map(patient) };
}

function retryWithoutLeader(method: UnaryMethod, ports: Ports): UnaryMethod {
  return {
    ...method,
    handle(request, context) {
      const startedMs = ports.clock.monotonicMs();
      const answer = method.handle(request, context);
      if (!(answer instanceof Promise)) return answer;
      return answer.catch((error: unknown) => {
        const endMs = startedMs + Math.min(GIVE_UP_MS, context.timeoutMs ?? GIVE_UP_MS);
        return goOn(error, () => method.handle(request, context), context, endMs, ports);
      });
    },
  };
}

async function goOn(
  first: unknown,
  attempt: () => object | Promise<object>,
  { signal }: CallContext,
  endMs: number,
  ports: Ports,
): Promise<object> {
  for (let error = first; ; ) {
    if (!hadNoLeader(error) || ports.clock.monotonicMs() >= endMs) throw error;
    await pauseAfter(error, signal, ports);
    if (signal.aborted) throw error;
    try {
      return await attempt();
    } catch (next) {
      error = next;
    }
  }
}

const hadNoLeader = (error: unknown): boolean =>
  error instanceof KvError && WITHOUT_LEADER.has(error.code) && !error.maybeApplied;
