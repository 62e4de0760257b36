/**
 * Validates the progress that a handler reports, and writes what a worker's call cannot carry.
 *
 * The call takes a number or a short string. The worker writes any other value into its claim itself, as
 * text, which a node of release 0.9.0 ignores.
 */
import { jsonCodec } from '../../client/codecs.ts';
import { transactionInternalsOf } from '../../client/internals.ts';
import { invalidArgument } from '../../foundation/errors.ts';
import {
  type ActiveRecord,
  activeRecordOf,
  isProgress,
  MAX_PROGRESS_BYTES,
} from '../../layer_rules/queue/job_keys.ts';
import { lacksRoom } from './admin.ts';
import type { QueueContext } from './context.ts';

export type Report = Pick<ActiveRecord, 'progress' | 'progressJson'>;

/** @throws KvError INVALID_ARGUMENT */
export function reportOf(value: unknown): Report {
  if (isProgress(value)) return { progress: value };
  const bytes = jsonCodec<unknown>().encode(value);
  const progressJson = Buffer.from(bytes).toString();
  if (Buffer.byteLength(progressJson) <= MAX_PROGRESS_BYTES) return { progressJson };
  throw invalidArgument(
    `the argument of progress has ${Buffer.byteLength(progressJson)} bytes as JSON, and the limit is ${MAX_PROGRESS_BYTES}`,
  );
}

/** Does nothing unless the claim is held. */
export async function writeProgress(
  queue: QueueContext,
  { id, fence }: { readonly id: string; readonly fence: number },
  progressJson: string,
): Promise<void> {
  try {
    await queue.transaction(async (tx) => {
      const active = await tx.getEntry(['active', id]);
      if (active?.createRevision !== fence) return;
      const record: ActiveRecord = { ...activeRecordOf(active.value), progress: undefined, progressJson };
      transactionInternalsOf(tx).write([queue.moves.put(['active', id], record)]);
    });
  } catch (error) {
    // Workers must be able to drain a full queue, so a report without room is left out.
    if (!lacksRoom(error)) throw error;
  }
}
