/**
 * Records the stages of a write as child spans of its call. The local log append and replication overlap in
 * time.
 */
import type { Attributes, Span, Tracer } from '../foundation/observability/tracing/tracer.ts';
import type { WriteStages } from './write_stages.ts';

/** Omits stages that the write never reached. An unfinished stage ends at `endMs`. */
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
