/**
 * Preflight: the leader reads the data that a write will read, before it logs the write. Every member must
 * apply a committed command, however costly, so a write is best rejected before it enters the log.
 *
 * For example, for a range delete, the leader scans the range first. It rejects the write with
 * REQUEST_TOO_LARGE if the scan exceeds the read budget (kv/command_budget.ts) or finds too many keys to
 * delete.
 *
 * A single node also deletes the expired keys that the write would see. And it verifies that the data is
 * readable, because it has no peer to repair from.
 *
 * Invariants:
 * - Later writes queue behind a write in preflight (command_submitter.ts).
 * - The retry of a write that was applied is never refused.
 */
import { isCorruptionError, KvError } from '../../foundation/errors.ts';
import type { RecordHeader } from '../../foundation/record.ts';
import {
  CommandBudget,
  type CommandShape,
  chargeOwnWrites,
  onlyReplaces,
  txnOf,
} from '../../kv/command_budget.ts';
import type { Command } from '../../kv/model/command.ts';
import { tooManyDeletes } from '../../kv/txn_plan.ts';
import type { LoadRequest } from '../../storage/engine/engine_port.ts';
import { decodeCommand } from '../../wire/commands/command_codec.ts';
import type { ExpiryBacklog } from '../background/expiry.ts';
import type { Uses } from '../replication/replicator.ts';

/**
 * For a command with more key ranges than this, the leader measures the read cost only after the writes in
 * flight are applied. Each range may visit the keys that those writes add, so an earlier measurement could be
 * too low many times over.
 */
const MAX_RANGES_BESIDE_WRITES = 16;

type Host = Uses<
  | 'applier'
  | 'awaitOwnLog'
  | 'engine'
  | 'isSingleNode'
  | 'pendingInstall'
  | 'proposals'
  | 'raft'
  | 'stateMachine'
  | 'storeClock'
>;

export interface PendingWrite {
  /**
   * The encoded command. It stays valid during an asynchronous check, whereas `decoded` may refer to buffers
   * that the caller reuses.
   */
  readonly bytes: Uint8Array;
  readonly decoded: Command;
  readonly shape: CommandShape | undefined;
}

