/**
 * What the leader does before it logs a write. It reads what the write will read, and refuses a write that
 * exceeds its account (kv/account.ts). A single node also deletes the expired keys that the write would see,
 * refuses a delete of too many keys, and proves that the data is readable.
 *
 * Invariants:
 * - Later writes wait meanwhile (command_submitter.ts).
 * - The retry of a write that was applied is never refused.
 */
import { isCorruptionError, KvError } from '../../foundation/errors.ts';
import { keyAfter, type MaybePromise, type ScanPage } from '../../foundation/record.ts';
import { Account, type CommandShape, chargeOwnWrites } from '../../kv/account.ts';
import type { Command, DeleteOp } from '../../kv/model/command.ts';
import { tooManyDeletes } from '../../kv/txn_plan.ts';
import { TimeSlice } from '../../storage/time_slice.ts';
import { decodeCommand } from '../../wire/commands/command_codec.ts';
import type { ExpiryBacklog } from '../background/expiry.ts';
import type { Replica } from '../replication/replica.ts';

const PAGE = { reverse: false, keysOnly: true, limit: 1_024, maxBytes: 1024 * 1024 };
/**
 * Each range may also visit what the writes in flight add. A command with more ranges waits for those writes,
 * so that their cost is not multiplied.
 */
const MAX_RANGES_BESIDE_WRITES = 16;

export interface PendingWrite {
  /** Stays unchanged if the check returns a promise. `decoded` may not. */
  readonly bytes: Uint8Array;
  readonly decoded: Command;
  readonly shape: CommandShape | undefined;
}

export class Preflight {
  readonly #replica: Replica;
  readonly #expiry: ExpiryBacklog;

  constructor(replica: Replica, expiry: ExpiryBacklog) {
    this.#replica = replica;
    this.#expiry = expiry;
  }

  /**
   * Returns undefined if the write may be proposed now.
   * @param earlier Settles when the earlier writes that wait for their checks are proposed.
   * @throws KvError REQUEST_TOO_LARGE, CORRUPT, TIMEOUT; synchronously or as a rejection
   */
  check<W extends PendingWrite>(
    write: W,
    earlier: Promise<unknown> | undefined,
    deadlineOf: (write: W) => number,
  ): Promise<void> | undefined {
    const replica = this.#replica;
    const { engine, stateMachine } = replica;
    const { decoded, shape } = write;
    const isSingle = replica.isSingleNode();
    if (isSingle && this.#expiry.backlog !== undefined) return this.#checkInTurn(write, earlier, deadlineOf);
    if (shape === undefined || this.#isCheap(shape))
      return isSingle ? engine.checkReadable(stateMachine.reads(decoded)) : undefined;
    const isBusy = earlier !== undefined || replica.proposals.pending;
    const mustWait = isSingle
      ? (isBusy && shape.hasLimitedRange) || (shape.ranges > 0 && mayDeleteTooMany(replica, decoded))
      : replica.applier.appliedTerm !== replica.raft.term || replica.pendingInstall() !== undefined;
    if (mustWait || shape.ranges > MAX_RANGES_BESIDE_WRITES)
      return this.#checkInTurn(write, earlier, deadlineOf);
    return this.#read(decoded, shape, async (refusal, mayPass) => {
      const command = decodeCommand(write.bytes);
      const deadlineMs = deadlineOf(write);
      await earlier;
      await this.#reconsider(command, shape, deadlineMs, refusal, mayPass);
    });
  }

