/**
 * Fetches a peer's snapshot over peer RPC and installs it, for a node that is damaged (repair.ts) or full
 * (full_follower.ts). The peer answers in `Repair.servePeer`.
 */
import * as z from 'zod';
import { KvError } from '../../foundation/errors.ts';
import { lazy } from '../../foundation/lazy.ts';
import type { NodeId } from '../../raft/types.ts';
import type { SnapshotKey } from '../../storage/snapshot/incoming_snapshot.ts';
import { encodeJson, PEER_SNAPSHOT, PEER_SNAPSHOT_READ } from '../../wire/peer_codec.ts';
import { type PeerRpc, parsePeerJson } from '../peers/peer_rpc.ts';
import type { Uses } from '../replication/replicator.ts';

/**
 * How long to wait for a peer's reply to a request for a snapshot. It is short because a working peer replies
 * at once, even while it is still creating the snapshot, and because another peer can be asked instead.
 */
const SNAPSHOT_REQUEST_TIMEOUT_MS = 1_000;
const POLL_MS = 200;
/** How many times a node asks a peer whether the snapshot is ready, before it gives up on that peer. */
const MAX_POLLS = 1_500;
const CHUNK_TIMEOUT_MS = 5_000;
const CHUNK_ATTEMPTS = 4;
const RETRY_MS = 1_000;

/**
 * A peer's reply to a request for a snapshot. `made` describes the snapshot, and is absent while the peer is
 * still creating it.
 */
const snapshotResponseSchema = lazy(() =>
  z.object({
    made: z
      .object({
        index: z.number().int().min(0),
        term: z.number().int().min(0),
        sizeBytes: z.number().int().min(0),
      })
      .optional()
      .transform((made): SnapshotKey | undefined => made),
  }),
);

interface Fetch {
  /** Returns the lowest log index that the snapshot must have reached. */
  readonly minIndex: () => number;
  readonly shouldAbort: () => boolean;
  readonly sleep: (delayMs: number) => Promise<unknown>;
}

/**
 * Installs nothing if the peer creates no snapshot in time, or another install is running.
 * @throws KvError as `SnapshotInstaller.pull`
 */
export async function fetchSnapshot(
  { snapshots: { installer } }: Uses<'snapshots'>,
  rpc: PeerRpc,
  peer: NodeId,
  fetch: Fetch,
): Promise<void> {
  const made = await awaitSnapshot(rpc, peer, fetch);
  if (made === undefined || installer.isActive || fetch.shouldAbort()) return;
  await installer.pull(made, peer, async (offset) => {
    if (fetch.shouldAbort())
      throw new KvError('UNAVAILABLE', 'snapshot download aborted: this node has become the leader');
    const bytes = await readChunk(rpc, peer, encodeJson({ index: made.index, offset }), fetch);
    if (bytes.length > 0) return bytes;
    throw new KvError(
      'PROTOCOL',
      `snapshot download truncated: the peer sent an empty chunk at offset ${offset}`,
    );
  });
}

/** Retries after a lost message or connection, because giving up would restart the whole download. */
async function readChunk(rpc: PeerRpc, peer: NodeId, body: Uint8Array, fetch: Fetch): Promise<Uint8Array> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await rpc.call(peer, PEER_SNAPSHOT_READ, body, CHUNK_TIMEOUT_MS);
    } catch (error) {
      if (attempt === CHUNK_ATTEMPTS || !(error instanceof KvError && error.retryable)) throw error;
    }
    await fetch.sleep(attempt * RETRY_MS);
  }
}

/** Polls a peer until it has a snapshot that is recent enough. Returns undefined on timeout or abort. */
async function awaitSnapshot(rpc: PeerRpc, peer: NodeId, fetch: Fetch): Promise<SnapshotKey | undefined> {
  for (let poll = 0; poll < MAX_POLLS && !fetch.shouldAbort(); poll++) {
    const request = encodeJson({ minIndex: fetch.minIndex() });
    const { made } = parsePeerJson(
      snapshotResponseSchema(),
      await rpc.call(peer, PEER_SNAPSHOT, request, SNAPSHOT_REQUEST_TIMEOUT_MS),
    );
    if (made !== undefined) return made;
    await fetch.sleep(POLL_MS);
  }
  return undefined;
}
