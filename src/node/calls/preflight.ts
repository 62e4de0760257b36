/**
 * Preflight: the leader reads the data that a write will read, before it logs the write. Every member must
 * apply a committed command, however costly, so a write is best rejected before it enters the log.
 *
 * For example, for a range delete, the leader scans the range first. It rejects the write with
 * REQUEST_TOO_LARGE if the scan exceeds the read budget (kv/command_budget.ts) or finds too many keys to
 * delete.
 *
 * The leader also deletes the expired keys that the write would see. A single node verifies that the data is
 * readable, because it has no peer to repair from.
 *
 * Invariants:
 * - Later writes queue behind a write in preflight (command_submitter.ts).
 * - The retry of a write that was applied is never refused.
 */
import { isCorruptionError, KvError } from '../../foundation/errors.ts';
import {
  CommandBudget,
  type CommandShape,
  chargeOwnWrites,
  onlyReplaces,
  txnOf,
} from '../../kv/command_budget.ts';
import type { Command } from '../../kv/model/command.ts';
import { seenKeys } from '../../kv/seen_keys.ts';
import { tooManyDeletes } from '../../kv/txn_plan.ts';
import { isSoleVoter } from '../../raft/configuration.ts';
import type { LoadRequest } from '../../storage/engine/engine_port.ts';
import { decodeCommand } from '../../wire/commands/command_codec.ts';
import type { ExpiryBacklog } from '../background/expiry.ts';
import type { Uses } from '../replication/replicator.ts';

/**
 * If a command has more key ranges than this, the leader waits until all writes in flight are applied before
 * it measures how much the command reads. Those writes may add keys, and every one of the ranges may scan
 * them. A measurement without those keys could therefore be many times too low.
 */
const MAX_RANGES_BESIDE_WRITES = 16;

type Host = Uses<
  | 'applier'
  | 'awaitOwnLog'
  | 'engine'
  | 'leadsAlone'
  | 'pendingInstall'
  | 'proposals'
  | 'raft'
  | 'stateMachine'
>;

interface PendingWrite {
  /**
   * The encoded command. It stays valid during an asynchronous check, whereas `decoded` may refer to buffers
   * that the caller reuses.
   */
  readonly bytes: Uint8Array;
  readonly decoded: Command;
  readonly shape: CommandShape | undefined;
}

/**
 * A callback for a command that reads or deletes more than one write may. `refusal` is the error for the
 * client. `mayPass` is true if a second measurement could be within the limits. The callback rejects to
 * refuse the command, and resolves to let it through.
 */
type OnRefusal = (refusal: unknown, mayPass: boolean) => Promise<void>;

export class Preflight<W extends PendingWrite> {
  readonly #replicator: Host;
  readonly #expiry: ExpiryBacklog;
  readonly #deadlineOf: (write: W) => number;

  constructor(replicator: Host, expiry: ExpiryBacklog, deadlineOf: (write: W) => number) {
    this.#replicator = replicator;
    this.#expiry = expiry;
    this.#deadlineOf = deadlineOf;
  }

  /**
   * Reads the data that a write will read, before the write is logged. Rejects the write if the data exceeds
   * the read budget, or if a single node cannot read it. Returns undefined if the write passed synchronously,
   * and otherwise a promise.
   * @param earlier Settles when the writes queued before this one have been proposed.
   * @throws KvError REQUEST_TOO_LARGE, CORRUPT, TIMEOUT; synchronously or as a rejection
   */
  check(write: W, earlier: Promise<unknown> | undefined): Promise<unknown> | undefined {
    const reading = this.#checkReads(write, earlier);
    const expiring = this.#expireSeen(write);
    return reading && expiring ? Promise.all([reading, expiring]) : (reading ?? expiring);
  }