  /** Whether the command cannot exceed its account, whichever keys it names. */
  #isCheap({ keys, ranges, hasPastGet }: CommandShape): boolean {
    const { engine, config } = this.#replica;
    return ranges === 0 && !hasPastGet && keys * engine.largestReadBytes <= config.limits.maxReadBytes;
  }

  async #checkInTurn<W extends PendingWrite>(
    write: W,
    earlier: Promise<unknown> | undefined,
    deadlineOf: (write: W) => number,
  ): Promise<void> {
    const replica = this.#replica;
    const expiry = this.#expiry;
    const { engine, stateMachine } = replica;
    const { shape } = write;
    const command = decodeCommand(new Uint8Array(write.bytes));
    await earlier;
    if (replica.isSingleNode() && expiry.backlog !== undefined) {
      const { keys, ranges } = stateMachine.reads(command);
      await (ranges.length > 0 ? expiry.backlog : expiry.expireIfDue([...keys]));
      replica.checkOpen();
    }
    if (shape === undefined || this.#isCheap(shape)) return engine.checkReadable(stateMachine.reads(command));
    const deadlineMs = deadlineOf(write);
    await this.#awaitEarlierWrites(deadlineMs);
    // Apply would hold the event loop while it finds the same.
    if (replica.isSingleNode() && (await deletesTooMany(replica, command))) {
      const { code, message } = tooManyDeletes(replica.config.limits);
      throw new KvError(code, message);
    }
    await this.#read(command, shape, (refusal, mayPass) =>
      this.#reconsider(command, shape, deadlineMs, refusal, mayPass),
    );
  }

  /**
   * Reads what the command will read.
   * @param onExceeded `mayPass` is true if the read has found so many deleted keys that the next one, which
   * skips them, gets further.
   */
  #read(
    command: Command,
    shape: CommandShape,
    onExceeded: (refusal: unknown, mayPass: boolean) => Promise<void>,
  ): Promise<void> | undefined {
    const replica = this.#replica;
    const { engine, stateMachine, config } = replica;
    const account = new Account(config.limits, shape);
    const knownDead = engine.knownDeadKeys;
    const onError = (error: unknown): Promise<void> | undefined => {
      if (account.isExceeded) return onExceeded(error, engine.knownDeadKeys - knownDead > account.keys / 4);
      replica.checkOpen();
      // The engine has reported the damage, and a member with peers repairs it before it applies the write.
      if (isCorruptionError(error) && !replica.isSingleNode()) return undefined;
      throw error;
    };
    try {
      if (shape.ranges > MAX_RANGES_BESIDE_WRITES) chargeOwnWrites(command, account);
      return engine.checkReadable(stateMachine.reads(command), account)?.catch(onError);
    } catch (error) {
      return onError(error);
    }
  }

  /** Resolves if a command that has exceeded its account may be proposed after all. */
  async #reconsider(
    command: Command,
    shape: CommandShape,
    deadlineMs: number,
    refusal: unknown,
    mayPass: boolean,
  ): Promise<void> {
    const { stateMachine } = this.#replica;
    await this.#awaitEarlierWrites(deadlineMs);
    const plain = command.type === 'asUser' ? command.command : command;
    if ('id' in plain && stateMachine.sessions.answers(plain.id)) return;
    if (!mayPass) throw refusal;
    await this.#read(command, shape, (next, nextMayPass) =>
      this.#reconsider(command, shape, deadlineMs, next, nextMayPass),
    );
  }

  /** Resolves when this node has applied every write that was proposed before the call. */
  async #awaitEarlierWrites(deadlineMs: number): Promise<void> {
    const { raft, applier, proposals, waiters, pendingInstall, checkOpen, clock } = this.#replica;
    const until = (test: () => boolean): Promise<void> =>
      waiters.until(() => raft.role !== 'leader' || test(), deadlineMs, timedOut);
    await until(() => !proposals.queued);
    const { lastIndex } = raft;
    await until(() => applier.appliedIndex >= lastIndex && pendingInstall() === undefined);
    checkOpen();
    // The client may have sent the write again, and the checks must not pile up.
    if (clock.monotonicMs() > deadlineMs) throw timedOut();
    if (raft.role !== 'leader') throw new KvError('NOT_LEADER', 'this node is not the leader');
  }
}

const timedOut = (): KvError =>
  new KvError('TIMEOUT', 'the write timed out before it was proposed; it did not take effect');

/** Returns true unless each unconditional range delete is known to cover at most one page of keys. */
function mayDeleteTooMany(replica: Replica, command: Command): boolean {
  return unconditionalDeletes(command).some(({ key, end }) => {
    const page = readPage(replica, key, end, replica.stateMachine.revision);
    // `deletesTooMany` reads the page again, and reports its error.
    if (page instanceof Promise) page.catch(() => undefined);
    return page instanceof Promise || page.more;
  });
}

/** A write with a session may be the retry of one that succeeded, so only apply can refuse it. */
function unconditionalDeletes(command: Command): DeleteOp[] {
  if (command.type !== 'txn' || command.compares.length > 0 || command.id.session !== 0) return [];
  return command.success.filter((one): one is DeleteOp => one.type === 'delete' && one.end !== undefined);
}

async function deletesTooMany(replica: Replica, command: Command): Promise<boolean> {
  const { revision } = replica.stateMachine;
  const slice = new TimeSlice(replica.ports);
  let keysLeft = replica.config.limits.maxDeleteRangeKeys;
  for (const { key, end } of unconditionalDeletes(command)) {
    for (let from: Uint8Array | undefined = key; from !== undefined; await slice.yieldToIo()) {
      replica.checkOpen();
      const reading = readPage(replica, from, end, revision);
      // Avoid awaiting a synchronous result: its records are valid only in this turn.
      const { records, more }: ScanPage = reading instanceof Promise ? await reading : reading;
      keysLeft -= records.length;
      if (keysLeft < 0) return true;
      from = more ? keyAfter(records.at(-1)!.key) : undefined;
    }
  }
  return false;
}

function readPage(
  { engine }: Replica,
  start: Uint8Array,
  end: Uint8Array | undefined,
  revision: number,
): MaybePromise<ScanPage> {
  return engine.scan({ ...PAGE, start, end, revision });
}
