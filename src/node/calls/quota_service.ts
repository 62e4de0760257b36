/**
 * The node's quota service: sets, removes and lists quotas, and counts the usage of a new one.
 *
 * A quota limits the bytes, keys or request rate under a key prefix. After `set(prefix, limits)`, the keys
 * that already exist there must be counted. That scan is too long for apply, so the leader runs it in the
 * background (`QuotaCounter`) and proposes the totals. Until then, `list` reports `counted: false`.
 *
 * Invariants:
 * - Every call requires the administrative right `quotas`, or the root role.
 * - A listing sees everything that was committed before the call.
 */
import { refusalError } from '../../foundation/errors.ts';
import { nextTurn } from '../../foundation/pacing/turns.ts';
import type { Timers } from '../../foundation/ports.ts';
import { keyAfter } from '../../foundation/record.ts';
import type { CommandResult, QuotaLimits } from '../../kv/model/command.ts';
import { prefixEnd } from '../../kv/model/keyspace.ts';
import { type QuotaState, quotaBytes } from '../../kv/quotas.ts';
import type { StateMachine } from '../../kv/state_machine.ts';
import type { CallOptions, QuotaService } from '../../service/service.ts';
import type { Engine } from '../../storage/engine/engine_port.ts';
import { encodeCommand } from '../../wire/commands/command_codec.ts';
import type { QuotasResponse } from '../../wire/messages/maintenance_messages.ts';
import type { PinnedRevisions } from '../replication/pinned_revisions.ts';
import type { Uses } from '../replication/replicator.ts';
import type { AuthGate } from './auth/auth_gate.ts';
import type { CommandSubmitter } from './command_submitter.ts';
import { buildListing, LISTED_ITEM_BYTES } from './reads/read_memory.ts';

interface QuotaServiceOptions {
  readonly stateMachine: StateMachine;
  readonly replicator: Uses<never>;
  readonly gate: AuthGate;
  /** Read barrier: resolves when this node has applied everything committed before the call. */
  readonly barrier: (options: CallOptions | undefined) => Promise<void>;
  readonly submitter: CommandSubmitter;
}

export class NodeQuotaService implements QuotaService {
  readonly #options: QuotaServiceOptions;

  constructor(options: QuotaServiceOptions) {
    this.#options = options;
  }

  inForce(): readonly QuotaState[] {
    return this.#options.stateMachine.quotas.list;
  }

  set(prefix: Uint8Array, limits: QuotaLimits, options?: CallOptions): Promise<number> {
    return this.#change(prefix, limits, options);
  }

  remove(prefix: Uint8Array, options?: CallOptions): Promise<number> {
    return this.#change(prefix, undefined, options);
  }

  async list(options?: CallOptions): Promise<QuotasResponse> {
    const { replicator, stateMachine, gate, barrier } = this.#options;
    await barrier(options);
    gate.checkCall(options?.identity, 'quotas.list');
    return buildListing(replicator, options, (reserve) => {
      reserve(
        stateMachine.quotas.list.reduce((sum, { prefix }) => sum + prefix.length + LISTED_ITEM_BYTES, 0),
      );
      return this.#listing();
    });
  }

  #listing(): QuotasResponse {
    const { stateMachine } = this.#options;
    const quotas = stateMachine.quotas.list.map(({ countingFrom, bytes, keys, ...quota }) => {
      const { prefix, maxBytes, maxKeys, maxRequestsPerSecond } = quota;
      const counted = countingFrom === 0;
      const usage = counted ? { bytes, keys } : { bytes: 0, keys: 0 };
      return { prefix, maxBytes, maxKeys, maxRequestsPerSecond, counted, ...usage };
    });
    return { revision: stateMachine.revision, quotas };
  }

  async #change(
    prefix: Uint8Array,
    limits: QuotaLimits | undefined,
    options: CallOptions | undefined,
  ): Promise<number> {
    const command = encodeCommand({ type: 'quota', prefix, limits });
    const result = await this.#options.submitter.submit(command, options);
    if (result.type === 'failed') throw refusalError(result);
    return result.revision;
  }
}

const PAGE_RECORDS = 1_000;
const PAGE_BYTES = 1024 * 1024;

interface QuotaCounterOptions {
  readonly engine: Engine;
  readonly stateMachine: StateMachine;
  readonly pinnedRevisions: PinnedRevisions;
  readonly timers: Timers;
  /** Returns a promise for the end of the running snapshot install (snapshots.ts), if any. */
  readonly pendingInstall: () => Promise<void> | undefined;
  /** Whether this node is leader and accepting calls. */
  readonly isLeader: () => boolean;
  readonly propose: (command: Uint8Array) => Promise<CommandResult>;
}

/**
 * Counts the initial usage of new quotas on the leader and proposes the result.
 *
 * The scan runs at the revision at which the quota was set, and yields between pages. If that revision is
 * compacted, the scan is abandoned and the state machine selects a newer revision. A new leader restarts
 * unfinished counts. Duplicate proposals are applied only once.
 *
 * Invariant: a count reads a single revision, which is pinned against automatic compaction.
 */
export class QuotaCounter {
  readonly #options: QuotaCounterOptions;

  constructor(options: QuotaCounterOptions) {
    this.#options = options;
  }

  /** Counts the quotas whose usage is still unknown, if any. Called several times a second on the leader. */
  run(): Promise<void> | undefined {
    const pending = this.#options.stateMachine.quotas.list.filter(({ countingFrom }) => countingFrom !== 0);
    return pending.length === 0 ? undefined : this.#countAll(pending);
  }

  async #countAll(quotas: readonly QuotaState[]): Promise<void> {
    for (const { prefix, countingFrom } of quotas)
      if (countingFrom !== 0 && this.#isCountPending(prefix, countingFrom))
        await this.#count(prefix, countingFrom);
  }

  async #count(prefix: Uint8Array, revision: number): Promise<void> {
    const { engine, stateMachine, pinnedRevisions, timers, pendingInstall, isLeader, propose } =
      this.#options;
    const end = prefixEnd(prefix);
    let start = prefix;
    let bytes = 0;
    let keys = 0;
    for (;;) {
      for (let wait = pendingInstall(); wait !== undefined; wait = pendingInstall()) await wait;
      if (!isLeader()) return;
      pinnedRevisions.touch(revision);
      const page = await engine.scan({
        start,
        end,
        revision,
        reverse: false,
        limit: PAGE_RECORDS,
        maxBytes: PAGE_BYTES,
        keysOnly: false,
      });
      for (const { key, value } of page.records) bytes += quotaBytes(key, value.length);
      keys += page.records.length;
      // Abandon the count if the quota was removed or set anew during the scan. Also abandon it if `revision`
      // has been compacted, because the scan may then have missed keys.
      if (!this.#isCountPending(prefix, revision) || stateMachine.compactRevision > revision) return;
      const last = page.records.at(-1);
      if (!page.more || last === undefined) break;
      start = keyAfter(last.key);
      await nextTurn(timers);
    }
    if (isLeader()) await propose(encodeCommand({ type: 'quotaCounted', prefix, revision, bytes, keys }));
  }

  #isCountPending(prefix: Uint8Array, revision: number): boolean {
    const matches = (quota: QuotaState): boolean =>
      quota.prefix === prefix && quota.countingFrom === revision;
    return this.#options.stateMachine.quotas.list.some(matches);
  }
}
