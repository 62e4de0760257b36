/**
 * Finds out whether this member still has what it promised to its cluster. It may not: its directory was emptied, or copied back from a backup, or lost the end of its log. Such a member
 * could vote for a leader that lacks acknowledged writes, so it ends with MEMBER_STATE_LOST and never starts from that directory again.
 *
 * The node tells every other member its epoch (epoch_record.ts). A member that knows a later epoch, or another one with that number, objects. It also says what it has seen of the node
 * since its own start: terms that the node led, and entries that the node acknowledged to it. After a start the node neither takes Raft messages nor campaigns until enough members have
 * accepted its epoch.
 *
 * How many are enough: as many as make a majority with this node. The first start of a founder needs more, because members that are new themselves remember nothing: so many that every
 * majority which this founder may once have been part of has one among them. For three founders that is both others. docs/decisions/0020_a_member_that_has_forgotten.md has the reasons.
 *
 * Invariants: what others remember is compared with this node's state at the time of their answer, so a late answer raises no false alarm; a node that decides alone asks nobody.
 */
import * as z from 'zod';
import { KvError } from '../../errors.ts';
import type { Logger } from '../../observability/logger.ts';
import type { Random, TimerHandle, Timers } from '../../ports.ts';
import { isVoter } from '../../raft/configuration.ts';
import type { Configuration, NodeId, RaftCore } from '../../raft/types.ts';
import {
  decodeJson,
  encodeJson,
  FRAME_INTRODUCTION,
  FRAME_RAFT,
  PEER_STATUS,
} from '../../wire/peer_codec.ts';
import type { PeerRpc } from '../peers/peer_rpc.ts';
import { type Epoch, type EpochRecord, epochSchema } from './epoch_record.ts';
import { asStorageError } from './storage_error.ts';

const ROUND_MS = 1_000;
/** An epoch ends after so many rounds if something was written meanwhile: a copy of the directory from before is recognised from then on. */
const ROUNDS_OF_EPOCH = 60;

const questionSchema = z.object({
  epoch: epochSchema.extend({
    id: z.number().int().min(1),
    /** Where the log ends, from a node that may have lost entries which it had acknowledged. */
    lastIndex: z.number().int().min(0).optional(),
  }),
});
const answerSchema = z.object({
  /** Missing in the answers of releases that do not know the question: they answer with their status alone. */
  epoch: z
    .object({
      accepted: z.boolean(),
      /** False for a founder in its first start: it cannot know what there was before. */
      remembers: z.boolean(),
      /** How many others make a majority with the node that asks, as far as the answering node knows. */
      others: z.number().int().min(0),
      /** What the asking node has certainly had on its disk: a term, and an entry that it acknowledged in that term. */
      held: z.object({ term: z.number(), index: z.number() }).optional(),
    })
    .optional(),
});
type Answer = NonNullable<z.infer<typeof answerSchema>['epoch']>;
type Held = NonNullable<Answer['held']>;

export interface StartCheckOptions {
  readonly record: EpochRecord;
  readonly raft: RaftCore;
  readonly rpc: PeerRpc;
  readonly timers: Timers;
  readonly random: Random;
  readonly logger: Logger;
  /** The data directory, for messages. */
  readonly path: string;
  /** Whether an acknowledged entry outlives every crash (storage.durability is "fsync"). Other nodes may lose the newest ones, and are sent them again. */
  readonly keepsAcknowledged: boolean;
  /** A follower's log ends at `lastIndex`, whatever it has acknowledged. */
  readonly onLogEnd: (follower: NodeId, lastIndex: number) => void;
  /** Ends the node. */
  readonly onFailure: (error: unknown) => void;
}

export class StartCheck {
  readonly #options: StartCheckOptions;
  #passed = false;
  /** What peers are asked to accept; undefined: nothing, at the moment or ever. */
  #epoch: Epoch | undefined;
  readonly #accepted = new Map<NodeId, Answer>();
  /** What peers have had on their disks. */
  readonly #held = new Map<NodeId, Held>();
  #isConfirmed = false;
  #rounds = 0;
  #lastIndex = 0;
  #timer: TimerHandle | undefined;
  #lastWaitingFor = '';
  #closed = false;

  constructor(options: StartCheckOptions) {
    this.#options = options;
  }

  /** True once this node may vote, campaign and acknowledge entries. */
  get passed(): boolean {
    return this.#passed;
  }

