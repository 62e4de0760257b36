/**
 * Retries calls that could not reach a leader. etcd holds such calls until there is a leader, and its clients
 * never retry writes themselves.
 *
 * Invariants:
 * - A call is retried only if it definitely had no effect.
 * - Retries stop at the client's deadline or etcd's request timeout, or when the client disconnects or the
 *   listener closes.
 */
import { backoffOrThrow } from '../../../client/recipes/waiting.ts';
import { type ErrorCode, KvError } from '../../../foundation/errors.ts';
import type { Ports } from '../../../foundation/ports.ts';
import type { CallContext, Method, ServiceTable, UnaryMethod } from '../method.ts';

/** etcd's request timeout: five seconds plus two election timeouts. */
const RETRY_TIMEOUT_MS = 7_000;
/** Error codes for a leader that is unreachable, unknown or has changed. */
const NO_LEADER_CODES: ReadonlySet<ErrorCode> = new Set(['UNAVAILABLE', 'NO_LEADER', 'NOT_LEADER']);
/**
 * Reads are not retried here. They already wait for a leader (read_barrier.ts), and their responses may
 * be short-lived views.
 */
const READ_METHODS: ReadonlySet<string> = new Set(['Range']);

/** Adds retries to a service's unary methods. */
export function retryingService({ name, methods }: ServiceTable, ports: Ports): ServiceTable {
  const withRetry = (method: Method): Method =>
    method.kind === 'unary' && !READ_METHODS.has(method.name) ? retryWithoutLeader(method, ports) : method;
  return { name, methods: methods.map(withRetry) };
}

function retryWithoutLeader(method: UnaryMethod, ports: Ports): UnaryMethod {
  return {
    ...method,
    handle(request, context) {
      const startedMs = ports.clock.monotonicMs();
      const result = method.handle(request, context);
      if (!(result instanceof Promise)) return result;
      return result.catch((error: unknown) => {
        const deadlineMs = startedMs + Math.min(RETRY_TIMEOUT_MS, context.timeoutMs ?? RETRY_TIMEOUT_MS);
        return retryUntilDeadline(error, () => method.handle(request, context), context, deadlineMs, ports);
      });
    },
  };
}

/** Retries one request of a stream. The stream's deadline does not apply to it. */
export function retryInStream<T>(attempt: () => Promise<T>, context: CallContext, ports: Ports): Promise<T> {
  const deadlineMs = ports.clock.monotonicMs() + RETRY_TIMEOUT_MS;
  return attempt().catch((error: unknown) => retryUntilDeadline(error, attempt, context, deadlineMs, ports));
}

async function retryUntilDeadline<T>(
  firstError: unknown,
  attempt: () => T | Promise<T>,
  { signal }: CallContext,
  deadlineMs: number,
  ports: Ports,
): Promise<T> {
  for (let error = firstError; ;) {
    if (!hadNoLeader(error) || ports.clock.monotonicMs() >= deadlineMs) throw error;
    await backoffOrThrow(error, signal, ports);
    if (signal.aborted) throw error;
    try {
      return await attempt();
    } catch (next) {
      error = next;
    }
  }
}

const hadNoLeader = (error: unknown): boolean =>
  error instanceof KvError && NO_LEADER_CODES.has(error.code) && !error.maybeApplied;
