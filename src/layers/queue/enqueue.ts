/**
 * Adds jobs. It needs only plain writes, so it works with nodes of every release.
 *
 * Invariant: a job gets its id and its payload's bytes within the call, before any wait.
 */
import type { TransactionInternals } from '../../client/internals.ts';
import { invalidArgument } from '../../foundation/errors.ts';
import type { Operation, PutOp } from '../../kv/model/command.ts';
import { generatedId, turnOf } from '../../wire/queue/job_keys.ts';
import { when } from '../../wire/queue/job_moves.ts';
import type { QueueLink } from './link.ts';
import type { EnqueueOptions } from './types.ts';

/** The time and sequence number of each producer's last job, which keep its order if the clock steps. */
const lastIds = new WeakMap<object, { ms: number; sequence: number }>();

export interface Addition {
  readonly id: string;
  readonly hasOwnId: boolean;
  /** Whether `writes` needs the store's time. */
  readonly isTimed: boolean;
  writes(): PutOp[];
}

/**
 * REQUIRES: each option is valid.
 * @param producer The jobs of one producer keep their order.
 * @throws KvError INVALID_ARGUMENT
 */
export function additionOf(
  queue: QueueLink,
  payload: Uint8Array,
  options: EnqueueOptions,
  producer: object = queue.core,
): Addition {
  const { core } = queue;
  const { delayMs = 0, priority = 0, rememberMs = 0 } = options;
  const runAtMs = options.runAt === undefined ? undefined : Number(options.runAt);
  if (runAtMs !== undefined && delayMs > 0) throw invalidArgument('a job takes either delayMs or runAt');
  if (rememberMs > 0 && options.id === undefined) throw invalidArgument('rememberMs needs an id');
  const [last, ms] = [lastIds.get(producer), queue.time.nowMs()];
  const next = last && last.ms >= ms ? { ms: last.ms, sequence: last.sequence + 1 } : { ms, sequence: 0 };
  lastIds.set(producer, next);
  const order = turnOf(next.ms, next.sequence);
  const id = options.id ?? generatedId(order, core.ports.random.bytes(9));
  const turn = options.id === undefined ? undefined : order;
  return {
    id,
    hasOwnId: options.id !== undefined,
    isTimed: delayMs > 0 || runAtMs !== undefined,
    writes() {
      const nowMs = queue.time.nowMs();
      const dueMs = runAtMs ?? nowMs + delayMs;
      const isDelayed = dueMs > nowMs;
      const job = { id, payload, atMs: isDelayed ? dueMs : next.ms, isDelayed, priority, turn, rememberMs };
      return queue.moves.add(job, nowMs);
    },
  };
}

/** Adds the jobs in one transaction. Returns false if the last one's id was taken. */
export async function addJobs(queue: QueueLink, additions: readonly Addition[]): Promise<boolean> {
  if (additions.some(({ isTimed }) => isTimed) && !queue.time.isSynced) await queue.time.sync();
  const operations: Operation[] = [];
  const ownIds = new Set<string>();
  for (const { id, hasOwnId, writes } of additions) {
    if (!hasOwnId) operations.push(...writes());
    else if (!ownIds.has(id)) operations.push(when(queue.moves.isFree(id), writes()));
    if (hasOwnId) ownIds.add(id);
  }
  return operations.length > 0 && (await queue.commit(operations)).at(-1) === true;
}

export function addInTransaction(queue: QueueLink, tx: TransactionInternals, addition: Addition): void {
  const { id, hasOwnId, isTimed, writes } = addition;
  const needsTime = isTimed && !queue.time.isSynced;
  if (!hasOwnId && !needsTime) return tx.write(writes());
  const keys = hasOwnId ? queue.moves.isFree(id).map(({ key }) => key) : [];
  tx.beforeCommit(async () => {
    const [records] = await Promise.all([
      Promise.all(keys.map((key) => tx.stored(key))),
      needsTime && queue.time.sync(),
    ]);
    return () => {
      if (keys.every((key, at) => !tx.exists(key, records[at]))) tx.write(writes());
    };
  });
}
