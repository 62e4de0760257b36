/**
 * Blocks new features while any member runs a release that cannot handle them, so that a rolling upgrade
 * never gives an old member a command that it cannot apply.
 *
 * Code calls, for example, `await features.require('etcdImport')` before it proposes an import. The call
 * resolves if the cluster's active feature level is at least the feature's (upgrade/features.ts). Otherwise
 * it raises the feature level if that is safe, or throws UNSUPPORTED.
 *
 * An operator raises the feature level with `finish` once every member supports it, and older releases are
 * rejected from then on (guarded_transport.ts). On a single node, or if every member was created by a release
 * that supports the feature level, the first use of a feature raises it automatically. Until then nothing is
 * written, so a downgrade remains possible.
 *
 * A cluster that has never had a member below a feature level needs only a majority to raise it. To know
 * that, each node stores the lowest feature level that it has heard of (last_release.ts), and reports it to
 * its peers.
 *
 * Separated values (large values stored apart from their keys) are a special case: they affect only a node's
 * own directory, and no call triggers their first use. A node enables them when their feature level is
 * active, or at once if a release that supports them created its directory.
 *
 * Invariants:
 * - The active feature level never decreases.
 * - Only the leader raises it, and only to a feature level that the leader itself supports.
 */

import * as z from 'zod';
import { KvError, messageOf, refusalError } from '../../foundation/errors.ts';
import { lazy } from '../../foundation/lazy.ts';
import { BoundedWarnings, weighty } from '../../foundation/observability/logger.ts';
import type { NodeId, RaftCore } from '../../raft/types.ts';
import type { UpgradeStatus } from '../../wire/messages/maintenance_messages.ts';
import { decodeJson, encodeJson, PEER_STATUS } from '../../wire/peer_codec.ts';
import { type PeerRpc, parsePeerJson } from '../peers/peer_rpc.ts';
import type { Uses } from '../replication/replicator.ts';
import {
  FEATURES,
  type Feature,
  featureSpec,
  levelCommand,
  MARKED_LEVEL,
  readLevel,
  SUPPORTED_LEVEL,
} from '../upgrade/features.ts';
import { noLeaderError } from '../waiters.ts';
import { readLatest } from './reads/latest_read.ts';

const FINISH_HINT = 'run "kvorum upgrade finish"';

/**
 * How long `allows` remembers that it could not raise the feature level, so that not every call queries all
 * members.
 */
const REFUSAL_MS = 10_000;
const RETRY_MS = 100;
/**
 * Part of the error for a member whose feature level is unknown. Do not reword: `needsOperator` tells that
 * UNAVAILABLE error from a lost connection only by this text, which leaders of earlier releases send too.
 */
const NOT_REPORTED = 'did not report its level';

const levelSchema = lazy(() => z.number().int().min(0));
/**
 * A peer's upgrade query. With `raise`, it asks the leader to raise the feature level. Without, it only asks
 * for this node's release. `firstUse` describes the feature that triggers the raise, and is absent when an
 * operator finishes the upgrade.
 */
const querySchema = lazy(() =>
  z.object({
    upgrade: z.object({ raise: levelSchema().optional(), firstUse: z.string().max(200).optional() }),
  }),
);
const raiseResponseSchema = lazy(() =>
  z.object({
    version: z.string().optional(),
    upgrade: z.object({ inForce: levelSchema() }).optional(),
  }),
);

type Host = Uses<
  | 'applier'
  | 'encodeAsCluster'
  | 'engine'
  | 'pendingInstall'
  | 'raft'
  | 'readyLoop'
  | 'stateMachine'
  | 'storage'
  | 'transport'
  | 'waiters'
>;

export class FeatureGate {
  readonly #replicator: Host;
  readonly #rpc: PeerRpc;
  readonly #own: ReleaseInfo;
  readonly #releases: MemberReleases;
  /** The highest active feature level that this node has seen. */
  #level = 0;
  #lastRaise: Promise<unknown> = Promise.resolve();
  /** For each feature, the last failure of `allows` to raise the feature level, cached until `untilMs`. */
  readonly #failures = new Map<Feature, { readonly untilMs: number; readonly isRefusal: boolean }>();
  readonly #warnings: BoundedWarnings;
  #separatesValues = false;
  /** Peers whose release has been queried since they connected. */
  readonly #queriedPeers = new Set<NodeId>();
  /** The feature levels that peers have reported since they connected. */
  readonly #connectedLevels = new Map<NodeId, number>();

