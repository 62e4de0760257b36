/**
 * Checks what a replica in an application promises beyond any client:
 * - Once a write has returned, all callers in that process see it at every level.
 * - A weak read sees every revision that anyone had seen `maxStaleMs` before it began.
 * - At the end, each living replica holds the cluster's records.
 */
import {
  isWrite,
  type OperationRecord,
  type Violation,
  Violations,
  type WatcherRecord,
} from '../events/observations.ts';

/** One process that has opened a replica. Its callers share the object. */
export interface ReplicaProcess {
  readonly maxStaleMs: number;
  /** The milliseconds that its clock counts in one of the recorder's. */
  readonly clockRate: number;
}

/** All records of a replica and of the cluster at one revision, as text and in key order. */
export interface ReplicaEnd {
  readonly name: string;
  readonly revision: number;
  readonly rows: readonly string[];
  readonly clusterRows: readonly string[];
}

export interface ReplicaRecord {
  /** By the caller's name. */
  readonly processOf: ReadonlyMap<string, ReplicaProcess>;
  readonly ends: readonly ReplicaEnd[];
}

export function checkReplicas(
  operations: readonly OperationRecord[],
  watchers: readonly WatcherRecord[],
  { processOf, ends }: ReplicaRecord,
): readonly Violation[] {
  const own = new Violations('replica own write');
  const stale = new Violations('replica staleness');
  const done = operations.filter(({ outcome }) => outcome === 'ok');
  const seen = [
    ...done.map(({ settledMs, revision }) => ({ atMs: settledMs, revision })),
    ...watchers.flatMap(({ batches }) => batches),
  ];
  const local = done.filter(({ client }) => processOf.has(client));
  const writes = local.filter(isWrite);
  for (const read of local) {
    if (isWrite(read) || read.atRevision !== 0) continue;
    const { id, client, level, revision, invokedMs } = read;
    const replica = processOf.get(client)!;
    const details = { operation: id, client, revision };
    const shows = `${level} read ${id} shows revision ${revision}`;
    // Within one instant, only the calls of one caller have a known order.
    const isEarlier = (write: OperationRecord): boolean =>
      write.client === client ? write.id < id : write.settledMs < invokedMs;
    const missed = writes.find(
      (write) => write.revision > revision && processOf.get(write.client) === replica && isEarlier(write),
    );
    if (missed !== undefined)
      own.add(`${shows}, but write ${missed.id} had returned revision ${missed.revision}`, details);
    const limitMs = replica.maxStaleMs / replica.clockRate;
    const newer = seen.find((one) => one.revision > revision && one.atMs < invokedMs - limitMs);
    if (newer === undefined) continue;
    const age = `${Math.round(invokedMs - newer.atMs)} ms before, and maxStaleMs is ${replica.maxStaleMs}`;
    stale.add(`${shows}, but ${newer.revision} was known ${age}`, details);
  }
  return [...own.list, ...stale.list, ...checkEnds(ends)];
}

function checkEnds(ends: readonly ReplicaEnd[]): readonly Violation[] {
  const violations = new Violations('replica state');
  for (const { name, revision, rows, clusterRows } of ends) {
    const longer = rows.length > clusterRows.length ? rows : clusterRows;
    const at = longer.findIndex((_, index) => rows[index] !== clusterRows[index]);
    if (at < 0) continue;
    const difference = `${rows[at] ?? 'nothing'} where the cluster has ${clusterRows[at] ?? 'nothing'}`;
    violations.add(`at revision ${revision}, ${name} has ${difference}`, { name, revision });
  }
  return violations.list;
}
