/**
 * Reports to the leader the oldest revision that scans on this follower still read, so that history
 * compaction does not make those scans fail. For a scan at revision 100, the follower sends `{ pin: 100 }`
 * every second.
 *
 * The leader decides when to compact, but any node may serve a scan. A scan "pins" the revision that it
 * reads, which protects that revision from compaction. A follower reports its lowest pinned revision, and the
 * leader pins it too, until the reports stop.
 *
 *     query := { pin: REVISION }        answer := { pin: true }        as in status_queries.ts
 *
 * Invariant: a follower that cannot apply entries reports nothing. Its scans all read one old revision, and
 * would stop the compaction of the whole cluster.
 */
import * as z from 'zod';
import { KvError } from '../../foundation/errors.ts';
import { lazy } from '../../foundation/lazy.ts';
import { encodeJson } from '../../wire/peer_codec.ts';
import { type PeerRpc, parsePeerJson } from '../peers/peer_rpc.ts';
import { askPeer } from '../peers/status_queries.ts';
import type { Uses } from '../replication/replicator.ts';

const REPORT_MS = 1_000;

const querySchema = lazy(() => z.object({ pin: z.number().int().min(0) }));

type Host = Uses<'health' | 'pinnedRevisions' | 'raft'>;

export class PinReports {
  readonly #host: Host;
  readonly #rpc: PeerRpc;
  #last = { leader: 0, revision: 0, atMs: 0 };

  constructor(host: Host, rpc: PeerRpc) {
    this.#host = host;
    this.#rpc = rpc;
  }

  /**
   * Tells the leader the oldest revision that this follower's scans still read: once a second, or at once if
   * that revision has fallen or the leader has changed. Call several times a second.
   */
  run(): void {
    const { pinnedRevisions: pins, raft, health, clock, logger } = this.#host;
    const leader = raft.role !== 'leader' && health.policy.pinsHistory ? raft.leader : 0;
    const revision = leader === 0 ? Number.POSITIVE_INFINITY : pins.lowestOwn();
    if (revision === Number.POSITIVE_INFINITY) return;
    const [last, nowMs] = [this.#last, clock.monotonicMs()];
    if (leader === last.leader && revision >= last.revision && nowMs - last.atMs < REPORT_MS) return;
    this.#last = { leader, revision, atMs: nowMs };
    askPeer(this.#rpc, leader, { pin: revision }, z.unknown(), REPORT_MS).catch((error: unknown) => {
      const level = error instanceof KvError ? 'debug' : 'warn';
      logger[level]('failed to report a pinned revision to the leader; retrying', { error });
    });
  }

  /**
   * Handles a follower's report of the oldest revision that its scans still read. This node then keeps that
   * revision when it compacts the history.
   */
  async answer(body: Uint8Array): Promise<Uint8Array> {
    this.#host.pinnedRevisions.report(parsePeerJson(querySchema(), body).pin);
    return encodeJson({ pin: true });
  }
}
