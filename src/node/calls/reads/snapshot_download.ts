/**
 * Streams a snapshot of this node's store to a client, for example for `kvorum snapshot`.
 *
 * `startDownload` claims a snapshot and returns its revision, its size and an iterator of chunks. Each chunk
 * is read only when the client is ready for it, so a slow client costs little memory.
 *
 * Invariants:
 * - A download over the network reserves memory for one chunk until it ends or its client disconnects. If the
 *   memory for downloads (`chunkMemory`) is used up, further downloads wait until their timeout.
 * - Between two reads, a download holds one chunk, however large the values are.
 */

import { KvError } from '../../../foundation/errors.ts';
import { AwaitedClaim, type WaitLimit } from '../../../foundation/pacing/byte_semaphore.ts';
import { nextTurn } from '../../../foundation/pacing/turns.ts';
import { clientGoneError } from '../../../service/client_gone.ts';
import { lacksSpace } from '../../../service/condition.ts';
import type { CallOptions, SnapshotStream } from '../../../service/service.ts';
import type { SnapshotClaim } from '../../../storage/snapshot/outgoing_snapshot.ts';
import { sizeWithTrailer, withTrailer } from '../../../storage/snapshot/trailer.ts';
import { decodeNodeState } from '../../node_state.ts';
import type { Uses } from '../../replication/replicator.ts';
import { noLeaderError } from '../../waiters.ts';

const CHUNK_BYTES = 256 * 1024;

type Host = Uses<'applier' | 'engine' | 'health' | 'leadsAlone' | 'raft' | 'snapshots' | 'waiters'>;

/** @throws KvError UNAVAILABLE, NO_LEADER, NO_SPACE, CORRUPT, OVERLOADED; CANCELLED if the client leaves */
export async function startDownload(host: Host, options: CallOptions | undefined): Promise<SnapshotStream> {
  host.checkOpen();
  // A new node has no state until it has applied the entry of its first leader.
  const hasState = (): boolean => host.applier.appliedIndex > 0;
  if (!hasState()) await host.waiters.until(hasState, host.deadline(options), noLeaderError);
  const share = new AwaitedClaim(host.snapshots.chunkMemory, CHUNK_BYTES);
  // Only remote callers, which have `onLeaving`, reserve memory for the chunk being sent. An in-process
  // caller may abandon its stream without notice, and would never release the reservation.
  const waiting = options?.onLeaving && share.acquire(() => waitLimit(host, options));
  let claimed: SnapshotClaim | undefined;
  let hasEnded = false;
  const end = (): void => {
    hasEnded = true;
    share.release();
    claimed?.release();
  };
  const checkWanted = (): void => {
    if (hasEnded) throw clientGoneError();
  };
  options?.onLeaving?.(end);
  try {
    await waiting;
    checkWanted();
    const { claim, sizeBytes, state } = await claimSnapshot(host);
    claimed = claim;
    checkWanted();
    const chunks = chunksOf(host, claim, sizeBytes, end);
    return {
      revision: decodeNodeState(state).kv.revision,
      sizeBytes,
      chunks,
      withTrailer: () => ({ sizeBytes: sizeWithTrailer(sizeBytes), chunks: withTrailer(chunks) }),
    };
  } catch (error) {
    end();
    throw error;
  }
}

function waitLimit({ timers, clock, deadline }: Host, options: CallOptions): WaitLimit {
  const leftMs = deadline(options) - clock.monotonicMs();
  const message = "too many snapshots are being downloaded (the memory budget's part snapshots); retry later";
  return { timers, leftMs, error: () => new KvError('OVERLOADED', message) };
}

/**
 * Obtains a snapshot, and keeps it readable for this download. Creating a snapshot begins with a flush, which
 * may never finish on a full or stalled disk. On such a disk, a cluster member fails the call with
 * UNAVAILABLE instead of waiting, so that the client tries another node.
 */
async function claimSnapshot(host: Host): ReturnType<Host['snapshots']['claim']> {
  const { snapshots, raft, engine, health, waiters } = host;
  if (host.leadsAlone()) return snapshots.claim();
  const isStuck = (): boolean =>
    (raft.standsAside && health.condition.pace === 'stalled') ||
    (raft.role !== 'leader' && engine.noSpace && lacksSpace(health.condition));
  const stuckError = (): KvError =>
    new KvError('UNAVAILABLE', 'cannot create a snapshot on a full or stalled disk; use another node');
  if (isStuck()) throw stuckError();
  let isDone = false;
  const claiming = snapshots.claim().finally(() => {
    isDone = true;
  });
  try {
    const waiting = waiters.until(() => isDone || isStuck(), Number.POSITIVE_INFINITY, stuckError);
    await Promise.race([claiming, waiting]);
    if (!isDone) throw stuckError();
  } catch (error) {
    void Promise.allSettled([claiming.then(({ claim }) => claim.release())]);
    throw error;
  }
  return claiming;
}

async function* chunksOf(
  { timers, checkOpen }: Host,
  claim: SnapshotClaim,
  sizeBytes: number,
  end: () => void,
): AsyncGenerator<Uint8Array, void, void> {
  try {
    for (let at = 0; at < sizeBytes;) {
      checkOpen();
      const chunk = await claim.read(at, CHUNK_BYTES);
      if (chunk === undefined || chunk.length === 0)
        throw new KvError(
          'UNAVAILABLE',
          'the snapshot is no longer available: a newer one replaced it, the node needed its disk space, or it was not read for a minute; restart the download',
        );
      at += chunk.length;
      yield chunk;
      await nextTurn(timers);
    }
  } finally {
    end();
  }
}
