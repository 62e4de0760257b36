/**
 * Detects peers whose log has forked from this node's, and blocks their Raft messages
 * (docs/internals/decisions/0023_a_history_has_an_identity.md).
 *
 * Raft assumes that an index and a term identify an entry. That fails if, for example, two of three members
 * are wiped and bootstrapped again: they reuse indexes and terms for different writes, and the third member's
 * log seems to match theirs. So each term's first entry carries a random mark, and peers compare their lists
 * of marks, called lineages. A node stops if it has forked from a majority of the voters.
 *
 * The check also stops a new or rolled-back single node when a peer dials it and expects another member at
 * its address (`onForeignDial`).
 *
 * Invariant: the lineage is the first frame on every connection, so a fork is known before the peer's Raft
 * messages.
 */

import * as z from 'zod';
import type { ForeignDial } from '../../../transports/transport.ts';
import { lazy } from '../../foundation/lazy.ts';
import type { Logger } from '../../foundation/observability/logger.ts';
import { sleep } from '../../foundation/pacing/sleep.ts';
import type { Clock, Timers } from '../../foundation/ports.ts';
import { removalOf, spelled } from '../../foundation/wording/spelling.ts';
import { isSoleVoter, isVoter } from '../../raft/configuration.ts';
import type { NodeId, RaftCore } from '../../raft/types.ts';
import { lineageSchema } from '../../wire/lineage_schema.ts';
import { findFork } from '../../wire/messages/lineage.ts';
import { encodeJson } from '../../wire/peer_codec.ts';
import type { LineageRecord } from '../directory/lineage_record.ts';
import type { PeerRpc } from '../peers/peer_rpc.ts';
import { parsePeerJson } from '../peers/peer_rpc.ts';
import { askPeer } from '../peers/status_queries.ts';
import type { Applier } from '../replication/applier.ts';

const TIMEOUT_MS = 1_000;
/**
 * How often a member redials a peer that does not answer. A peer that restarts with a wiped directory waits
 * `membership.bootstrapWaitMs` before it starts a new store. This interval is short so that a dial reaches
 * the peer during that wait, and shows it that it has lost its data.
 */
export const VACANT_RETRY_MS = 100;
const WAIT_STEP_MS = 25;
/**
 * Before a node starts a new store, it waits in case members of a former cluster dial it. It logs that wait
 * if it is longer than this, because the start would seem to hang.
 */
const QUIET_WAIT_MS = 1_000;
/**
 * A dial from another cluster suggests that this node was its member and has lost its directory. The node
 * stops for that reason only if its store is younger than this. A misconfigured node of another cluster must
 * not be able to stop an established store.
 */
const NEW_STORE_MS = 24 * 3_600_000;

/**
 * What a node tells a peer so that the two can detect diverged logs. `isVoter` says whether the node is a
 * voter in its applied configuration. `history` lists the terms of its log, each with the random bytes that
 * the term's first entry carries.
 */
const claimSchema = lazy(() =>
  z.object({ id: z.number().int().min(1), isVoter: z.boolean(), history: lineageSchema() }),
);
const querySchema = lazy(() => z.object({ lineage: claimSchema() }));
type Claim = z.infer<ReturnType<typeof claimSchema>>;

const replacement = (id: NodeId): string =>
  `To replace the member, remove it through a running node (${removalOf(id)}), then start it with an empty data directory and ${spelled('join', '--join HOST:PORT')}`;

interface ForkCheckOptions {
  readonly record: LineageRecord;
  readonly raft: RaftCore;
  readonly applier: Applier;
  readonly rpc: PeerRpc;
  readonly clock: Clock;
  readonly logger: Logger;
  /** Stops this node permanently. Without `remedy`, the error tells the operator to replace the member. */
  readonly stop: (problem: string, remedy?: string) => void;
}

export class ForkCheck {
  readonly #options: ForkCheckOptions;
  readonly #forked = new Set<NodeId>();
  /**
   * For each peer whose log history matched this node's, the applied term and the leader at that comparison.
   * The comparison is repeated when either changes.
   */
  readonly #compared = new Map<NodeId, string>();
  #lastForeignDial = '';
  #isBootstrapping = false;

  constructor(options: ForkCheckOptions) {
    this.#options = options;
  }

  isForked(peer: NodeId): boolean {
    return this.#forked.has(peer);
  }

  /**
   * Compares log histories with the peer. Call before sending anything else on a new connection, so that the
   * peer learns of a diverged log before it gets Raft messages.
   */
  onConnected(peer: NodeId): void {
    this.#compared.delete(peer);
    this.#compareWith(peer);
  }

