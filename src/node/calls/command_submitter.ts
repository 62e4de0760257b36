/**
 * The path of a write from the service into the Raft log. `submit(bytes)` checks the command's limits,
 * reserves memory for the stored values that it touches (write_memory.ts), authorizes it, lets the leader
 * check the cost of its reads (preflight.ts), proposes it and returns its result.
 *
 * A small put normally waits at none of these steps, and is proposed within the call. A transaction that
 * reads a range may first wait for memory and for the disk.
 *
 * A follower forwards the command to the leader. The leader never forwards it again.
 *
 * Invariants:
 * - When a call returns a promise, the caller leaves the command's bytes unchanged.
 * - While a write waits for the feature level, disk space or its preflight, later ones queue behind it
 *   (admission.ts).
 */

import { REPLY_MS } from '../../foundation/byte_semaphore.ts';
import { KvError, messageOf } from '../../foundation/errors.ts';
import type { MaybePromise } from '../../foundation/record.ts';
import { cannotGrowStore } from '../../kv/alarms.ts';
import { allowingEmptyRanges } from '../../kv/auth/auth_check.ts';
import { type CommandShape, shapeOf, withWholeGets } from '../../kv/command_budget.ts';
import type { Command, CommandResult, PlainCommand, TxnCommand, TxnOp } from '../../kv/model/command.ts';
import type { ImportCommand } from '../../kv/model/import_types.ts';
import { type Identity, INTERNAL_IDENTITY } from '../../service/identity.ts';
import { type CallOptions, throwIfFailed } from '../../service/service.ts';
import { maxCommandItems } from '../../wire/bytes/request_size.ts';
import { checkForwardedCommand, encodeAsUser } from '../../wire/commands/as_user.ts';
import { checkClientCommand, decodeCommand, encodeCommand } from '../../wire/commands/command_codec.ts';
import { NO_WRITE_ID } from '../../wire/commands/operation_codec.ts';
import type { ExpiryBacklog } from '../background/expiry.ts';
import type { HistoryLimits } from '../background/history_limits.ts';
import type { Uses } from '../replication/replicator.ts';
import { FEATURES, usesAtomicWrites } from '../upgrade/features.ts';
import { Admission, type Awaited, type Place } from './admission.ts';
import type { AuthGate } from './auth/auth_gate.ts';
import { authorizeWrite } from './auth/auth_gate.ts';
import type { FeatureGate } from './feature_gate.ts';
import type { Forwarding } from './forwarding.ts';
import { OperationHeap, UNCOUNTED_OPERATIONS } from './operation_heap.ts';
import { Preflight } from './preflight.ts';
import { SessionEviction } from './session_eviction.ts';
import { LARGE_PUT_BYTES } from './write_costs.ts';
import { WriteMemory } from './write_memory.ts';
import { trueOutcome } from './write_outcome.ts';

/** Set in a random lease id, to keep it 16 hex digits long like the ids that the state machine generates. */
const DRAWN_LEASE_BIT = 1n << 62n;
const SPACE_REFUSALS: readonly string[] = ['QUOTA_EXCEEDED', 'NO_SPACE', 'ALARM_NO_SPACE'];

type Host = Uses<
  | 'applier'
  | 'awaitOwnLog'
  | 'encodeAsCluster'
  | 'engine'
  | 'health'
  | 'isSingleNode'
  | 'log'
  | 'logRoom'
  | 'pendingInstall'
  | 'proposals'
  | 'raft'
  | 'readyLoop'
  | 'stateMachine'
  | 'storage'
  | 'storeClock'
  | 'waiters'
  | 'writer'
>;

interface CommandSubmitterOptions {
  readonly forwarding: Forwarding;
  readonly gate: AuthGate;
  readonly features: Pick<FeatureGate, 'allows' | 'require' | 'isKnownActive'>;
  /** Resolves when this node has applied everything that the cluster had committed. */
  readonly barrier: () => Promise<void>;
  readonly history: HistoryLimits;
  readonly expiry: ExpiryBacklog;
}

