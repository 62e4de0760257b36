/**
 * Detects silent data divergence. Continuously compares this node's keys with those of its peers, a small
 * range at a time, and stops the node if it differs from a majority of the voters.
 *
 * In each round, the node hashes the next keys at its current revision, and asks one voter for its hash of
 * the same range and revision. If the hashes match, the next round continues after that range. If they
 * differ, the node asks all voters.
 *
 * Invariants:
 * - At most one round is in flight, and it reads at most `PAGES_PER_ROUND` pages of keys on this node.
 * - A range that differs is compared again in every round until a majority decides.
 * - A peer that does not respond, or has compacted the revision, counts neither for nor against this node.
 */
import * as z from 'zod';
import { KvError } from '../../foundation/errors.ts';
import { lazy } from '../../foundation/lazy.ts';
import { type BoundedWarnings, type Logger, weighty } from '../../foundation/observability/logger.ts';
import type { Clock } from '../../foundation/ports.ts';
import { NEW_STORE_REVISION } from '../../kv/imports.ts';
import type { Alarm } from '../../kv/model/command.ts';
import { USER_SPACE_END, USER_SPACE_START } from '../../kv/model/keyspace.ts';
import type { NodeId, RaftCore } from '../../raft/types.ts';
import { encodeJson } from '../../wire/peer_codec.ts';
import { hashRange, type KeyHashOptions } from '../calls/reads/key_hash.ts';
import type { PeerRpc } from '../peers/peer_rpc.ts';
import { parsePeerJson } from '../peers/peer_rpc.ts';
import { askPeer } from '../peers/status_queries.ts';
import type { Applier } from '../replication/applier.ts';
import type { Waiters } from '../waiters.ts';

const PAGES_PER_ROUND = 2;
/**
 * When a peer asks for the hash of a key range, this node reads at most this many pages of keys, and responds
 * with OVERLOADED if the range has more. On the asking peer, the range fills only `PAGES_PER_ROUND` pages. So
 * nodes with equal data stay far below this limit.
 */
const MAX_PAGES_FOR_PEER = 64;
const TIMEOUT_MS = 5_000;
/**
 * A node sends this instead of a hash if it has applied the same log index as the asking peer, but has
 * reached a lower revision. Their data must then differ, and this text matches no hash.
 */
const REVISION_MISSING = 'revision missing';

const count = lazy(() => z.number().int().min(0));
/**
 * A request for the hash of a key range at `revision`, which is the sender's revision at the log index
 * `index`. `start` and `end` are in base64.
 */
const requestSchema = lazy(() =>
  z.object({
    rangeHash: z.object({ index: count(), revision: count(), start: z.base64(), end: z.base64() }),
  }),
);
const responseSchema = lazy(() => z.object({ rangeHash: z.string().max(64) }));
type Request = z.infer<ReturnType<typeof requestSchema>>;

export interface HashCheckOptions extends KeyHashOptions {
  readonly raft: RaftCore;
  readonly applier: Applier;
  readonly waiters: Waiters;
  readonly rpc: PeerRpc;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly warnings: BoundedWarnings;
  /**
   * The time between two comparisons of a key range with a peer. With 0 this node starts none, but still
   * answers its peers.
   */
  readonly intervalMs: number;
  /** Stops this node permanently. */
  readonly stop: (problem: string) => void;
  readonly raiseAlarm: (alarm: Alarm) => Promise<unknown>;
}

export class HashCheck {
  readonly #options: HashCheckOptions;
  #start: Uint8Array = USER_SPACE_START;
  #rounds = 0;
  #dueMs: number;
  /** The number of key ranges whose hash a peer has confirmed. */
  confirmedRanges = 0;

  constructor(options: HashCheckOptions) {
    this.#options = options;
    this.#dueMs = options.clock.monotonicMs() + options.intervalMs;
  }