  constructor(replicator: Host, rpc: PeerRpc) {
    this.#replicator = replicator;
    this.#rpc = rpc;
    this.#own = {
      release: replicator.options.version,
      level: SUPPORTED_LEVEL,
      firstLevel: replicator.storage.release.firstLevel,
    };
    this.#warnings = new BoundedWarnings(replicator.logger, replicator.clock);
    this.#releases = new MemberReleases({
      own: this.#own,
      raft: replicator.raft,
      rpc,
      onReport: (peer, { level, firstLevel, lowestLevel = firstLevel }) => {
        this.#connectedLevels.set(peer, level);
        replicator.storage.release.observe(Math.min(level, lowestLevel));
        this.#saveLowestLevel();
      },
    });
    const { levelMark } = replicator.storage;
    replicator.transport.levelCheck = {
      // A peer gets log entries only if it supports the feature level. `levelMark`, the feature level noted
      // in the data directory, also covers a raise that is logged but not yet applied.
      passes: (peer) => (this.#connectedLevels.get(peer) ?? 0) >= Math.max(levelMark.level, this.#level),
      query: (peer) => this.#beginCheck(peer),
    };
    const isNew = this.#own.firstLevel >= FEATURES.separatedValues.since;
    // `levelMark` is the feature level noted in the data directory. At startup it is no higher than the one
    // in the log or the tree, so it proves that the cluster has raised the feature level that far.
    const isMarked = replicator.storage.levelMark.level >= FEATURES.separatedValues.since;
    if (isMarked || (isNew && replicator.config.upgrade.finish !== 'manual')) this.#separateValues();
  }

  /**
   * Returns true if this node has seen that the feature is active. False is not final: `require` or `allows`
   * may still find it active, or activate it.
   */
  isKnownActive(feature: Feature): boolean {
    return this.#level >= featureSpec(feature).since;
  }

  /**
   * Resolves if the feature may be used. Await this before sending a command or call that older releases
   * cannot handle.
   * @throws KvError UNSUPPORTED, naming the outdated members or the command that finishes the upgrade;
   * NO_LEADER, UNAVAILABLE, TIMEOUT
   */
  async require(feature: Feature): Promise<void> {
    const { since, what, isStored } = featureSpec(feature);
    if (this.#level >= since || (await this.#activeLevel()) >= since) return;
    if (isStored) await this.#raiseOnLeader(since, what);
    else checkMemberLevels(await this.#releases.queryAll(), since, what, false);
  }

  /**
   * Like `require`, but returns false instead of throwing if the feature is unavailable. Use it for a feature
   * that only improves a call that earlier releases support too. Such a call must not rule out a downgrade,
   * so this raises the feature level only if a release with the feature created this node's directory.
   * @param isOptional If false, a failure that has nothing to do with the upgrade, such as a full disk, is
   * thrown instead of returning false.
   * @throws KvError NO_LEADER, NOT_LEADER
   */
  async allows(feature: Feature, isOptional = true): Promise<boolean> {
    const { clock, logger } = this.#replicator;
    const own = this.#own;
    const { since, what } = featureSpec(feature);
    if (this.#level >= since || (await this.#activeLevel()) >= since) return true;
    const last = this.#failures.get(feature);
    if (last && clock.monotonicMs() < last.untilMs && (last.isRefusal || isOptional)) return false;
    let isRefusal = true;
    let reason = FINISH_HINT;
    try {
      if (own.firstLevel >= since) return await this.require(feature).then(() => true);
    } catch (error) {
      if (!(error instanceof KvError) || error.code === 'NO_LEADER' || error.code === 'NOT_LEADER')
        throw error;
      isRefusal = needsOperator(error);
      if (!isRefusal && !isOptional) throw error;
      reason = error.message;
    }
    if (this.#failures.size === 0) logger.warn(`${what} is disabled: ${reason}`);
    this.#failures.set(feature, { untilMs: clock.monotonicMs() + REFUSAL_MS, isRefusal });
    return false;
  }

  /**
   * Raises the feature level to the highest that this node supports. Returns the active feature level.
   * @throws KvError as `require`
   */
  async finish(): Promise<number> {
    return (await this.#activeLevel()) >= SUPPORTED_LEVEL
      ? this.#level
      : this.#raiseOnLeader(SUPPORTED_LEVEL, undefined);
  }

  async status(): Promise<UpgradeStatus> {
    const level = await this.#activeLevel();
    const members = await this.#releases.queryAll();
    const deciding = this.#decidingMembers(members, SUPPORTED_LEVEL);
    const isAutomatic = this.#isAutomatic(deciding, SUPPORTED_LEVEL);
    const waiting = Object.values(FEATURES).filter((feature) =>
      feature === FEATURES.separatedValues ? !this.#separatesValues : !isAutomatic,
    );
    return {
      level,
      knownLevel: SUPPORTED_LEVEL,
      members: members.map(({ id, peerAddress, releaseInfo, problem }) => ({
        id,
        peerAddress,
        problem,
        release: releaseInfo?.release ?? '',
        level: releaseInfo?.level ?? 0,
      })),
      heldBack: waiting.flatMap(({ since, what }) => (since > level ? [what] : [])),
      waitingFor: level >= SUPPORTED_LEVEL ? '' : this.#waitingFor(deciding),
    };
  }

  /**
   * Handles a peer's upgrade query.
   * @throws KvError PROTOCOL, and as `require`
   */
  async answer(body: Uint8Array): Promise<Uint8Array> {
    const { success, data } = querySchema().safeParse(decodeJson(body));
    if (!success) throw new KvError('PROTOCOL', 'malformed upgrade request from a peer');
    const { raise, firstUse } = data.upgrade;
    const { lowestLevel } = this.#replicator.storage.release;
    if (raise === undefined) return encodeJson({ upgrade: { ...this.#own, lowestLevel } });
    return encodeJson({ upgrade: { inForce: await this.#raise(raise, firstUse) } });
  }

  /** Marks a disconnected peer for another check, because it may reconnect with a different release. */
  onDisconnect(peer: NodeId): void {
    this.#queriedPeers.delete(peer);
    this.#connectedLevels.delete(peer);
  }

  /**
   * Queries the release of newly connected peers and rejects those too old for the active feature level. Call
   * periodically.
   */
  run(): void {
    const { raft, logger, storage } = this.#replicator;
    // The feature level noted in the data directory (`levelMark`) rises before the log entry that raises it
    // is applied. So poll the applied one: `#activeLevel` starts to store large values apart once it may.
    if (!this.#separatesValues && storage.levelMark.level >= FEATURES.separatedValues.since)
      this.#activeLevel().catch((error: unknown) =>
        logger.debug('failed to read the feature level', { error }),
      );
    this.#saveLowestLevel();
    for (const { id } of raft.status().configuration.members)
      if (id !== raft.id && !this.#queriedPeers.has(id)) this.#beginCheck(id);
  }

  #saveLowestLevel(): void {
    this.#replicator.storage.release.save((error) =>
      this.#warnings.warn('failed to record the release of an older member; retrying', { error }),
    );
  }

  #beginCheck(peer: NodeId): void {
    this.#queriedPeers.add(peer);
    this.#checkPeer(peer).catch((error: unknown) => {
      this.#queriedPeers.delete(peer);
      this.#replicator.logger.debug('failed to query the release version of a peer', { peer, error });
    });
  }

  async #checkPeer(peer: NodeId): Promise<void> {
    const { transport, logger } = this.#replicator;
    const { release, level } = await this.#releases.query(peer);
    const inForce = await this.#activeLevel();
    if (level >= inForce) return transport.admit(peer);
    const message = `release ${release} does not support the cluster's feature level ${inForce}: upgrade node ${peer} to a newer release`;
    // Query the peer again next time: it may be upgraded at any moment.
    this.#queriedPeers.delete(peer);
    if (transport.refuse(peer, { code: 'UNSUPPORTED_VERSION', message }))
      logger.warn(`rejected node ${peer}: ${message}`, weighty('KVORUM_MEMBER_CUT_OFF', { peer, release }));
  }

  async #activeLevel(): Promise<number> {
    const { engine, pendingInstall } = this.#replicator;
    for (let wait = pendingInstall(); wait !== undefined; wait = pendingInstall()) await wait;
    const level = await readLatest(this.#replicator, (revision) => readLevel(engine, revision));
    this.#level = Math.max(this.#level, level);
    if (!this.#separatesValues && this.isKnownActive('separatedValues')) this.#separateValues();
    return this.#level;
  }

  #separateValues(): void {
    this.#separatesValues = true;
    this.#replicator.storage.engine.separateValues();
  }

  /**
   * Asks the leader to raise the feature level. Retries across a leader change, because a raise is
   * idempotent.
   */
  async #raiseOnLeader(level: number, firstUse: string | undefined): Promise<number> {
    const { raft, waiters, clock, deadline } = this.#replicator;
    const deadlineMs = deadline();
    await waiters.until(() => raft.leader !== 0, deadlineMs, noLeaderError);
    for (;;) {
      try {
        return await this.#askLeader(level, firstUse);
      } catch (error) {
        if (!(error instanceof KvError) || needsOperator(error)) throw error;
        const retryAtMs = clock.monotonicMs() + RETRY_MS;
        if (!['NOT_LEADER', 'UNAVAILABLE'].includes(error.code) || retryAtMs >= deadlineMs) throw error;
        const isDue = (): boolean => raft.leader !== 0 && clock.monotonicMs() >= retryAtMs;
        await waiters.until(isDue, deadlineMs, noLeaderError);
      }
    }
  }

  async #askLeader(level: number, firstUse: string | undefined): Promise<number> {
    const { raft } = this.#replicator;
    const rpc = this.#rpc;
    const { requestTimeoutMs } = this.#replicator.config.node;
    const { leader } = raft;
    if (leader === raft.id) return this.#raise(level, firstUse);
    const query = encodeJson({ upgrade: { raise: level, firstUse } });
    const answer = parsePeerJson(
      raiseResponseSchema(),
      await rpc.call(leader, PEER_STATUS, query, requestTimeoutMs),
    );
    if (answer.upgrade === undefined) {
      checkMemberLevels(await this.#releases.queryAll(), level, firstUse, true);
      throw new KvError('UNAVAILABLE', 'the leader was just upgraded; try again');
    }
    this.#level = Math.max(this.#level, answer.upgrade.inForce);
    return this.#level;
  }

  /**
   * Raises the feature level after all earlier attempts have ended, so that concurrent calls log it once.
   * @throws KvError NOT_LEADER unless this node is the leader
   */
  #raise(level: number, firstUse: string | undefined): Promise<number> {
    const raised = this.#lastRaise.then(() => this.#raiseNow(level, firstUse));
    this.#lastRaise = raised.catch(() => {
      // The caller receives the error through the returned promise.
    });
    return raised;
  }

  async #raiseNow(level: number, firstUse: string | undefined): Promise<number> {
    const { raft, readyLoop, applier, waiters, deadline, logger, storage } = this.#replicator;
    // Apply the entries of earlier terms first. One of them may set a higher feature level, which this raise
    // would overwrite with a lower one.
    await waiters.until(
      () => raft.role !== 'leader' || applier.appliedTerm === raft.term,
      deadline(),
      () => new KvError('TIMEOUT', 'the new leader has not applied its log yet; try again'),
    );
    if (raft.role !== 'leader') throw new KvError('NOT_LEADER', 'this node is not the leader');
    if ((await this.#activeLevel()) >= level) return this.#level;
    const members = this.#decidingMembers(await this.#releases.queryAll(), level);
    // Require answers from a majority of the voters. The cluster may have a member on an older release that
    // only the silent voters have heard of.
    const { voters } = raft.status().configuration;
    if (2 * members.filter(({ id }) => voters.includes(id)).length <= voters.length)
      throw new KvError('UNAVAILABLE', 'no majority has answered the leader; try again');
    checkMemberLevels(members, level, firstUse, firstUse === undefined);
    if (firstUse !== undefined && !this.#isAutomatic(members, level))
      throw new KvError(
        'UNSUPPORTED',
        `${firstUse} requires a finished cluster upgrade: ${FINISH_HINT}, after which older releases cannot join the cluster`,
      );
    const mayMark = members.every((member) => givesUpEarlierReleases(member, level));
    const target = mayMark ? Math.max(level, MARKED_LEVEL) : level;
    await storage.levelMark.raise(target);
    const result = await readyLoop.propose(
      this.#replicator.encodeAsCluster(levelCommand(target)),
      deadline(),
    );
    if (result.type === 'failed') throw refusalError(result);
    this.#level = Math.max(this.#level, target);
    logger.info('raised the feature level of the cluster; older releases can no longer join', {
      featureLevel: target,
    });
    return this.#level;
  }

  /**
   * Returns the members that must support the feature level before it is raised. Normally those are all
   * members. If the cluster has never had an older member, those that responded are enough.
   */
  #decidingMembers(members: readonly MemberRelease[], level: number): readonly MemberRelease[] {
    const { config, raft, storage } = this.#replicator;
    const present = members.filter(({ problem }) => problem === '');
    // An unreachable member may still run an older release. Ignoring it is safe only if any future leader
    // would withhold log entries from it. So no member may ever have been seen below `MARKED_LEVEL`, and the
    // peers that responded must be new enough to report the lowest feature level that they have seen.
    const isNewCluster =
      storage.release.lowestLevel >= Math.max(level, MARKED_LEVEL) &&
      present.every(({ id, releaseInfo }) => id === raft.id || releaseInfo?.lowestLevel !== undefined);
    return isNewCluster && config.upgrade.finish !== 'manual' ? present : members;
  }

  /**
   * Returns whether the first use of a new feature finishes the upgrade automatically, because no member
   * needs a rollback path to an earlier release.
   */
  #isAutomatic(members: readonly MemberRelease[], level: number): boolean {
    if (this.#replicator.config.upgrade.finish === 'manual') return false;
    return (
      members.length === 1 ||
      members.every(({ releaseInfo }) => releaseInfo !== undefined && releaseInfo.firstLevel >= level)
    );
  }

  #waitingFor(members: readonly MemberRelease[]): string {
    try {
      checkMemberLevels(members, SUPPORTED_LEVEL, undefined, true);
    } catch (error) {
      return messageOf(error);
    }
    return this.#isAutomatic(members, SUPPORTED_LEVEL)
      ? ''
      : `every member supports feature level ${SUPPORTED_LEVEL}: ${FINISH_HINT}`;
  }
}

/**
 * Whether raising the feature level failed for a reason that only an operator can fix: an unfinished upgrade,
 * or a member that did not report its feature level.
 */
function needsOperator({ code, message }: KvError): boolean {
  return code === 'UNSUPPORTED' || message.includes(NOT_REPORTED);
}

/**
 * Whether this member loses no downgrade if the cluster goes to `MARKED_LEVEL` although it needs only
 * `level`. From `MARKED_LEVEL` on, earlier releases refuse to open the data directory. So this is false if
 * such a release created the member's directory and supports `level`: the member could still return to it.
 */
function givesUpEarlierReleases({ releaseInfo }: MemberRelease, level: number): boolean {
  if (releaseInfo === undefined || releaseInfo.level < MARKED_LEVEL) return false;
  return releaseInfo.firstLevel < level || releaseInfo.firstLevel >= MARKED_LEVEL;
}

/**
 * Throws unless every member supports `level`.
 * @param isStrict Also fail if a member is unreachable now, regardless of what it reported earlier.
 * @throws KvError UNSUPPORTED, UNAVAILABLE
 */
function checkMemberLevels(
  members: readonly MemberRelease[],
  level: number,
  what = 'finishing the upgrade',
  isStrict = false,
): void {
  const tooOld = members.filter(({ releaseInfo }) => releaseInfo !== undefined && releaseInfo.level < level);
  if (tooOld.length > 0) {
    const names = tooOld.map(
      ({ id, peerAddress, releaseInfo }) => `node ${id} (${peerAddress}) runs ${releaseInfo?.release}`,
    );
    throw new KvError(
      'UNSUPPORTED',
      `${what} requires feature level ${level} on every member, but ${names.join(', ')}: upgrade it, then ${FINISH_HINT}`,
      { details: { members: tooOld.map(({ id }) => id).join(',') } },
    );
  }
  const unreachable = members.filter(
    ({ releaseInfo, problem }) => releaseInfo === undefined || (isStrict && problem !== ''),
  );
  if (unreachable.length === 0) return;
  const names = unreachable.map(({ id, peerAddress }) => `node ${id} (${peerAddress})`).join(', ');
  throw new KvError(
    'UNAVAILABLE',
    `${what} requires feature level ${level} on every member, but ${names} ${NOT_REPORTED}: start it, or remove it with "kvorum member remove ID"`,
  );
}

const TIMEOUT_MS = 1_000;
const MAX_RELEASE_LENGTH = 64;

const level = lazy(() => z.number().int().min(0));
const release = lazy(() => z.string().max(MAX_RELEASE_LENGTH));
const responseSchema = lazy(() =>
  z.object({
    version: release().optional(),
    upgrade: z
      .object({ release: release(), level: level(), firstLevel: level(), lowestLevel: level().optional() })
      .optional(),
  }),
);

/** The release information that a node reports about itself. */
interface ReleaseInfo {
  readonly release: string;
  /** The highest feature level that the release supports. */
  readonly level: number;
  /**
   * The feature level of the release that created the node's data directory. Lower than `level` if the node
   * was upgraded.
   */
  readonly firstLevel: number;
  /**
   * The lowest feature level that the node has heard of in its cluster. Releases up to 0.5.0 do not report
   * it.
   */
  readonly lowestLevel?: number | undefined;
}

interface MemberRelease {
  readonly id: NodeId;
  readonly peerAddress: string;
  /** Undefined if the member has not responded since this node started. */
  readonly releaseInfo: ReleaseInfo | undefined;
  /** Why the member did not answer the query for its release. Empty if it did. */
  readonly problem: string;
}

interface MemberReleasesOptions {
  readonly own: ReleaseInfo;
  readonly raft: RaftCore;
  readonly rpc: PeerRpc;
  readonly onReport: (peer: NodeId, releaseInfo: ReleaseInfo) => void;
}

/**
 * Queries each member's release and supported feature level (features.ts). Remembers the last response of
 * members that are unreachable. The format follows status_queries.ts:
 *
 *     query := { "upgrade": {} }
 *     answer   := { "upgrade": { "release", "level", "firstLevel", "lowestLevel"? } }
 *
 * Release 0.1.0 responds with its plain status, which has a `version` but no feature level. That counts as
 * feature level 0.
 */
class MemberReleases {
  readonly #options: MemberReleasesOptions;
  readonly #lastKnown = new Map<NodeId, ReleaseInfo>();

  constructor(options: MemberReleasesOptions) {
    this.#options = options;
  }

  /** Queries every member, including learners. */
  queryAll(): Promise<MemberRelease[]> {
    const { raft, own } = this.#options;
    const { members } = raft.status().configuration;
    for (const id of this.#lastKnown.keys())
      if (!members.some((member) => member.id === id)) this.#lastKnown.delete(id);
    return Promise.all(
      members.map(async ({ id, peerAddress }): Promise<MemberRelease> => {
        if (id === raft.id) return { id, peerAddress, releaseInfo: own, problem: '' };
        try {
          return { id, peerAddress, releaseInfo: await this.query(id), problem: '' };
        } catch (error) {
          return {
            id,
            peerAddress,
            releaseInfo: this.#lastKnown.get(id),
            problem: messageOf(error),
          };
        }
      }),
    );
  }

  /** @throws KvError UNAVAILABLE, TIMEOUT, PROTOCOL */
  async query(peer: NodeId): Promise<ReleaseInfo> {
    const body = await this.#options.rpc.call(peer, PEER_STATUS, encodeJson({ upgrade: {} }), TIMEOUT_MS);
    const { version = '0.1.0', upgrade } = parsePeerJson(responseSchema(), body);
    const releaseInfo = upgrade ?? { release: version, level: 0, firstLevel: 0 };
    this.#lastKnown.set(peer, releaseInfo);
    this.#options.onReport(peer, releaseInfo);
    return releaseInfo;
  }
}
