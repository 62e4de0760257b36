/**
 * Recovers the claims whose response never reached the worker.
 *
 * For example, the leader commits a claim of job A, and the connection breaks before the worker gets the
 * response. Without recovery, A would be blocked until the claim expires, and would lose one of its attempts.
 * There are three remedies:
 * - A retry of the call gets the jobs that the original call claimed.
 * - If a later call lists the worker's claims (`held`) without this one, the job goes back to the queue.
 * - If the claim has expired before the retry arrives, the job gets its attempt refunded.
 *
 * Invariant: a job that a live worker never received uses up no attempt.
 */
import { fieldsOf } from '../../foundation/is_object.ts';
import type { Operation, TxnOp } from '../../kv/model/command.ts';
import { activeRecordOf, attemptsOf, placesOf } from '../../layer_rules/queue/job_keys.ts';
import { linePlaceOf, when } from '../../layer_rules/queue/job_moves.ts';
import { type LapsedClaim, lapsedClaimsOf, notesOf } from '../../layer_rules/queue/job_notes.ts';
import { MAX_CALL_JOBS } from '../../layer_rules/queue/work_codec.ts';
import { MAX_CALL_BYTES, nameOf, type PendingCall } from './pending_call.ts';
import type { Entry, QueueStore } from './queue_store.ts';

/**
 * Handles the jobs that were assigned in a response that never reached the worker. A retry of that call gets
 * them again. If a later call shows that the worker does not hold them, they return to the queue.
 */
export async function settleLostClaims(store: QueueStore, calls: readonly PendingCall[]): Promise<void> {
  const unsure = calls.filter(({ mayHaveLostClaims }) => mayHaveLostClaims);
  if (unsure.length === 0) return;
  const retries = new Map(unsure.filter(({ request }) => request.isRetry).map((call) => [call.name, call]));
  const byWorker = new Map(unsure.map(({ request }) => [request.worker, request]));
  let batch = store.batch();
  const add = async (id: string, move: TxnOp | undefined): Promise<void> => {
    if (batch.isFull || batch.has(id)) {
      await store.commit(batch);
      batch = store.batch();
    }
    if (move !== undefined) batch.add(id, move);
  };
  for await (const { parts, value, createRevision: fence } of store.section('active')) {
    const [id, record] = [parts.at(-1)!, activeRecordOf(value)];
    if (record.by === undefined) continue;
    const [call, request] = [retries.get(nameOf(...record.by)), byWorker.get(record.by[0])];
    const payload = call && hasRoom(call) ? await store.bytes(['value', id]) : undefined;
    if (payload !== undefined && !call!.jobs.some((job) => job.id === id))
      call!.jobs.push({ id, fence, record, payload });
    if (request?.held === undefined || record.by[1] >= request.sequence || request.held.includes(fence))
      continue;
    store.attempts.expect(id, { type: 'givenBack' });
    await add(id, when([store.moves.isHeld(id, fence)], store.moves.giveBack(id, record, store.nowMs())));
  }
  const isUnanswered = ([, worker, sequence]: LapsedClaim): boolean => retries.has(nameOf(worker, sequence));
  for await (const { parts, value } of retries.size > 0 ? store.section('lapsed') : [])
    if (lapsedClaimsOf(value).some(isUnanswered))
      await add(parts.at(-1)!, await refund(store, parts.at(-1)!, isUnanswered));
  await store.commit(batch);
  for (const call of unsure) call.mayHaveLostClaims = false;
}

/**
 * Whether the response to a retried call has room for another job. A retry gets only the jobs that the
 * original call has claimed, and that call kept to the same limits. So this returns false only if the stored
 * records are wrong, and name one call for too many jobs.
 */
const hasRoom = ({ jobs }: PendingCall): boolean =>
  jobs.length < MAX_CALL_JOBS && jobs.reduce((sum, { payload }) => sum + payload.length, 0) <= MAX_CALL_BYTES;

/**
 * Returns a transaction that lowers a job's count of attempts. A claim that times out uses up an attempt,
 * even if the worker never received or started the job. The job's `lapsed` key lists such timed-out claims,
 * and the job gets one attempt back for each that `isUnused` selects. Returns undefined if there is nothing
 * to give back.
 */
export async function refund(
  store: QueueStore,
  id: string,
  isUnused: (claim: LapsedClaim) => boolean,
): Promise<TxnOp | undefined> {
  const { moves } = store;
  const lapsed = await store.get(['lapsed', id]);
  const all = lapsedClaimsOf(lapsed?.value);
  const left = all.filter((claim) => !isUnused(claim));
  if (left.length === all.length) return undefined;
  let state: Entry | undefined;
  for (const parts of placesOf(id, (await store.get(['place', id]))?.value)) state ??= await store.get(parts);
  if (state === undefined) return undefined;
  const { parts, value } = state;
  const fewer = (attempts: unknown): number => Math.max(0, attemptsOf(attempts) - (all.length - left.length));
  const record = activeRecordOf(value);
  const writes: Operation[] = [moves.lapsed(id, left)];
  if (parts[0] === 'active') writes.push(moves.put(parts, { ...record, attempt: fewer(record.attempt) }));
  else if (parts[0] !== 'dead') writes.push(moves.put(parts, fewer(value)));
  else {
    const { rules } = notesOf((await store.get(['notes', id]))?.value);
    const line = linePlaceOf(rules, (await store.get(['value', id]))?.modRevision, state.modRevision);
    const attempts = fewer(fieldsOf(value)['attempts']);
    writes.push(...moves.revive(id, record.priority ?? 0, attempts, store.nowMs(), line));
  }
  return when(
    [moves.unchanged(parts, state.modRevision), moves.unchanged(lapsed!.parts, lapsed!.modRevision)],
    writes,
  );
}