  /** To be called before peers can be reached. @throws KvError MEMBER_STATE_LOST when an earlier start has found it out, NO_SPACE, STORAGE_FAILED */
  async begin(): Promise<void> {
    const { record, timers } = this.#options;
    if (record.lost !== '') throw new KvError('MEMBER_STATE_LOST', record.lost);
    this.#passed = this.#othersNeeded() === 0;
    if (this.#passed) return;
    await this.#beginEpoch();
    this.#timer = timers.every(ROUND_MS, () => this.#round());
  }

  /** False for a frame that this node must not take yet. */
  admits(from: NodeId, payload: Uint8Array): boolean {
    // The peer's connection to this node has come up: an answer that could not be sent before can be now.
    if (payload[0] === FRAME_INTRODUCTION) this.ask(from);
    return this.#passed || payload[0] !== FRAME_RAFT;
  }

  /** Asks a peer to accept the epoch, unless it has. Until this node has passed, it asks again: the members may have changed. */
  ask(peer: NodeId): void {
    const epoch = this.#epoch;
    if (epoch === undefined || (this.#passed && this.#accepted.has(peer))) return;
    const { rpc, raft, logger, keepsAcknowledged } = this.#options;
    const { id, lastIndex } = raft.status();
    const question = { id, ...epoch, ...(keepsAcknowledged ? {} : { lastIndex }) };
    rpc
      .call(peer, PEER_STATUS, encodeJson({ epoch: question }), ROUND_MS)
      .then((body) => this.#answered(peer, epoch, answerSchema.parse(decodeJson(body)).epoch))
      .catch((error) => logger.debug('a peer has not said whether it accepts this epoch', { peer, error }));
  }

  /** Remembers what peers have promised. To be called when the role, the leader or a connection changes: then some of it is about to be forgotten, or needed. */
  observe(): void {
    const { id, role, leader, term, progress } = this.#options.raft.status();
    if (role === 'leader')
      for (const peer of progress) if (peer.match > 0) this.#noteHeld(peer.id, term, peer.match);
    // A leader had the term on its disk before anybody voted for it.
    if (leader !== 0 && leader !== id) this.#noteHeld(leader, term, 0);
  }

  /** Answers another node's question. @throws KvError PROTOCOL, STORAGE_FAILED */
  async answer(body: Uint8Array): Promise<Uint8Array> {
    const { success, data } = questionSchema.safeParse(decodeJson(body));
    if (!success) throw new KvError('PROTOCOL', 'a node wants its epoch accepted and does not name it');
    const { raft, record, onLogEnd } = this.#options;
    const { id, lastIndex, ...epoch } = data.epoch;
    if (lastIndex !== undefined) onLogEnd(id, lastIndex);
    const { configuration } = raft.status();
    this.observe();
    const held = this.#held.get(id);
    // A learner has no vote. One that was never heard of may even come again with a new directory (membership.ts).
    const counts = isVoter(configuration, id);
    try {
      const answer: Answer = {
        accepted: !counts || (await record.take(id, epoch, configuration)),
        remembers: !record.founding,
        others: othersNeeded(configuration, id),
        held,
      };
      return encodeJson({ epoch: answer });
    } catch (error) {
      throw asStorageError(error);
    }
  }

  /** Whom this node waits for before it takes part, and what can be done; empty when it waits for nobody. */
  get waitingFor(): string {
    if (this.#passed || this.#epoch === undefined) return '';
    const { raft, record } = this.#options;
    const missing = raft
      .status()
      .configuration.members.filter(({ id }) => id !== raft.id && !this.#accepted.has(id))
      .map(({ id, peerAddress }) => `${id} (${peerAddress})`)
      .join(', ');
    return record.founding
      ? `a new cluster begins when its founders have found each other, and there is no answer yet from node ${missing}: start it, or found the cluster with the nodes that are there and let the others join later (--join)`
      : `this node takes part again when a majority is there, and there is no answer yet from node ${missing}`;
  }

  /** Resolves when nothing is written any more. */
  close(): Promise<void> {
    this.#closed = true;
    this.#epoch = undefined;
    this.#timer?.cancel();
    return this.#options.record.idle();
  }

  #noteHeld(id: NodeId, term: number, index: number): void {
    const known = this.#held.get(id);
    if (known === undefined || known.term < term || (known.term === term && known.index < index))
      this.#held.set(id, { term, index });
  }

  #othersNeeded(): number {
    const { raft } = this.#options;
    return othersNeeded(raft.status().configuration, raft.id);
  }

  /** @throws KvError NO_SPACE, STORAGE_FAILED */
  async #beginEpoch(): Promise<void> {
    const { record, random, raft } = this.#options;
    this.#epoch = undefined;
    this.#accepted.clear();
    this.#isConfirmed = false;
    this.#rounds = 0;
    this.#lastIndex = raft.status().lastIndex;
    try {
      await record.begin(random);
    } catch (error) {
      throw asStorageError(error);
    }
    if (!this.#closed) this.#epoch = record.own;
  }

  #round(): void {
    const { raft, logger, onFailure } = this.#options;
    const { configuration, lastIndex } = raft.status();
    this.#rounds++;
    if (this.#isConfirmed && this.#rounds >= ROUNDS_OF_EPOCH && lastIndex !== this.#lastIndex) {
      this.#beginEpoch().catch(onFailure);
      return;
    }
    for (const { id } of configuration.members) if (id !== raft.id) this.ask(id);
    const { waitingFor } = this;
    if (waitingFor !== '' && waitingFor !== this.#lastWaitingFor) logger.info(waitingFor);
    this.#lastWaitingFor = waitingFor;
  }

  /** @param answer undefined: from a release that does not know the question, and lets everybody in */
  #answered(peer: NodeId, epoch: Epoch, answer: Answer | undefined): void {
    // One to an earlier question says nothing about this epoch.
    if (this.#epoch !== epoch) return;
    const { raft, keepsAcknowledged } = this.#options;
    const { id, term, lastIndex } = raft.status();
    if (answer?.accepted === false) {
      return this.#giveUp(
        `this is not the data directory that node ${id} last ran with, as node ${peer} remembers: it was emptied, or copied back from a backup`,
      );
    }
    const held = answer?.held ?? { term: 0, index: 0 };
    const isBehind = term < held.term || (term === held.term && lastIndex < held.index);
    if (isBehind && keepsAcknowledged) {
      return this.#giveUp(
        `the log ends at entry ${lastIndex} in term ${term}, but node ${peer} knows that node ${id} was at entry ${held.index} in term ${held.term}: the directory was copied back from a backup, or the end of its log is damaged`,
      );
    }
    this.#accepted.set(peer, answer ?? { accepted: true, remembers: true, others: this.#othersNeeded() });
    if (!this.#isConfirmed && this.#isEnough()) this.#confirm(epoch);
  }

  #isEnough(): boolean {
    const answers = [...this.#accepted.values()];
    // This node may have been away while the cluster changed, and need fewer than it knows of.
    const needed = Math.max(1, Math.min(this.#othersNeeded(), ...answers.map(({ others }) => others)));
    if (!this.#options.record.founding) return answers.length >= needed;
    if (answers.filter(({ remembers }) => remembers).length >= needed) return true;
    const founders = this.#options.raft.status().configuration.voters.length;
    return answers.length >= founders - Math.floor(founders / 2);
  }

  #confirm(epoch: Epoch): void {
    this.#isConfirmed = true;
    this.#options.record.confirm().then(
      () => {
        if (this.#epoch === epoch) this.#passed = true;
      },
      (error) => {
        if (!this.#closed) this.#options.onFailure(error);
      },
    );
  }

  #giveUp(problem: string): void {
    const { record, raft, path, logger, onFailure } = this.#options;
    const message = `${path}: ${problem}. A member that has forgotten what it promised must not vote, or acknowledged writes could be lost. Remove it on a node that runs ("kvorum member remove ${raft.id}"), then start it with an empty data directory and --join HOST:PORT instead of --id and --cluster`;
    this.#epoch = undefined;
    this.#passed = false;
    this.#timer?.cancel();
    record
      .giveUp(message)
      .catch((error) => logger.warn('could not note that this directory must not be used', { error }))
      .finally(() => {
        if (!this.#closed) onFailure(new KvError('MEMBER_STATE_LOST', message));
      });
  }
}

/** How many others make a majority with `id`, in each of the lists that decide. */
function othersNeeded({ voters, votersOutgoing }: Configuration, id: NodeId): number {
  const lists = votersOutgoing.length > 0 ? [voters, votersOutgoing] : [voters];
  return Math.max(...lists.map((list) => Math.floor(list.length / 2) + (list.includes(id) ? 0 : 1)));
}