  /** Starts to compare the hash of the next key range with a peer's, if the interval has passed. */
  run(): void {
    const { clock, intervalMs, raft, logger } = this.#options;
    if (intervalMs === 0 || clock.monotonicMs() < this.#dueMs || raft.leader === 0) return;
    const peers = raft.status().configuration.voters.filter((id) => id !== raft.id);
    if (peers.length === 0) return;
    this.#dueMs = Number.POSITIVE_INFINITY;
    void this.#round(peers)
      .catch((error) =>
        logger.debug('corruption check failed to compare a key range with the peers', { error }),
      )
      .finally(() => {
        this.#dueMs = clock.monotonicMs() + intervalMs;
      });
  }

  /** @throws KvError PROTOCOL, TIMEOUT, COMPACTED, CORRUPT, OVERLOADED */
  async answer(body: Uint8Array): Promise<Uint8Array> {
    const { waiters, applier, stateMachine, clock } = this.#options;
    const { index, revision, start, end } = parsePeerJson(requestSchema(), body).rangeHash;
    await waiters.until(
      () => applier.appliedIndex >= index,
      clock.monotonicMs() + TIMEOUT_MS / 2,
      () => new KvError('TIMEOUT', `timed out waiting for this node to apply entry ${index}`),
    );
    await this.#options.pendingInstall();
    if (stateMachine.revision < revision) return encodeJson({ rangeHash: REVISION_MISSING });
    const range = { start: Buffer.from(start, 'base64'), end: Buffer.from(end, 'base64') };
    const revisions = { revision, compactRevision: revision };
    const { hash, next } = await hashRange(this.#options, { ...range, ...revisions }, MAX_PAGES_FOR_PEER);
    if (next !== undefined) throw new KvError('OVERLOADED', 'the key range is too large to hash');
    return encodeJson({ rangeHash: hash });
  }

  async #round(peers: readonly NodeId[]): Promise<void> {
    const { applier, stateMachine, pendingInstall } = this.#options;
    // Skip this comparison during a snapshot install or an import. The request tells the peer this node's
    // applied index and its revision at that index, and during an install the two do not match.
    if (pendingInstall() !== undefined || stateMachine.imports.running !== undefined) return;
    const [index, revision] = [applier.appliedIndex, stateMachine.revision];
    const start = this.#start;
    const range = { start, end: USER_SPACE_END, revision, compactRevision: revision };
    const { hash, next, versions } = await hashRange(this.#options, range, PAGES_PER_ROUND);
    // Do not compare a store that is still at its initial revision, if it has no keys or an import is
    // running. An import can add keys without raising the revision, so two healthy members could hold
    // different keys at that revision.
    if (revision <= NEW_STORE_REVISION && (versions === 0 || stateMachine.imports.running !== undefined))
      return;
    const keys = { start: base64(start), end: base64(next ?? USER_SPACE_END) };
    const request = { rangeHash: { index, revision, ...keys } };
    const sample = await this.#hashOf(peers[this.#rounds++ % peers.length]!, request);
    if (sample === undefined) return;
    if (sample !== hash && !(await this.#agreesWithMajority(hash, peers, request))) return;
    this.confirmedRanges++;
    this.#start = next ?? USER_SPACE_START;
  }

  /**
   * Asks all voters for their hash of a key range, after one voter's hash has differed from `own`. Stops this
   * node if a majority agrees on another hash.
   */
  async #agreesWithMajority(own: string, peers: readonly NodeId[], request: Request): Promise<boolean> {
    const { raft, warnings, stop, raiseAlarm, stateMachine } = this.#options;
    const hashes = await Promise.all(peers.map((peer) => this.#hashOf(peer, request)));
    const { voters } = raft.status().configuration;
    const holders = (hash: string): NodeId[] =>
      voters.filter((id) => (id === raft.id ? own : hashes[peers.indexOf(id)]) === hash);
    const majority = [own, ...hashes].find(
      (hash) => hash !== undefined && holders(hash).length > voters.length / 2,
    );
    const { revision } = request.rangeHash;
    if (majority !== undefined && majority !== own) {
      stop(
        `data inconsistency: the keys at revision ${revision} differ from those of a majority of the voters (${holders(majority).join(', ')})`,
      );
      return false;
    }
    const differing = peers.filter((_, i) => hashes[i] !== undefined && hashes[i] !== own);
    warnings.warn(
      'data inconsistency: key hashes differ between nodes',
      weighty('KVORUM_DATA_AT_RISK', {
        revision,
        nodes: differing.join(),
      }),
    );
    // All voters have responded, but no hash has a majority. Raise the CORRUPT alarm, which blocks writes
    // until an operator decides which copy is right.
    if (majority === undefined && !hashes.includes(undefined) && !stateMachine.alarms.has('corrupt'))
      await raiseAlarm({ type: 'corrupt', member: raft.id, byNode: true });
    return majority !== undefined;
  }

  async #hashOf(peer: NodeId, request: Request): Promise<string | undefined> {
    const { rpc, logger } = this.#options;
    try {
      return (await askPeer(rpc, peer, request, responseSchema(), TIMEOUT_MS)).rangeHash;
    } catch (error) {
      logger.debug('failed to fetch the hash of a key range from a peer', { peer, error });
      return undefined;
    }
  }
}

const base64 = (bytes: Uint8Array): string => Buffer.from(bytes).toString('base64');