/** A command's bytes and its decoded form, so that the leader decodes it once. */
interface Submission {
  readonly bytes: Uint8Array;
  readonly decoded: Command;
  readonly shape: CommandShape | undefined;
  readonly call: CallOptions | undefined;
  /** Set lazily before the first wait, so that the many writes that never wait here do not read the clock. */
  deadlineMs: number | undefined;
  costBytes: number;
  /**
   * The write's ticket in the admission queue (admission.ts). Undefined until the write first waits there.
   */
  readonly place: Place | undefined;
}

export class CommandSubmitter {
  readonly #replicator: Host;
  readonly #options: CommandSubmitterOptions;
  readonly #maxItems: number;
  readonly #preflight: Preflight<Submission>;
  readonly #eviction: SessionEviction;
  readonly admission: Admission;
  readonly memory: WriteMemory<Submission>;
  readonly operationHeap = new OperationHeap();

  constructor(replicator: Host, options: CommandSubmitterOptions) {
    this.#replicator = replicator;
    this.#options = options;
    this.#maxItems = maxCommandItems(replicator.config.limits);
    this.#preflight = new Preflight(replicator, options.expiry, (write) => this.#fixDeadline(write));
    this.#eviction = new SessionEviction(replicator);
    this.admission = new Admission(replicator.proposals);
    this.memory = new WriteMemory(replicator, this.admission, options.gate);
  }

  /** Submits a client's command. `decoded`, if given, is the result of `decodeCommand(bytes)`. */
  submit(bytes: Uint8Array, call?: CallOptions, decoded?: Command): MaybePromise<CommandResult> {
    try {
      const submission = this.#submission(bytes, decoded, call);
      const command = submission.decoded;
      checkClientCommand(command, this.#replicator.config.limits, bytes.length);
      const { history } = this.#options;
      if (history.followsWriters) history.noteCommand(command, call?.caller);
      if (command.type === 'import') return this.#submitImport(submission, command);
      if (this.admission.counts.memory === 0 && isSmallPut(submission))
        return this.#submitAdmitted(submission);
      const outcome = this.#admit(submission, 'caller', this.#submitAdmitted);
      return trueOutcome(command, outcome, this.#replicator.stateMachine.sessions);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  /**
   * Counts a large transaction's operations against the heap limit for pending transactions, then reserves
   * memory for the stored values that the write touches. In-process callers are exempt from the heap limit:
   * they already hold the operations in this heap, and would not retry after OVERLOADED.
   */
  #admit(
    submission: Submission,
    source: 'caller' | 'peer',
    proceed: (write: Submission) => MaybePromise<CommandResult>,
  ): MaybePromise<CommandResult> {
    const { shape, call } = submission;
    const operations = shape === undefined ? 0 : shape.keys + shape.ranges;
    if (operations <= UNCOUNTED_OPERATIONS || (source === 'caller' && call?.caller === undefined))
      return this.memory.admit(submission, source, proceed);
    return this.operationHeap.hold(operations, () => this.memory.admit(submission, source, proceed));
  }

  readonly #submitAdmitted = (submission: Submission): MaybePromise<CommandResult> => {
    const { decoded } = submission;
    const needsLevel =
      this.#lacksAtomicWrites(decoded) || (decoded.type === 'txn' && this.#lacksEmptyRanges(submission));
    return needsLevel ? this.#submitGated(submission) : this.#submitUngated(submission);
  };

  #lacksAtomicWrites(command: Command): boolean {
    return usesAtomicWrites(command) && !this.#options.features.isKnownActive('atomicWrites');
  }

  #lacksEmptyRanges(submission: Submission): boolean {
    return (
      !this.#options.features.isKnownActive('emptyRanges') && this.#withEmptyRanges(submission) !== undefined
    );
  }