  /**
   * Deletes the keys that the write would see although they have expired. A key that expires later does so
   * during the call, so the write may still see it.
   */
  #expireSeen(write: W): Promise<void> | undefined {
    const { applier, raft } = this.#replicator;
    const seen = seenKeys(write.decoded);
    if (seen === undefined) return undefined;
    if (applier.appliedTerm === raft.term) return this.#expiry.expireSeen(seen);
    // A new leader may not have applied the puts that its predecessor has acknowledged.
    const copy = { ...seen, keys: seen.keys.map((key) => new Uint8Array(key)) };
    return this.awaitEarlierWrites(this.#deadlineOf(write)).then(() => this.#expiry.expireSeen(copy));
  }

  #checkReads(write: W, earlier: Promise<unknown> | undefined): Promise<void> | undefined {
    const replicator = this.#replicator;
    const { engine, stateMachine, applier, raft } = replicator;
    const { decoded, shape } = write;
    const isSingle = replicator.leadsAlone();
    if (isSingle ? this.#expiry.backlog !== undefined : this.#isReplayingAlone)
      return this.#checkInOrder(write, earlier);
    if (shape === undefined || this.#isCheap(decoded, shape))
      return isSingle ? engine.checkReadable(stateMachine.reads(decoded)) : undefined;
    const isBusy = earlier !== undefined || replicator.proposals.pending;
    const mustWait = isSingle
      ? isBusy && shape.hasLimitedRange
      : applier.appliedTerm !== raft.term || replicator.pendingInstall() !== undefined;
    if (mustWait || shape.ranges > MAX_RANGES_BESIDE_WRITES) return this.#checkInOrder(write, earlier);
    return this.#read(decoded, shape, isBusy, async (refusal, mayPass) => {
      await earlier;
      await this.#reconsider(decodeCommand(write.bytes), shape, this.#deadlineOf(write))(refusal, mayPass);
    });
  }

  /** Whether this node is the only voter, and cannot tell yet which keys have expired while it was down. */
  get #isReplayingAlone(): boolean {
    const { applier, raft } = this.#replicator;
    return applier.appliedTerm !== raft.term && isSoleVoter(applier.appliedConfiguration, raft.id);
  }

  /** Whether the command cannot exceed the limit on what one write may read, whichever keys it names. */
  #isCheap(command: Command, shape: CommandShape): boolean {
    const { engine, config } = this.#replicator;
    if (shape.ranges > 0 || shape.hasPastGet) return false;
    return shape.keys * engine.largestReadBytes <= config.limits.maxReadBytes || onlyReplaces(command, shape);
  }

  async #checkInOrder(write: W, earlier: Promise<unknown> | undefined): Promise<void> {
    const replicator = this.#replicator;
    const expiry = this.#expiry;
    const { engine, stateMachine } = replicator;
    const { shape } = write;
    const command = decodeCommand(new Uint8Array(write.bytes));
    await earlier;
    if (this.#isReplayingAlone) await this.awaitEarlierWrites(this.#deadlineOf(write));
    if (replicator.leadsAlone() && expiry.backlog !== undefined) {
      const { keys, headers = [], ranges } = stateMachine.reads(command);
      await (ranges.length > 0 ? expiry.backlog : expiry.expireIfDue([...keys, ...headers]));
      replicator.checkOpen();
    }
    if (shape === undefined || this.#isCheap(command, shape))
      return engine.checkReadable(stateMachine.reads(command));
    const deadlineMs = this.#deadlineOf(write);
    await this.awaitEarlierWrites(deadlineMs);
    this.#checkDeadline(deadlineMs);
    await this.#read(command, shape, false, this.#reconsider(command, shape, deadlineMs));
  }

  /**
   * Reads what the command will read, and calls `onRefusal` if it reads or deletes more than one write may.
   * @param isBusy Whether earlier writes are still unapplied. They may delete keys, so a range delete that is
   * too large at the moment may be within the limit after them.
   */
  #read(
    command: Command,
    shape: CommandShape,
    isBusy: boolean,
    onRefusal: OnRefusal,
  ): Promise<void> | undefined {
    const replicator = this.#replicator;
    const { engine, stateMachine, config } = replicator;
    const budget = new CommandBudget(config.limits, onlyReplaces(command, shape));
    const knownDead = engine.knownDeadKeys;
    let deletesLeft = config.limits.maxDeleteRangeKeys;
    // Reject an oversized range delete here. Apply would reject it too, but would block the event loop while
    // it counts the keys.
    const countDelete = (): boolean => {
      if (--deletesLeft >= 0) return false;
      const { code, message } = tooManyDeletes(config.limits);
      throw new KvError(code, message);
    };
    const onError = (error: unknown): Promise<void> | undefined => {
      if (deletesLeft < 0) return onRefusal(error, isBusy);
      // The engine remembers the key ranges in which a scan found only tombstones, and later scans skip them.
      // So if this scan has found many, a second attempt may stay within the read budget.
      const hasLearned = engine.knownDeadKeys - knownDead > budget.keys / 8;
      if (budget.isExceeded) return onRefusal(error, hasLearned && shape.ranges <= MAX_RANGES_BESIDE_WRITES);
      replicator.checkOpen();
      // In a cluster, let the write through despite corrupt data: the engine has reported the damage, and
      // this node repairs itself from a peer before it applies the write.
      if (isCorruptionError(error) && !replicator.leadsAlone()) return undefined;
      throw error;
    };
    try {
      if (shape.ranges > MAX_RANGES_BESIDE_WRITES) chargeOwnWrites(command, budget);
      const reads = withDeleteCounter(stateMachine.reads(command), command, countDelete);
      return engine.checkReadable(reads, budget)?.catch(onError);
    } catch (error) {
      return onError(error);
    }
  }

  /**
   * Returns the callback that decides about a command whose reads were measured as too costly. It gives the
   * command a second chance after the earlier writes are applied. The command passes if it is the retry of a
   * write that was already applied, or if a second measurement is within the limits.
   */
  #reconsider(command: Command, shape: CommandShape, deadlineMs: number): OnRefusal {
    const plain = command.type === 'asUser' ? command.command : command;
    const onRefusal: OnRefusal = async (refusal, mayPass) => {
      const id = 'id' in plain && plain.id.session !== 0 ? plain.id : undefined;
      if (id === undefined && !mayPass) throw refusal;
      await this.awaitEarlierWrites(deadlineMs);
      if (id !== undefined && this.#replicator.stateMachine.sessions.answers(id)) return;
      if (!mayPass) throw refusal;
      this.#checkDeadline(deadlineMs);
      await this.#read(command, shape, false, onRefusal);
    };
    return onRefusal;
  }

  /** Resolves when all proposed writes are applied. @throws KvError TIMEOUT, NOT_LEADER, CLOSED */
  async awaitEarlierWrites(deadlineMs: number): Promise<void> {
    const { raft, checkOpen } = this.#replicator;
    await this.#replicator.awaitOwnLog(deadlineMs, timedOut, () => raft.role !== 'leader');
    checkOpen();
    if (raft.role !== 'leader') throw new KvError('NOT_LEADER', 'this node is not the leader');
  }

  /**
   * Throws if the write's deadline has passed. By then the client may have resent the write, and the leader
   * should not run the write's costly reads once for every timed-out copy.
   */
  #checkDeadline(deadlineMs: number): void {
    if (this.#replicator.clock.monotonicMs() > deadlineMs) throw timedOut();
  }
}

const timedOut = (): KvError =>
  new KvError('TIMEOUT', 'the write timed out before it was proposed; it did not take effect');

/**
 * Returns `reads`, changed so that the scan calls `count` for each key that the command's range deletes will
 * remove. A transaction with comparisons is left alone, because its deletes may not run.
 */
function withDeleteCounter(reads: LoadRequest, command: Command, count: () => boolean): LoadRequest {
  const txn = txnOf(command);
  if (txn?.compares.length !== 0 || !reads.ranges.some(({ deletedBy }) => deletedBy !== undefined))
    return reads;
  const certain = new Set<unknown>(txn.success);
  const ranges = reads.ranges.map((range) =>
    certain.has(range.deletedBy) ? { ...range, keysOnly: true, endsAt: count } : range,
  );
  return { ...reads, ranges };
}
