/**
 * Reads of keys at this node: linearizable ones behind a read index, weaker ones at once or after a condition.
 *
 * Invariants: nothing is read in the middle of an installation of a snapshot; a key whose time has come is not shown by a leader, however lately it was looked for.
 */

import { KvError } from '../../../errors.ts';
import type { StateMachine } from '../../../kv/state_machine.ts';
import type { RaftCore } from '../../../raft/types.ts';
import type { MaybePromise, ScanPage, StoredRecord } from '../../../record.ts';
import type { CallOptions } from '../../../service/service.ts';
import type { Engine } from '../../../storage/engine/engine_port.ts';
import type {
  GetRequest,
  GetResponse,
  ReadOptions,
  ScanPageRequest,
  ScanPageResponse,
} from '../../../wire/messages/messages.ts';
import type { Applier } from '../../replication/applier.ts';
import type { PinnedRevisions } from '../../replication/pinned_revisions.ts';
import type { ReadBarrier } from '../../replication/read_barrier.ts';
import type { ReadyLoop } from '../../replication/ready_loop.ts';
import type { StoreClock } from '../../replication/store_clock.ts';
import type { Waiters } from '../../waiters.ts';
import type { AuthGate } from '../auth/auth_gate.ts';
import { revisionToRead } from './read_revision.ts';

export interface KeyReadsOptions {
  readonly raft: RaftCore;
  readonly readyLoop: ReadyLoop;
  readonly applier: Applier;
  readonly engine: Engine;
  readonly stateMachine: StateMachine;
  readonly reads: ReadBarrier;
  readonly waiters: Waiters;
  readonly pinnedRevisions: PinnedRevisions;
  readonly storeClock: StoreClock;
  readonly gate: AuthGate;
  readonly electionTimeoutMs: number;
  /** Deletes the keys whose time has come; resolves when that is done, or can't be. */
  readonly expireKeys: () => Promise<void>;
  /** While a snapshot is being put in place (snapshots.ts): a promise of its end. */
  readonly replaced: () => Promise<void> | undefined;
  /** Grows whenever this node slept for longer than an election timeout. */
  readonly stallCount: () => number;
  /** Throws when the node takes no calls. */
  readonly checkOpen: () => void;
  readonly deadline: (options: CallOptions | undefined) => number;
}

/** How far ahead of the store's the clock of who asks for a time may be: the read waits until the store's is there. No two machines agree on what "now" is. */
const CLOCK_AHEAD_MS = 1_000;

/** Smaller values need not ask for room: it is the number of answers that holds them in bounds. */
const LARGE_VALUE_BYTES = 64 * 1024;

const LINEARIZABLE: ReadOptions = { level: 'linearizable', minRevision: 0, revision: 0 };

export class KeyReads {
  readonly #options: KeyReadsOptions;
  /** How many sleeps were followed by a word of a quorum. */
  #sleepsOver = 0;

  constructor(options: KeyReadsOptions) {
    this.#options = options;
  }

  get(request: GetRequest, options?: CallOptions): MaybePromise<GetResponse> {
    const ready = this.#ready(request, options) ?? this.#options.replaced();
    if (ready === undefined) return this.#get(request, options);
    return ready.then(() => this.#whenWhole(() => this.#get(request, options)));
  }

  /** The newest live version of a key here. REQUIRES: `isSingleNode`, and nothing is being replaced. */
  latest(key: Uint8Array): MaybePromise<StoredRecord | undefined> {
    const { engine, stateMachine } = this.#options;
    const found = engine.get(key, stateMachine.revision, true);
    if (found === undefined || found instanceof Promise || !this.#shouldBeGone(LINEARIZABLE, found))
      return found;
    return this.#expired(() => engine.get(key, stateMachine.revision, true));
  }

  scan(request: ScanPageRequest, options?: CallOptions): MaybePromise<ScanPageResponse> {
    const ready = this.#ready(request, options) ?? this.#options.replaced();
    if (ready === undefined) return this.#scan(request, options);
    return ready.then(() => this.#whenWhole(() => this.#scan(request, options)));
  }

  /** Resolves when this node has applied all that was acknowledged before the call. */
  async fresh(options?: CallOptions): Promise<void> {
    await this.#ready(LINEARIZABLE, options);
    await this.#options.replaced();
  }

  /** A cluster of one has nobody to ask: what it has applied is all that was ever acknowledged. */
  isSingleNode(): boolean {
    const { raft, applier } = this.#options;
    const { voters, votersOutgoing } = applier.appliedConfiguration;
    return (
      raft.role === 'leader' &&
      voters.length === 1 &&
      votersOutgoing.length === 0 &&
      applier.appliedTerm === raft.term
    );
  }

  /** Serves a read that had to wait: not in the middle of an installation, which may have begun meanwhile. */
  #whenWhole<T>(serve: () => MaybePromise<T>): MaybePromise<T> {
    const replaced = this.#options.replaced();
    if (replaced !== undefined) return replaced.then(() => this.#whenWhole(serve));
    this.#options.checkOpen();
    return serve();
  }

  /** A read index: what this node has applied is as new as the cluster was a moment ago. */
  #barrier(): Promise<void> {
    const ready = this.#options.reads.wait();
    this.#options.readyLoop.schedule();
    return ready;
  }

  /** undefined when the read may be served at once, else a promise of the moment when it may. */
  #ready(request: ReadOptions, options: CallOptions | undefined): Promise<void> | undefined {
    this.#options.checkOpen();
    const { atTimeMs } = request;
    if (atTimeMs === undefined) return this.#readyNow(request, options);
    const { storeClock, waiters } = this.#options;
    const aheadMs = atTimeMs - storeClock.estimateMs();
    if (aheadMs <= 0 || aheadMs > CLOCK_AHEAD_MS) return this.#readyNow(request, options);
    const late = (): KvError => new KvError('TIMEOUT', `the time ${atTimeMs} has not come in time`);
    return waiters
      .until(() => storeClock.estimateMs() >= atTimeMs, this.#options.deadline(options), late)
      .then(() => this.#readyNow(request, options));
  }

  #readyNow(request: ReadOptions, options: CallOptions | undefined): Promise<void> | undefined {
    if (request.level === 'eventual') return undefined;
    if (request.level === 'linearizable') {
      if (this.isSingleNode()) return this.#options.readyLoop.turnOwed();
      return this.#barrier();
    }
    if (this.#options.raft.leader === 0)
      throw new KvError('NO_LEADER', 'this node has heard of no quorum for an election timeout');
    const stallCount = this.#options.stallCount();
    if (
      stallCount === this.#sleepsOver &&
      this.#options.readyLoop.sinceTickMs <= this.#options.electionTimeoutMs
    )
      return this.#reached(request, options);
    // Who slept does not know yet whether it is cut off, and old messages may still wait in its sockets: a quorum has to say so.
    return this.#barrier().then(() => {
      this.#sleepsOver = Math.max(this.#sleepsOver, stallCount);
      return this.#reached(request, options);
    });
  }

  /** undefined when this node has what the reader has seen elsewhere, else a promise of that. */
  #reached(request: ReadOptions, options: CallOptions | undefined): Promise<void> | undefined {
    const { stateMachine, waiters } = this.#options;
    if (stateMachine.revision >= request.minRevision) return undefined;
    const late = (): KvError =>
      new KvError('TIMEOUT', `this node has not reached revision ${request.minRevision} in time`);
    return waiters.until(
      () => stateMachine.revision >= request.minRevision,
      this.#options.deadline(options),
      late,
    );
  }