  /**
   * Returns a copy of the transaction with the flag `allowsEmptyRanges`, which lets a non-root user name an
   * empty range without a permission. Returns undefined if the flag would make no difference.
   */
  #withEmptyRanges({ decoded, call }: Submission): PlainCommand | undefined {
    const { gate } = this.#options;
    if (decoded.type !== 'txn' || !gate.auth.enabled || gate.isRoot(call?.identity)) return undefined;
    const allowing = allowingEmptyRanges(decoded);
    return allowing === decoded ? undefined : allowing;
  }

  #submitGated(submission: Submission): Promise<CommandResult> {
    this.#fixDeadline(submission);
    return this.#inLine(submission, 'feature', async (held) => {
      await this.#awaitFeatures(held);
      return this.#submitUngated(held);
    });
  }

  #submitUngated(submission: Submission): MaybePromise<CommandResult> {
    const { decoded } = submission;
    return hasFingerprint(decoded)
      ? this.#submitFingerprinted(submission, decoded)
      : this.#authorize(submission);
  }

  /** @throws KvError UNSUPPORTED until the upgrade is finished; PERMISSION_DENIED, NO_LEADER */
  async #awaitFeatures(submission: Submission): Promise<void> {
    const { decoded, call } = submission;
    const { gate, features, barrier } = this.#options;
    // Authorize first: the calls below may raise the feature level for good, which a caller without
    // permission must not cause.
    if (gate.auth.enabled && decoded.type !== 'asUser')
      await authorizeWrite(gate, barrier, allowingEmptyRanges(decoded), call?.identity);
    // A non-root user may name an empty range without a permission only from a certain feature level on. If
    // that level cannot be reached, the transaction is still submitted, and is then denied.
    if (this.#lacksEmptyRanges(submission)) await features.allows('emptyRanges');
    if (!this.#lacksAtomicWrites(decoded)) return;
    // `require` may raise the feature level of an upgraded single node, which rules out a downgrade. An
    // increment must not cause that: clients of earlier releases offer it too, and fall back to
    // compare-and-set on UNSUPPORTED. So it uses `allows`. So does every write in a cluster, because `allows`
    // caches a refusal instead of querying all members each time.
    const operation = decoded.type === 'write' ? decoded.operation : undefined;
    const hasFallback = operation?.type === 'increment' && !(operation.keepTtl && operation.ttlMs > 0);
    if (!hasFallback && this.#replicator.isSingleNode()) return features.require('atomicWrites');
    if (await features.allows('atomicWrites', false)) return;
    throw new KvError(
      'UNSUPPORTED',
      `${FEATURES.atomicWrites.what} requires a finished cluster upgrade: see "kvorum upgrade status"`,
    );
  }

  async #submitImport(submission: Submission, command: ImportCommand): Promise<CommandResult> {
    const { gate, features, barrier } = this.#options;
    this.#fixDeadline(submission);
    // Check the import command first, because one that will be rejected must not raise the feature level.
    await barrier();
    await authorizeWrite(gate, barrier, command, submission.call?.identity);
    const refusal = this.#replicator.stateMachine.imports.refusalWhenIdle(command);
    if (refusal !== undefined) throw new KvError(refusal.code, refusal.message);
    await features.require('etcdImport');
    return this.#authorize(submission);
  }

  /**
   * Submits a write with a fingerprint, the hash that detects a reused Idempotency-Key. Drops the fingerprint
   * while a member may run a release that cannot decode it.
   */
  async #submitFingerprinted(
    submission: Submission,
    command: Extract<Command, { id: unknown }>,
  ): Promise<CommandResult> {
    const { gate, features } = this.#options;
    this.#fixDeadline(submission);
    // `allows` may raise the feature level for good, which a caller without permission must not cause.
    if (gate.mayAccess(submission.call?.identity, command) && (await features.allows('writeFingerprints')))
      return this.#authorize(submission);
    const decoded = { ...command, id: { ...command.id, fingerprint: undefined } };
    return this.#authorize({ ...submission, decoded, bytes: encodeCommand(decoded) });
  }

  /** Submits a command that clients may not send themselves: this node has built it for the caller. */
  async submitInternal(command: Command, call: CallOptions): Promise<CommandResult> {
    const bytes = encodeCommand(command);
    // Decode the bytes again instead of passing `command`, which may refer to buffers that the caller reuses.
    return this.#authorize(this.#submission(bytes, decodeCommand(bytes), call));
  }

  get isShortOfSpace(): boolean {
    const { health, stateMachine } = this.#replicator;
    return health.policy.growingWrites !== 'admit' || stateMachine.alarms.has('nospace');
  }

  /**
   * Submits the operations that change the states of a job queue's jobs, as one transaction under the
   * unrestricted internal identity.
   * @param mayExempt Whether the transaction may bypass quotas and a full disk. That needs a feature level,
   * which is raised only after the transaction was rejected for lack of space.
   * @throws KvError as any write, also if the state machine refuses it
   */
  async submitMoves(moves: readonly TxnOp[], mayExempt: boolean): Promise<CommandResult> {
    const { features } = this.#options;
    const isExempt = mayExempt && features.isKnownActive('exemptTxns');
    const command: TxnCommand = { type: 'txn', id: NO_WRITE_ID, compares: [], success: moves, failure: [] };
    if (isExempt) Object.assign(command, { isExempt });
    try {
      const call = { identity: INTERNAL_IDENTITY };
      const submission = this.#submission(encodeCommand(command), command, call);
      return throwIfFailed(await this.memory.admit(submission, 'queue', (one) => this.#authorize(one)));
    } catch (error) {
      const isForSpace =
        error instanceof KvError && !error.maybeApplied && SPACE_REFUSALS.includes(error.code);
      if (!isForSpace || isExempt || !mayExempt) throw error;
      await features.require('exemptTxns').catch((cause: unknown) => {
        throw new KvError(error.code, `${error.message}; ${messageOf(cause)}`, { cause });
      });
      return this.submitMoves(moves, true);
    }
  }

  /** Submits a command that another node has authorized. REQUIRES: this node leads. */
  submitForwarded(bytes: Uint8Array, call: CallOptions): Promise<CommandResult> {
    try {
      const submission = this.#submission(bytes, undefined, call);
      checkForwardedCommand(submission.decoded, this.#replicator.config.limits, bytes.length);
      const outcome = this.#admit(submission, 'peer', (one) => this.#propose(one));
      return Promise.resolve(
        trueOutcome(submission.decoded, outcome, this.#replicator.stateMachine.sessions),
      );
    } catch (error) {
      return Promise.reject(error);
    }
  }

  #submission(bytes: Uint8Array, decoded: Command | undefined, call: CallOptions | undefined): Submission {
    const command = decoded ?? decodeCommand(bytes, 0, bytes.length, this.#maxItems);
    const isPut = command.type === 'write' && command.operation.type === 'put';
    return {
      bytes,
      decoded: command,
      shape: isPut ? undefined : shapeOf(command),
      call,
      deadlineMs: undefined,
      costBytes: 0,
      place: undefined,
    };
  }

  #fixDeadline(submission: Submission): number {
    submission.deadlineMs ??= this.#replicator.deadline(submission.call);
    return submission.deadlineMs;
  }

  #authorize(submission: Submission): MaybePromise<CommandResult> {
    const { checkOpen } = this.#replicator;
    const { gate, barrier, features } = this.#options;
    const { decoded } = submission;
    if (!gate.auth.enabled || decoded.type === 'asUser') return this.#propose(submission);
    if (decoded.type === 'txn' && !decoded.allowsEmptyRanges && features.isKnownActive('emptyRanges')) {
      const allowing = this.#withEmptyRanges(submission);
      if (allowing)
        return this.#authorize({ ...submission, decoded: allowing, bytes: encodeCommand(allowing) });
    }
    if (decoded.type === 'leaseGrant' && decoded.lease === 0n) {
      // Choose a random lease id. The state machine's ids are sequential, so another user could guess the
      // next one, attach a key to the still empty lease, and so lock its owner out.
      const lease = Buffer.from(this.#replicator.ports.random.bytes(8)).readBigUInt64BE() >> 2n;
      const named = { ...decoded, lease: lease | DRAWN_LEASE_BIT };
      return this.#authorize({ ...submission, decoded: named, bytes: encodeCommand(named) });
    }
    checkOpen();
    this.#fixDeadline(submission);
    const author = authorizeWrite(gate, barrier, decoded, submission.call?.identity);
    if (author instanceof Promise)
      return author.then((resolved) => this.#propose(asUser(submission, decoded, resolved)));
    return this.#propose(asUser(submission, decoded, author));
  }

  #propose(submission: Submission): MaybePromise<CommandResult> {
    if (submission.shape?.hasLimitedGet) return this.#propose(withoutLimitedGets(submission));
    const { raft, writer, checkOpen } = this.#replicator;
    const { bytes, decoded, call, deadlineMs } = submission;
    const needsSpace = this.#needsSpace(decoded);
    if (needsSpace || this.admission.last !== undefined)
      return this.#inLine(submission, needsSpace ? 'space' : 'reads', async (held, place) => {
        if (needsSpace) await this.#awaitSpace(held);
        this.admission.waitFor(place, 'reads');
        // Only the leader checks a write's disk space and read cost. A follower may become leader while the
        // write is queued, so it waits for the earlier writes first, and looks at its role after that.
        if (raft.role !== 'leader') await place.earlier;
        checkOpen();
        return this.#proposeInOrder(held, place, raft.role === 'leader' ? this.#check(held) : undefined);
      });
    checkOpen();
    if (raft.role !== 'leader') return this.#forward(submission);
    const reading = this.#check(submission);
    if (reading === undefined) return writer.propose(bytes, deadlineMs, call, decoded, submission.costBytes);
    // Avoid an unhandled rejection: if the admission queue rejects the write, nothing else awaits `reading`.
    reading.catch(() => undefined);
    return this.#inLine(submission, 'reads', (held, place) => this.#proposeInOrder(held, place, reading));
  }

  /**
   * Holds a ticket in the admission queue until `proceed` settles. Reuses the write's ticket if it has one.
   */
  async #inLine(
    submission: Submission,
    waitsFor: Awaited,
    proceed: (held: Submission, place: Place) => Promise<CommandResult>,
  ): Promise<CommandResult> {
    // Start the write's timeout, unless the node is still deleting the keys that expired while it was closed
    // or asleep. The wait for that must not make the write time out.
    if (this.#options.expiry.backlog === undefined) this.#fixDeadline(submission);
    const place = submission.place ?? this.admission.enter(submission.bytes.length, waitsFor);
    try {
      this.admission.waitFor(place, waitsFor);
      if (place === submission.place) return await proceed(submission, place);
      // Copy the bytes and decode the copy, because the caller may reuse its buffers while the write waits.
      const bytes = new Uint8Array(submission.bytes);
      return await proceed({ ...submission, bytes, decoded: decodeCommand(bytes), place }, place);
    } finally {
      this.admission.leave(place);
    }
  }

  /**
   * Whether the write must wait for disk space. Even a write that cannot grow the store does so behind an
   * earlier write that waits for space, so that its timeout error names the real cause.
   */
  #needsSpace(command: Command): boolean {
    const { health, raft } = this.#replicator;
    if (health.policy.growingWrites !== 'wait' || raft.role !== 'leader') return false;
    return this.admission.counts.space > 0 || !cannotGrowStore(command);
  }

  /** Waits until the node has freed disk space, has given up on that, or has lost the leadership. */
  #awaitSpace(submission: Submission): Promise<void> {
    const { waiters, health, raft, logRoom } = this.#replicator;
    return waiters.until(
      () => health.policy.growingWrites !== 'wait' || raft.role !== 'leader',
      this.#fixDeadline(submission) - REPLY_MS,
      logRoom.timeoutError,
    );
  }

  /**
   * Runs the leader's checks before a proposal: disk space, session limits and preflight reads. Returns
   * undefined if they passed synchronously.
   */
  #check(submission: Submission): Promise<unknown> | undefined {
    const { engine, stateMachine, health, logRoom } = this.#replicator;
    const { decoded, shape, place } = submission;
    if (health.policy.growingWrites === 'refuse' && !cannotGrowStore(decoded))
      throw logRoom.spaceError(
        'the disk is full: only reads, deletes and compaction are accepted until space is freed',
      );
    if (decoded.type !== 'write' || decoded.id.session !== 0) this.#eviction.makeRoomFor(decoded);
    if (shape !== undefined || this.#options.expiry.backlog !== undefined)
      return this.#preflight.check(submission, place?.earlier);
    return this.#replicator.isSingleNode() ? engine.checkReadable(stateMachine.reads(decoded)) : undefined;
  }

  async #proposeInOrder(held: Submission, place: Place, reading: Promise<unknown> | undefined) {
    const { raft, readyLoop } = this.#replicator;
    await reading;
    await place.earlier;
    // Leaving the queue wakes the next write, but only asynchronously, so it cannot overtake this one.
    this.admission.leave(place);
    if (raft.role !== 'leader') return this.#forward(held);
    return readyLoop.propose(held.bytes, this.#fixDeadline(held), held.call, held.decoded, held.costBytes);
  }

  #forward(submission: Submission): Promise<CommandResult> {
    const { raft, proposals } = this.#replicator;
    // Do not forward a pipelined write while this former leader has uncommitted proposals. They may be lost,
    // and the client's retries of them would then be applied after this write, out of order.
    if (followsPendingWrite(submission.decoded) && proposals.pendingCount > 0)
      throw new KvError('NO_LEADER', 'this node has stepped down before earlier writes were committed', {
        details: raft.leader === 0 ? {} : { leader: raft.leader },
      });
    return this.#options.forwarding.write(submission.bytes, this.#fixDeadline(submission), submission.call);
  }
}

