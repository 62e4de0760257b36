/** The stages of a write on the leader, as log fields and as spans. */
import type { Attributes, Span, Tracer } from '../foundation/observability/tracing/tracer.ts';

/**
 * The times at which a write passed each stage on the leader, by its monotonic clock. 0 means that the stage
 * was not reached.
 *
 * This object is allocated only for slow or traced writes. Other writes keep plain numbers in the proposal
 * queue.
 */
export interface WriteStages {
  /** When the write was queued. */
  readonly queuedMs: number;
  /** When the write was proposed as part of a log entry. */
  readonly proposedMs: number;
  /** When the entry became durable in the local log. */
  readonly loggedMs: number;
  /** When the entry was committed. */
  readonly committedMs: number;
  readonly appliedMs: number;
  /** The entry's log index. */
  readonly index: number;
  /**
   * For a traced write, when each peer acknowledged the entry. Acknowledgements after the write finished are
   * omitted.
   */
  readonly acknowledged?: readonly Acknowledgement[] | undefined;
}

/** When a peer acknowledged a write's log entry, by the leader's monotonic clock. */
export interface Acknowledgement {
  readonly node: number;
  readonly atMs: number;
}

/** A completed stage, or the stage in which the write timed out. */
export interface Stage {
  readonly name: 'wait' | 'log' | 'majority' | 'apply';
  readonly startMs: number;
  readonly endMs: number;
}

/**
 * Returns a write's stages as consecutive intervals. Omits the log stage if the entry committed before the
 * local append finished, since the write did not wait for it.
 */
function stagesOf(stages: WriteStages, endedMs: number): readonly Stage[] {
  const { queuedMs, proposedMs, loggedMs, committedMs, appliedMs } = stages;
  const isLogWaitedFor = committedMs === 0 || (loggedMs !== 0 && loggedMs <= committedMs);
  const ends: readonly (readonly [Stage['name'], number])[] = [
    ['wait', proposedMs],
    ...(isLogWaitedFor ? ([['log', loggedMs]] as const) : []),
    ['majority', committedMs],
    ['apply', appliedMs],
  ];
  const intervals: Stage[] = [];
  let startMs = queuedMs;
  for (const [name, atMs] of ends) {
    const endMs = atMs === 0 ? endedMs : atMs;
    intervals.push({ name, startMs, endMs });
    if (atMs === 0) break;
    startMs = endMs;
  }
  return intervals;
}

/** Returns log fields with the duration of each stage in milliseconds and the entry's index. */
export function stageTimes(stages: WriteStages, endedMs: number): Readonly<Record<string, number>> {
  const times = stagesOf(stages, endedMs).map(({ name, startMs, endMs }): [string, number] => [
    `${name}Ms`,
    Math.round(endMs - startMs),
  ]);
  return Object.fromEntries(stages.index === 0 ? times : [...times, ['index', stages.index]]);
}

/**
 * Records the stages of a write as child spans of its call. The local log append and replication overlap in
 * time.
 *
 * Omits stages that the write never reached. An unfinished stage ends at `endMs`.
 */
export function traceStages(
  tracer: Tracer,
  { context: parent }: Span,
  stages: WriteStages,
  endMs: number,
  node: Attributes,
): void {
  const { queuedMs, proposedMs, loggedMs, committedMs, appliedMs, index, acknowledged = [] } = stages;
  const attributes = index === 0 ? node : { ...node, 'kvorum.log.index': index };
  const add = (name: string, startMs: number, untilMs: number, parentContext = parent): Span | undefined => {
    const span = tracer.start(name, { kind: 'internal', parent: parentContext, startMs, attributes });
    span?.end(undefined, untilMs === 0 ? endMs : untilMs);
    return span;
  };
  add('wait for a log entry', queuedMs, proposedMs);
  if (proposedMs === 0) return;
  // Omit the local append if the followers formed a quorum without it and it has not finished.
  if (loggedMs !== 0 || committedMs === 0) add('write the log', proposedMs, loggedMs);
  const replication = add('replicate to a majority', proposedMs, committedMs);
  for (const { node: id, atMs } of acknowledged)
    add(`write the log of node ${id}`, proposedMs, atMs, replication?.context);
  if (committedMs !== 0) add('apply', committedMs, appliedMs);
}