/**
 * Handles a command that was found to read or delete too much. `mayPass` is true if measuring it again could
 * give a result within the limits.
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
   * Reads what the write will read before it is logged, to reject it if that is too costly or unreadable.
   * Returns undefined if it passed synchronously, and otherwise a promise.
   * @param earlier Settles when the writes queued before this one have been proposed.
   * @throws KvError REQUEST_TOO_LARGE, CORRUPT, TIMEOUT; synchronously or as a rejection
   */
  check(write: W, earlier: Promise<unknown> | undefined): Promise<unknown> | undefined {
    const reading = this.#checkReads(write, earlier);
    const expiring = this.#expireIfCreating(write.decoded);
    return reading && expiring ? Promise.all([reading, expiring]) : (reading ?? expiring);
  }

  /**
   * Deletes an expired key before a write that requires the key to be absent, as `ifAbsent` does. Otherwise
   * the comparison would fail, and the client's retry would be applied after its later writes, out of order.
   */
  #expireIfCreating(command: Command): Promise<void> | undefined {
    const { engine, stateMachine, storeClock } = this.#replicator;
    const compares = txnOf(command)?.compares;
    if (compares?.length !== 1) return undefined;
    const { target, number, key, end } = compares[0]!;
    if (target !== 'modRevision' || number !== 0 || end !== undefined) return undefined;
    const copy = new Uint8Array(key);
    const expire = (header: RecordHeader | undefined): Promise<void> | undefined =>
      header?.expiresAtMs && header.expiresAtMs <= storeClock.nowMs()
        ? this.#expiry.expireIfDue([copy])
        : undefined;
    try {
      const header = engine.getHeader(copy, stateMachine.revision);
      return header instanceof Promise ? header.then(expire, leaveToApply) : expire(header);
    } catch {
      return leaveToApply();
    }
  }

  #checkReads(write: W, earlier: Promise<unknown> | undefined): Promise<void> | undefined {
    const replicator = this.#replicator;
    const { engine, stateMachine, applier, raft } = replicator;
    const { decoded, shape } = write;
    const isSingle = replicator.isSingleNode();
    if (isSingle && this.#expiry.backlog !== undefined) return this.#checkInOrder(write, earlier);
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
    if (replicator.isSingleNode() && expiry.backlog !== undefined) {
      const { keys, headers = [], ranges } = stateMachine.reads(command);
      await (ranges.length > 0 ? expiry.backlog : expiry.expireIfDue([...keys, ...headers]));
      replicator.checkOpen();
    }
    if (shape === undefined || this.#isCheap(command, shape))
      return engine.checkReadable(stateMachine.reads(command));
    const deadlineMs = this.#deadlineOf(write);
    await this.#awaitEarlierWrites(deadlineMs);
    this.#checkDeadline(deadlineMs);
    await this.#read(command, shape, false, this.#reconsider(command, shape, deadlineMs));
  }

  /**
   * Reads what the command will read, and calls `onRefusal` if it reads or deletes more than one write may.
   * @param isBusy Whether earlier writes are still unapplied, so that a range may yet lose keys.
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
      // If this scan has found many tombstones, the engine remembers their ranges. A second scan skips them,
      // and may then stay within the read budget.
      const hasLearned = engine.knownDeadKeys - knownDead > budget.keys / 8;
      if (budget.isExceeded) return onRefusal(error, hasLearned && shape.ranges <= MAX_RANGES_BESIDE_WRITES);
      replicator.checkOpen();
      // In a cluster, let the write through despite corrupt data: the engine has reported the damage, and
      // this node repairs itself from a peer before it applies the write.
      if (isCorruptionError(error) && !replicator.isSingleNode()) return undefined;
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
   * Returns the handler that gives a command, rejected as too costly, a second chance once the earlier writes
   * are applied. The handler resolves if the command is the retry of an applied write, or if it is within the
   * limits when measured again.
   */
  #reconsider(command: Command, shape: CommandShape, deadlineMs: number): OnRefusal {
    const plain = command.type === 'asUser' ? command.command : command;
    const onRefusal: OnRefusal = async (refusal, mayPass) => {
      const id = 'id' in plain && plain.id.session !== 0 ? plain.id : undefined;
      if (id === undefined && !mayPass) throw refusal;
      await this.#awaitEarlierWrites(deadlineMs);
      if (id !== undefined && this.#replicator.stateMachine.sessions.answers(id)) return;
      if (!mayPass) throw refusal;
      this.#checkDeadline(deadlineMs);
      await this.#read(command, shape, false, onRefusal);
    };
    return onRefusal;
  }

  async #awaitEarlierWrites(deadlineMs: number): Promise<void> {
    const { raft, checkOpen } = this.#replicator;
    await this.#replicator.awaitOwnLog(deadlineMs, timedOut, () => raft.role !== 'leader');
    checkOpen();
    if (raft.role !== 'leader') throw new KvError('NOT_LEADER', 'this node is not the leader');
  }

  /**
   * Throws if the write's deadline has passed. Its client may have resent it, and the leader must not repeat
   * the costly reads for every stale copy.
   */
  #checkDeadline(deadlineMs: number): void {
    if (this.#replicator.clock.monotonicMs() > deadlineMs) throw timedOut();
  }
}

/**
 * Ignores a failure to read a key's expiry time. `#checkReads` reports an unreadable key, or the node repairs
 * itself before it applies the write.
 */
const leaveToApply = (): undefined => undefined;

const timedOut = (): KvError =>
  new KvError('TIMEOUT', 'the write timed out before it was proposed; it did not take effect');

/** Calls `count` for each key of a range that the command deletes unconditionally. */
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