/** Whether the command is pipelined: its client sent it before it had the results of all earlier writes. */
function followsPendingWrite(command: Command): boolean {
  const plain = command.type === 'asUser' ? command.command : command;
  return (
    'id' in plain && plain.id.fingerprint === undefined && plain.id.acknowledgedBelow < plain.id.sequence
  );
}

/**
 * Whether the write needs no memory reserved: it is a put that reads no stored value, and is so small that
 * the memory estimates of later writes need not track its value.
 */
function isSmallPut({ bytes, decoded }: Submission): boolean {
  if (decoded.type !== 'write' || bytes.length > LARGE_PUT_BYTES) return false;
  const { operation } = decoded;
  return operation.type === 'put' && !operation.prevKv && !operation.ignoreValue;
}

function hasFingerprint(command: Command): command is Extract<Command, { id: unknown }> {
  return 'id' in command && command.id.fingerprint !== undefined;
}

function withoutLimitedGets(submission: Submission): Submission {
  const bytes = encodeCommand(withWholeGets(submission.decoded));
  const decoded = decodeCommand(bytes);
  return { ...submission, bytes, decoded, shape: shapeOf(decoded) };
}

/** Wraps a command in its author's name, so that the state machine can check the permissions again. */
function asUser(submission: Submission, command: PlainCommand, author: Identity | undefined): Submission {
  if (author === undefined) return submission;
  const { user, generation } = author;
  const { bytes, shape, call, deadlineMs, costBytes, place } = submission;
  const decoded: Command = { type: 'asUser', user, generation, command };
  return { bytes: encodeAsUser(user, generation, bytes), decoded, shape, call, deadlineMs, costBytes, place };
}
