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
 * Normally every member must confirm that it supports the new feature level. If the cluster has never had a
 * member on an older release, answers from a majority are enough. To detect that case, each node stores the
 * lowest feature level that it has seen any member support (last_release.ts), and reports it to its peers.
 *
 * Separated values (large values stored apart from their keys) are a special case: they affect only a node's
 * own directory, and no client call asks for them. A node enables them when their feature level is active. It
 * enables them at once if its directory was created by a release that supports them.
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
 * Part of the message of the UNAVAILABLE error for a member whose supported feature level is unknown. Do not
 * reword it. A lost connection has the same error code, so `needsOperator` recognizes the error by this text,
 * also when it comes from a leader on an earlier release.
 */
const NOT_REPORTED = 'did not report its level';

const levelSchema = lazy(() => z.number().int().min(0));
/**
 * The schema of a peer's request about an upgrade. If `raise` is set, the peer asks this node, as leader, to
 * raise the cluster's feature level to that number. If not, the peer only asks which release this node runs.
 * `firstUse` describes the feature whose first use triggered the raise. It is absent if an operator ran
 * `kvorum upgrade finish`.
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
  /**
   * For each feature, the last failed attempt of `allows` to raise the feature level. It is cached until
   * `untilMs`, so that not every call queries all members. `isRefusal` is true if only an operator can fix
   * the cause, such as an unfinished upgrade.
   */
  readonly #failures = new Map<Feature, { readonly untilMs: number; readonly isRefusal: boolean }>();
  readonly #warnings: BoundedWarnings;
  #separatesValues = false;
  /** The peers that this node has asked for their release since they last connected. `run` asks the rest. */
  readonly #queriedPeers = new Set<NodeId>();
  /** The highest feature level that each peer supports, as it has reported since it last connected. */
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
      // Send log entries to a peer only if it supports the cluster's feature level. `#level` knows only
      // applied raises. So also compare with `levelMark`, the feature level recorded in the data directory,
      // which rises as soon as a raise is logged.
      passes: (peer) => (this.#connectedLevels.get(peer) ?? 0) >= Math.max(levelMark.level, this.#level),
      query: (peer) => this.#beginCheck(peer),
    };
    const isNew = this.#own.firstLevel >= FEATURES.separatedValues.since;
    // Start storing large values apart from their keys at once if the cluster's feature level allows it.
    // `levelMark`, the feature level recorded in the data directory, is proof enough: at startup it is never
    // higher than the feature level in the log or the tree.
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
   * Returns whether the feature may be used. Unlike `require`, it returns false instead of throwing.
   *
   * Use it where a call also works without the feature, as it did in earlier releases. Making such a call
   * must not cost the operator the option to downgrade. So `allows` raises the feature level only if this
   * node's directory was created by a release that already had the feature.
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
   * @throws KvError the errors of `require`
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
   * Answers a peer that either asks which release this node runs, or asks it to raise the feature level.
   * @throws KvError PROTOCOL, or the errors of `require`
   */
  async answer(body: Uint8Array): Promise<Uint8Array> {
    const { success, data } = querySchema().safeParse(decodeJson(body));
    if (!success) throw new KvError('PROTOCOL', 'malformed upgrade request from a peer');
    const { raise, firstUse } = data.upgrade;
    const { lowestLevel } = this.#replicator.storage.release;
    if (raise === undefined) return encodeJson({ upgrade: { ...this.#own, lowestLevel } });
    return encodeJson({ upgrade: { inForce: await this.#raise(raise, firstUse) } });
  }

  /**
   * Forgets which release a disconnected peer runs, so that the peer is asked again. It may have been
   * upgraded or downgraded by the time it reconnects.
   */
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
    // A node stores large values apart from their keys once it has applied the feature level that allows it.
    // `levelMark`, the feature level recorded in the data directory, rises earlier and shows that this is
    // about to happen. From then on, poll `#activeLevel`, which reads the applied feature level and enables
    // the separation.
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
    // Have the next periodic check ask this outdated peer for its release again, because it may be upgraded
    // at any moment.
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
   * Asks the leader to raise the feature level, and retries if the leader changes. Retrying is safe, because
   * raising to the same feature level twice has no further effect.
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
      // Ignore the error here: `#lastRaise` only makes the next attempt wait for this attempt. The caller
      // gets the error from `raised`.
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
    // Raise the feature level only if a majority of the voters have reported their releases. With fewer
    // answers, the cluster might have a member on an older release, known only to the voters that did not
    // answer.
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
   * Returns the members whose support is needed to raise the feature level to `level`. Normally that is all
   * members. If the cluster has never had a member on an older release, it is only the members that answered
   * the query for their release.
   */
  #decidingMembers(members: readonly MemberRelease[], level: number): readonly MemberRelease[] {
    const { config, raft, storage } = this.#replicator;
    const present = members.filter(({ problem }) => problem === '');
    // An unreachable member may run a release that does not support `level`. It can be ignored only if every
    // future leader would refuse to send it log entries, as releases from `MARKED_LEVEL` on do. So two things
    // must hold. No member has ever been seen below `MARKED_LEVEL` or `level`. And each peer that answered
    // has reported the lowest feature level that it has seen (`lowestLevel`).
    const isNewCluster =
      storage.release.lowestLevel >= Math.max(level, MARKED_LEVEL) &&
      present.every(({ id, releaseInfo }) => id === raft.id || releaseInfo?.lowestLevel !== undefined);
    return isNewCluster && config.upgrade.finish !== 'manual' ? present : members;
  }

  /**
   * Whether the first use of a new feature may raise the feature level to `level` without an operator. It may
   * on a single node, or if every member's directory was created by a release that supports `level`, so that
   * no member has an earlier release to return to. The setting `upgrade.finish: manual` turns this off.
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
 * Whether this member allows the cluster to raise its feature level to `MARKED_LEVEL` when only the lower
 * `level` is needed. From `MARKED_LEVEL` on, earlier releases refuse to open the data directory.
 *
 * The answer is false if the member is not known to support `MARKED_LEVEL`. It is also false if the member's
 * directory was created by an earlier release that supports `level`, because the extra raise would prevent a
 * downgrade to that release.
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
   * The feature level of the oldest release that the node has ever seen or heard of in its cluster. Releases
   * up to 0.5.0 do not report it.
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