  #get(request: GetRequest, options: CallOptions | undefined, isSecond = false): MaybePromise<GetResponse> {
    if (this.#options.gate.auth.enabled)
      this.#options.gate.checkKeys(options?.identity, request.key, undefined);
    const { engine, stateMachine, storeClock } = this.#options;
    const { revision } = stateMachine;
    const found = engine.get(request.key, revisionToRead(request, stateMachine, storeClock));
    if (found instanceof Promise)
      return found.then((record) => this.#answer({ revision, record }, request, options, isSecond));
    const answer = { revision, record: found };
    // Most of them: small, and of keys that stay.
    if (found === undefined || (found.expiresAtMs === 0 && found.value.length <= LARGE_VALUE_BYTES))
      return answer;
    return this.#answer(answer, request, options, isSecond);
  }

  #answer(
    answer: GetResponse,
    request: GetRequest,
    options: CallOptions | undefined,
    isSecond: boolean,
  ): MaybePromise<GetResponse> {
    const { record } = answer;
    if (record !== undefined && !isSecond && this.#shouldBeGone(request, record))
      return this.#expired(() => this.#get(request, options, true));
    return this.#withRoom(answer, request, options);
  }

  /** A large value that there is no room for is forgotten, and read again when there is. */
  #withRoom(
    answer: GetResponse,
    request: GetRequest,
    options: CallOptions | undefined,
  ): MaybePromise<GetResponse> {
    const sizeBytes = answer.record?.value.length ?? 0;
    if (sizeBytes <= LARGE_VALUE_BYTES || options?.room === undefined) return answer;
    const hold = options.room.begin();
    const room = hold.grow(sizeBytes, this.#options.deadline(options));
    if (room !== undefined) {
      const again = (): MaybePromise<GetResponse> => this.get(request, { ...options, room: undefined });
      return room.then(again).finally(() => hold.release());
    }
    hold.release();
    return answer;
  }

  /** The newest version of a key that this node would have deleted by now, had it looked. What has to stay is shown. */
  #shouldBeGone(request: ReadOptions, { expiresAtMs }: StoredRecord): boolean {
    if (expiresAtMs === 0 || expiresAtMs > this.#options.storeClock.estimateMs()) return false;
    if (request.revision !== 0 || request.atTimeMs !== undefined) return false;
    // Weaker reads are answered without a majority, too, which a delete would wait for.
    return this.isSingleNode() || (request.level === 'linearizable' && this.#options.raft.role === 'leader');
  }

  #expired<T>(read: () => MaybePromise<T>): Promise<T> {
    return this.#options.expireKeys().then(() => this.#whenWhole(read));
  }

  #scan(
    request: ScanPageRequest,
    options: CallOptions | undefined,
    isSecond = false,
  ): MaybePromise<ScanPageResponse> {
    if (this.#options.gate.auth.enabled)
      this.#options.gate.checkScan(options?.identity, request.start, request.end);
    const { engine, pinnedRevisions, stateMachine, storeClock } = this.#options;
    const revision = revisionToRead(request, stateMachine, storeClock);
    const { start, end, reverse, limit, maxBytes, keysOnly } = request;
    const page = engine.scan({ start, end, reverse, limit, maxBytes, keysOnly, revision });
    // Nobody comes back for the next page of a range that has come whole.
    if (page instanceof Promise || page.more) pinnedRevisions.touch(revision);
    const answer = ({ records, more }: ScanPage): MaybePromise<ScanPageResponse> =>
      !isSecond && records.some((record) => this.#shouldBeGone(request, record))
        ? this.#expired(() => this.#scan(request, options, true))
        : { revision, records, more };
    return page instanceof Promise ? page.then(answer) : answer(page);
  }
}
