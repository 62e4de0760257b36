/** Serves pages of committed log entries to continuous backups. */
import { KvError } from '../../../foundation/errors.ts';
import type { Clock } from '../../../foundation/ports.ts';
import type { StateMachine } from '../../../kv/state_machine.ts';
import type { RaftCore, RaftLog } from '../../../raft/types.ts';
import type { CallOptions } from '../../../service/service.ts';
import { type LogPage, type LogPageRequest, MAX_READER_LENGTH } from '../../../wire/client/log_page_codec.ts';
import type { ArchiveHold } from '../../background/archive_hold.ts';
import type { LineageRecord } from '../../directory/lineage_record.ts';
import type { Applier } from '../../replication/applier.ts';
import type { StoreClock } from '../../replication/store_clock.ts';
import type { Waiters } from '../../waiters.ts';

/** Page size limit. A single larger entry may exceed it. */
const MAX_PAGE_BYTES = 1024 * 1024;
const MAX_WAIT_MS = 30_000;

export interface LogPagesOptions {
  readonly clusterId: string;
  readonly lineage: LineageRecord;
  readonly log: RaftLog;
  readonly raft: RaftCore;
  readonly applier: Applier;
  readonly stateMachine: StateMachine;
  readonly storeClock: StoreClock;
  readonly waiters: Waiters;
  readonly clock: Clock;
  readonly hold: ArchiveHold;
  readonly pendingInstall: () => Promise<void> | undefined;
  readonly checkOpen: () => void;
}

export class LogPages {
  readonly #options: LogPagesOptions;

  constructor(options: LogPagesOptions) {
    this.#options = options;
  }

  /**
   * @param barrier a read barrier, which resolves when this node has applied all acknowledged writes
   * @throws KvError INVALID_ARGUMENT, or UNAVAILABLE or NO_LEADER if the node cannot determine whether the
   * entries exist
   */
  async page(
    request: LogPageRequest,
    barrier: (options?: CallOptions) => Promise<void>,
    options?: CallOptions,
  ): Promise<LogPage> {
    const { applier, hold, storeClock, pendingInstall, checkOpen } = this.#options;
    const { from, archived, reader } = request;
    if (from < 1 || archived >= from || !/^[\w.-]+$/.test(reader) || reader.length > MAX_READER_LENGTH)
      throw new KvError('INVALID_ARGUMENT', 'malformed question for log entries');
    checkOpen();
    hold.recordProgress(reader, archived);
    if (applier.appliedIndex === from - 1) await this.#awaitNextEntry(request, options?.timeoutMs);
    // The read barrier below distinguishes a lagging node from a cluster that has no new entries.
    const timeMs = storeClock.estimateMs();
    if (applier.appliedIndex < from) await barrier(options);
    await pendingInstall();
    checkOpen();
    return this.#read(request, timeMs);
  }

  async #awaitNextEntry({ from, waitMs }: LogPageRequest, timeoutMs = MAX_WAIT_MS): Promise<void> {
    const { waiters, applier, clock } = this.#options;
    const timeoutError = new KvError('TIMEOUT', 'nothing was written');
    const deadlineMs = clock.monotonicMs() + Math.min(waitMs, timeoutMs, MAX_WAIT_MS);
    try {
      await waiters.until(
        () => applier.appliedIndex >= from,
        deadlineMs,
        () => timeoutError,
      );
    } catch (error) {
      if (error !== timeoutError) throw error;
    }
  }

  /** Builds a page synchronously, so that no apply or log truncation can interleave. */
  #read({ from, maxBytes }: LogPageRequest, timeMs: number): LogPage {
    const { clusterId, lineage, log, raft, applier, stateMachine } = this.#options;
    const { appliedIndex } = applier;
    const firstIndex = log.firstIndex();
    const hasEntries = from >= firstIndex && from <= appliedIndex;
    const entries = hasEntries
      ? log.entries(from, appliedIndex + 1, Math.max(1, Math.min(maxBytes, MAX_PAGE_BYTES)))
      : [];
    const last = entries.at(-1)?.index ?? from - 1;
    return {
      clusterId,
      node: raft.id,
      members: raft.status().configuration.members.length,
      firstIndex,
      previousTerm: log.term(from - 1) ?? 0,
      appliedIndex,
      revision: last === appliedIndex ? stateMachine.revision : 0,
      timeMs: appliedIndex < from ? timeMs : 0,
      entries,
      lineage: lineage.at(applier),
    };
  }
}
