/**
 * Keeps what earlier releases cannot handle from being used while members run them.
 *
 * Whoever is about to use such a thing calls `require` with its row of features.ts. The level in force says what is used (level_record.ts). It is raised by `finish`, once every member knows the new
 * level; from then on members that do not know it are refused (guarded_transport.ts). Nobody needs to call `finish` for a node that is alone, or a cluster whose members have all begun with a release that
 * knows the level: the first use raises it. So nothing is written, and one can go back, until something new is used.
 *
 * Invariants: the level in force never falls; the leader raises it, and only to what it knows itself.
 */
import * as z from 'zod';
import { KvError, messageOf } from '../../errors.ts';
import type { Command, CommandResult } from '../../kv/model/command.ts';
import type { StateMachine } from '../../kv/state_machine.ts';
import type { Logger } from '../../observability/logger.ts';
import type { Clock } from '../../ports.ts';
import type { NodeId, RaftCore } from '../../raft/types.ts';
import type { Engine } from '../../storage/engine/engine_port.ts';
import type { UpgradeStatus } from '../../wire/messages/maintenance_messages.ts';
import { decodeJson, encodeJson, PEER_STATUS } from '../../wire/peer_codec.ts';
import type { PeerRpc } from '../peers/peer_rpc.ts';
import type { Waiters } from '../waiters.ts';
import { FEATURES, type Feature, KNOWN_LEVEL, rowOf } from './features.ts';
import type { GuardedTransport } from './guarded_transport.ts';
import { levelCommand, readLevel } from './level_record.ts';
import { type MemberRelease, MemberReleases, type ReleaseFacts } from './member_releases.ts';

const FINISH = 'run "kvorum upgrade finish"';

const whole = z.number().int().min(0);
/** `raise` is missing where a node asks only what this one runs. `firstUse`: of what; missing: somebody finishes the upgrade. */
const questionSchema = z.object({
  upgrade: z.object({ raise: whole.optional(), firstUse: z.string().max(200).optional() }),
});
const raisedSchema = z.object({
  version: z.string().optional(),
  upgrade: z.object({ inForce: whole }).optional(),
});

export interface FeatureGateOptions {
  readonly raft: RaftCore;
  readonly rpc: PeerRpc;
  readonly transport: GuardedTransport;
  readonly engine: Pick<Engine, 'get'>;
  readonly stateMachine: StateMachine;
  readonly waiters: Waiters;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly own: ReleaseFacts;
  readonly finish: 'automatic' | 'manual';
  readonly requestTimeoutMs: number;
  /** While a snapshot is being put in place: a promise of its end. */
  readonly replaced: () => Promise<void> | undefined;
  /** Puts a command of the cluster's own into the log. REQUIRES: this node leads. */
  readonly propose: (
    command: Command & { readonly type: 'write' },
    deadlineMs: number,
  ) => Promise<CommandResult>;
}

export class FeatureGate {
  readonly #options: FeatureGateOptions;
  readonly #releases: MemberReleases;
  /** The highest level that this node has seen in force. */
  #level = 0;
  #lastRaise: Promise<unknown> = Promise.resolve();
  /** Peers that have told their release since they connected. */
  readonly #asked = new Set<NodeId>();

  constructor(options: FeatureGateOptions) {
    this.#options = options;
    this.#releases = new MemberReleases(options);
  }