  /**
   * Compares log histories again with each peer whose last comparison failed, found that the logs had
   * diverged, or predates the current term or leader.
   */
  run(): void {
    const { raft } = this.#options;
    for (const { id } of raft.status().configuration.members)
      if (id !== raft.id && this.#compared.get(id) !== this.#occasion) this.#compareWith(id);
  }

  /**
   * Answers a peer's query with this node's log history. Compares the two histories synchronously, so that a
   * divergence is known before the peer's next Raft message.
   * @throws KvError PROTOCOL
   */
  async answer(body: Uint8Array): Promise<Uint8Array> {
    this.#judge(parsePeerJson(querySchema(), body).lineage);
    return encodeJson({ lineage: this.#claim() });
  }

  /**
   * Makes a node with a new directory wait before it starts as a single node. If its directory was wiped,
   * members of its former cluster dial it during this wait. That is the only way for the node to tell a wipe
   * from a first start. The wait counts short sleeps instead of elapsed time, so that a pause of the process
   * does not use it up.
   */
  async awaitFormerPeers(waitMs: number, timers: Timers): Promise<void> {
    if (waitMs > QUIET_WAIT_MS)
      this.#options.logger.info('waiting for former peers before starting a new store', { waitMs });
    this.#isBootstrapping = true;
    for (let leftMs = waitMs; leftMs > 0 && this.#isBootstrapping; leftMs -= WAIT_STEP_MS)
      await sleep({ timers }, Math.min(leftMs, WAIT_STEP_MS));
    this.#isBootstrapping = false;
  }

  /**
   * Handles a dial that was meant for another cluster or node id. Stops this node if the dial shows that its
   * directory was wiped or rolled back.
   */
  onForeignDial({ isOwnCluster, clusterId, from, to, remote }: ForeignDial): void {
    const { record, raft, clock, stop } = this.#options;
    const { lastId } = raft.status().configuration;
    if (this.#isBootstrapping && !isOwnCluster) {
      this.#isBootstrapping = false;
      return stop(
        `this directory is new, but node ${from} of cluster ${clusterId} (${remote}) expects its node ${to} at this address: that member lost its data directory`,
        `${replacement(to)}. To start a new store instead, stop the other cluster or choose another ${spelled('server.peerListen', '--peer-listen')}, and empty the directory`,
      );
    }
    // A peer has dialed this address, but expects another cluster or node ID here. Act only if the previous
    // such dial expected the same. A real member keeps redialing, so a single handshake is no evidence.
    const previous = this.#lastForeignDial;
    this.#lastForeignDial = `${clusterId} ${to}`;
    if (this.#lastForeignDial !== previous) return;
    if (isOwnCluster) {
      // A node of this cluster expects the member `to` at this address. A true sole voter has added every
      // member itself, and `lastId` is the highest ID that it has assigned. So a higher ID proves that this
      // directory is an outdated copy.
      if (!this.#isSoleVoter || to <= lastId) return;
      return stop(
        `stale data directory: this node is the only voter in its configuration, but node ${from} (${remote}) expects the newer member ${to} at this address; the directory was restored from a copy made before the cluster grew`,
        replacement(to),
      );
    }
    const neverHadPeers = lastId === raft.id && this.#isSoleVoter;
    const isNew =
      record.bootstrappedMs > 0 && Math.abs(clock.wallMs() - record.bootstrappedMs) < NEW_STORE_MS;
    if (!neverHadPeers || !isNew) return;
    stop(
      `this store was bootstrapped empty at ${new Date(record.bootstrappedMs).toISOString()}, but node ${from} of cluster ${clusterId} (${remote}) expects its node ${to} at this address: that member lost its data directory. Writes that this store accepted are not in that cluster`,
      `${replacement(to)}. To keep this store instead, stop the other cluster or choose another ${spelled('server.peerListen', '--peer-listen')}, and delete epochs.json`,
    );
  }

  get #occasion(): string {
    return `${this.#options.applier.appliedTerm} ${this.#options.raft.leader}`;
  }

  get #isSoleVoter(): boolean {
    const { raft } = this.#options;
    return isSoleVoter(raft.status().configuration, raft.id);
  }

  #claim(): Claim {
    const { record, raft, applier } = this.#options;
    return {
      id: raft.id,
      isVoter: isVoter(applier.appliedConfiguration, raft.id),
      history: record.at(applier),
    };
  }

  #compareWith(peer: NodeId): void {
    const { rpc, logger } = this.#options;
    const occasion = this.#occasion;
    askPeer(rpc, peer, { lineage: this.#claim() }, querySchema(), TIMEOUT_MS)
      .then((response) => {
        this.#judge(response.lineage);
        if (!this.#forked.has(peer)) this.#compared.set(peer, occasion);
      })
      .catch((error) =>
        logger.debug('failed to fetch the log history of a peer for the divergence check', { peer, error }),
      );
  }

  #judge({ id: peer, isVoter: peerVotes, history }: Claim): void {
    const { record, raft, applier, logger, stop } = this.#options;
    const { configuration, lastIndex } = raft.status();
    const fork = findFork(record.at(applier), history);
    // A true sole voter has committed every entry itself. So if a peer also claims to be a voter, and has a
    // longer or diverged log, this node's directory is an outdated copy from before the cluster grew.
    const isAhead = (history.terms.at(-1)?.last ?? 0) > lastIndex;
    if (this.#isSoleVoter && peerVotes && (fork !== undefined || isAhead)) {
      this.#forked.add(peer);
      return stop(
        `stale data directory: this node is the only voter in its configuration, but node ${peer} is a voter and has entries that are missing here; the directory was restored from a copy made before the cluster grew`,
      );
    }
    if (fork === undefined) {
      this.#forked.delete(peer);
      if (peer === raft.leader) record.adopt(history, applier);
      return;
    }
    if (!this.#forked.has(peer))
      logger.error(`the log of node ${peer} has diverged from this node's; ignoring its Raft messages`, {
        peer,
        index: fork,
      });
    this.#forked.add(peer);
    this.#compared.delete(peer);
    const others = configuration.voters.filter((id) => this.#forked.has(id));
    if (others.length > configuration.voters.length / 2) {
      stop(
        `this node's log has diverged from a majority of the voters (${others.join(', ')}), at entry ${fork} or earlier: they or this node were bootstrapped again, restored or rolled back. If this directory has the data that you need, start a new cluster from it with "kvorum recover"`,
      );
    }
  }
}