  /**
   * Resolves when a feature may be used. To be awaited before a command or a call that members of earlier releases cannot handle is sent.
   * @throws KvError UNSUPPORTED naming the members that are too old, or the command that finishes the upgrade; NO_LEADER, UNAVAILABLE, TIMEOUT
   */
  async require(feature: Feature): Promise<void> {
    const { since, what, isStored } = rowOf(feature);
    if (this.#level >= since || (await this.#inForce()) >= since) return;
    if (isStored) await this.#raiseOnLeader(since, what);
    else refuseOlder(await this.#releases.all(), since, what, false);
  }

  /** Raises the level to what this node knows. Gives the level in force. @throws KvError as `require` */
  async finish(): Promise<number> {
    return (await this.#inForce()) >= KNOWN_LEVEL ? this.#level : this.#raiseOnLeader(KNOWN_LEVEL, undefined);
  }

  async status(): Promise<UpgradeStatus> {
    const level = await this.#inForce();
    const members = await this.#releases.all();
    return {
      level,
      knownLevel: KNOWN_LEVEL,
      members: members.map(({ id, peerAddress, facts, problem }) => ({
        ...{ id, peerAddress, problem },
        ...{ release: facts?.release ?? '', level: facts?.level ?? 0 },
      })),
      heldBack: this.#isAutomatic(members, KNOWN_LEVEL)
        ? []
        : Object.values(FEATURES).flatMap(({ since, what }) => (since > level ? [what] : [])),
      waitingFor: level >= KNOWN_LEVEL ? '' : this.#waitingFor(members),
    };
  }

  /** Answers another node. @throws KvError PROTOCOL, and as `require` */
  async answer(body: Uint8Array): Promise<Uint8Array> {
    const { success, data } = questionSchema.safeParse(decodeJson(body));
    if (!success) throw new KvError('PROTOCOL', 'a node asks about an upgrade what no release asks');
    const { raise, firstUse } = data.upgrade;
    if (raise === undefined) return encodeJson({ upgrade: this.#options.own });
    return encodeJson({ upgrade: { inForce: await this.#raise(raise, firstUse) } });
  }

  /** To be called when a connection to a peer has ended: it may come back with another release. */
  disconnected(peer: NodeId): void {
    this.#asked.delete(peer);
  }

  /** To be called now and then: asks peers that have connected, and refuses those that are too old for the level in force. */
  run(): void {
    const { raft, logger } = this.#options;
    for (const { id } of raft.status().configuration.members) {
      if (id === raft.id || this.#asked.has(id)) continue;
      this.#asked.add(id);
      this.#admit(id).catch((error: unknown) => {
        this.#asked.delete(id);
        logger.debug('a peer has not told its release', { peer: id, error });
      });
    }
  }

  async #admit(peer: NodeId): Promise<void> {
    const { transport, logger } = this.#options;
    const { release, level } = await this.#releases.ask(peer);
    const inForce = await this.#inForce();
    if (level >= inForce) return transport.admit(peer);
    const message = `this cluster uses what release ${release} does not know (level ${inForce}): its upgrade is finished, and node ${peer} needs a newer release`;
    // It may be upgraded any moment.
    this.#asked.delete(peer);
    if (transport.refuse(peer, { code: 'UNSUPPORTED_VERSION', message }))
      logger.warn(`node ${peer} is kept out: ${message}`, { peer, release });
  }

  async #inForce(): Promise<number> {
    const { engine, stateMachine, replaced } = this.#options;
    for (let wait = replaced(); wait !== undefined; wait = replaced()) await wait;
    this.#level = Math.max(this.#level, await readLevel(engine, stateMachine.revision));
    return this.#level;
  }

  async #raiseOnLeader(level: number, firstUse: string | undefined): Promise<number> {
    const { raft, rpc, waiters, clock, requestTimeoutMs } = this.#options;
    const noLeader = (): KvError =>
      new KvError('NO_LEADER', 'the cluster has no leader at the moment; try again');
    await waiters.until(() => raft.leader !== 0, clock.monotonicMs() + requestTimeoutMs, noLeader);
    const { leader } = raft;
    if (leader === raft.id) return this.#raise(level, firstUse);
    const question = encodeJson({ upgrade: { raise: level, firstUse } });
    const answer = raisedSchema.parse(
      decodeJson(await rpc.call(leader, PEER_STATUS, question, requestTimeoutMs)),
    );
    if (answer.upgrade === undefined) {
      refuseOlder(await this.#releases.all(), level, firstUse, true);
      throw new KvError('UNAVAILABLE', 'the leader was just upgraded; try again');
    }
    this.#level = Math.max(this.#level, answer.upgrade.inForce);
    return this.#level;
  }

  /** One at a time, so that the level is written once. REQUIRES: this node leads; otherwise NOT_LEADER. */
  #raise(level: number, firstUse: string | undefined): Promise<number> {
    const raised = this.#lastRaise.then(() => this.#raiseNow(level, firstUse));
    this.#lastRaise = raised.catch(() => {
      // Who asked for it is told.
    });
    return raised;
  }

  async #raiseNow(level: number, firstUse: string | undefined): Promise<number> {
    const { raft, clock, requestTimeoutMs, propose, logger } = this.#options;
    if (raft.role !== 'leader') throw new KvError('NOT_LEADER', 'this node does not lead');
    if ((await this.#inForce()) >= level) return this.#level;
    const members = await this.#releases.all();
    refuseOlder(members, level, firstUse, firstUse === undefined);
    if (firstUse !== undefined && !this.#isAutomatic(members, level))
      throw new KvError(
        'UNSUPPORTED',
        `${firstUse} can be used when the upgrade of this cluster is finished: ${FINISH}, after which earlier releases cannot take part any more`,
      );
    const result = await propose(levelCommand(level), clock.monotonicMs() + requestTimeoutMs);
    if (result.type === 'failed') throw new KvError(result.code, result.message);
    this.#level = Math.max(this.#level, level);
    logger.info('the cluster uses what this release knows; earlier ones cannot take part any more', {
      level,
    });
    return this.#level;
  }

  /** Whether the first use of something new finishes the upgrade: nobody here could want to go back to an earlier release. */
  #isAutomatic(members: readonly MemberRelease[], level: number): boolean {
    if (this.#options.finish === 'manual') return false;
    return (
      members.length === 1 || members.every(({ facts }) => facts !== undefined && facts.firstLevel >= level)
    );
  }

  #waitingFor(members: readonly MemberRelease[]): string {
    try {
      refuseOlder(members, KNOWN_LEVEL, undefined, true);
    } catch (error) {
      return messageOf(error);
    }
    return this.#isAutomatic(members, KNOWN_LEVEL)
      ? ''
      : `every member knows level ${KNOWN_LEVEL}: ${FINISH}`;
  }
}

/**
 * @param isStrict a member that does not answer now counts as too old, whatever it said before
 * @throws KvError UNSUPPORTED, UNAVAILABLE
 */
function refuseOlder(
  members: readonly MemberRelease[],
  level: number,
  what = 'finishing the upgrade',
  isStrict = false,
): void {
  const tooOld = members.filter(({ facts }) => facts !== undefined && facts.level < level);
  if (tooOld.length > 0) {
    const names = tooOld.map(
      ({ id, peerAddress, facts }) => `node ${id} (${peerAddress}) runs ${facts?.release}`,
    );
    throw new KvError(
      'UNSUPPORTED',
      `${what} needs every member to know level ${level}, and ${names.join(', ')}: upgrade it, then ${FINISH}`,
      { details: { members: tooOld.map(({ id }) => id).join(',') } },
    );
  }
  const away = members.filter(({ facts, problem }) => facts === undefined || (isStrict && problem !== ''));
  if (away.length === 0) return;
  const names = away.map(({ id, peerAddress }) => `node ${id} (${peerAddress})`).join(', ');
  throw new KvError(
    'UNAVAILABLE',
    `${what} needs every member to know level ${level}, and ${names} does not say: start it, or remove it with "kvorum member remove ID"`,
  );
}
