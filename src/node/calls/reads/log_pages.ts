/**
 * Serves pages of committed log entries to continuous backups and replicas, and retains the entries that
 * backups still need.
 *
 * Both follow the Raft log by long polling. For example, a backup asks for the entries from index 501 and
 * reports that it has archived up to 500. `LogPages` waits for entry 501 and returns a page. `ArchiveHold`
 * keeps the log after 500 from being truncated.
 *
 * Invariant: no page contains the secret that signs tokens.
 */

import { KvError } from '../../../foundation/errors.ts';
import { weighty } from '../../../foundation/observability/logger.ts';
import type { Clock } from '../../../foundation/ports.ts';
import { ENTRY_COMMAND, type Entry } from '../../../raft/types.ts';
import { entryWithoutSecrets } from '../../../security/withheld_secret.ts';
import { backupMetrics } from '../../../service/backup_progress.ts';
import type { CallOptions } from '../../../service/service.ts';
import { type Disk, DiskError } from '../../../storage/disk/disk.ts';
import {
  type LogPage,
  type LogPageRequest,
  MAX_READER_LENGTH,
  REPLICA_READER,
} from '../../../wire/client/log_page_codec.ts';
import type { Uses } from '../../replication/replicator.ts';
import { buildListing } from './read_memory.ts';

/** The size limit of one page of log entries. An entry that is larger than this gets a page to itself. */
const MAX_PAGE_BYTES = 1024 * 1024;
const MAX_WAIT_MS = 30_000;

type Host = Uses<
  'applier' | 'log' | 'pendingInstall' | 'raft' | 'stateMachine' | 'storage' | 'storeClock' | 'waiters'
>;

export class LogPages {
  readonly #replicator: Host;
  readonly #hold: ArchiveHold;

  constructor(replicator: Host, hold: ArchiveHold) {
    this.#replicator = replicator;
    this.#hold = hold;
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
    const { applier, storeClock, pendingInstall, checkOpen } = this.#replicator;
    const hold = this.#hold;
    const { from, archived, reader } = request;
    if (from < 1 || archived >= from || !/^[\w.-]*$/.test(reader) || reader.length > MAX_READER_LENGTH)
      throw new KvError('INVALID_ARGUMENT', 'malformed request for log entries');
    checkOpen();
    if (reader === REPLICA_READER) hold.recordReplica();
    else hold.recordProgress(reader, archived);
    // A deadline is noticed only at the node's next tick, so a poll must not set one.
    if (applier.appliedIndex === from - 1 && request.waitMs > 0)
      await this.#awaitNextEntry(request, options?.timeoutMs);
    // A page without entries tells the backup or replica that the cluster had no new entry up to `timeMs`.
    // That would be false if this node merely lagged. So read the time first, and then pass a read barrier
    // before returning an empty page.
    const timeMs = reader === REPLICA_READER ? storeClock.estimateMs() : storeClock.promiseMs();
    if (applier.appliedIndex < from) await barrier(options);
    return buildListing(this.#replicator, options, async (reserve) => {
      await pendingInstall();
      checkOpen();
      return this.#read(request, timeMs, reserve);
    });
  }

  async #awaitNextEntry({ from, waitMs }: LogPageRequest, timeoutMs = MAX_WAIT_MS): Promise<void> {
    const { waiters, applier, clock } = this.#replicator;
    const timeoutError = new KvError('TIMEOUT', 'timed out waiting for a new log entry');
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
  #read({ from, maxBytes }: LogPageRequest, timeMs: number, reserve: (bytes: number) => void): LogPage {
    const { log, raft, applier, stateMachine } = this.#replicator;
    const { lineage, identity } = this.#replicator.storage;
    const { clusterId } = identity;
    const { appliedIndex } = applier;
    const firstIndex = log.firstIndex();
    const hasEntries = from >= firstIndex && from <= appliedIndex;
    const span = [from, appliedIndex + 1, Math.max(1, Math.min(maxBytes, MAX_PAGE_BYTES))] as const;
    if (hasEntries) reserve(log.sizeOfEntries(...span));
    const entries = hasEntries ? log.entries(...span).map(withoutSecrets) : [];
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

function withoutSecrets(entry: Entry): Entry {
  const data = entry.kind === ENTRY_COMMAND ? entryWithoutSecrets(entry.data) : entry.data;
  return data === entry.data ? entry : { ...entry, data };
}

/**
 * How long log entries are retained for a continuous backup after its last request. A backup that restarts
 * within this time, even on another machine, resumes without a gap.
 */
export const HOLD_MS = 15 * 60_000;
const MAX_READERS = 16;
/**
 * A replica that has been silent for this long counts as gone. A running one polls at least once a second.
 */
const REPLICA_GONE_MS = 60_000;
const MARKER_FILE = 'log.archived';
/**
 * A placeholder name for a continuous backup. It is used if the file `log.archived` exists but lists no
 * backup, so that the log is still retained after a restart. A file from before release 0.6.0 has no names.
 */
const EARLIER_READER = 'before the restart';

interface ArchiveHoldOptions {
  readonly disk: Disk;
  /** The data directory. */
  readonly path: string;
  readonly clock: Clock;
  readonly maxBytes: number;
  readonly logBytes: () => number;
  /** Returns the bytes that can be written before disk space is low. */
  readonly spareBytes: () => number;
  readonly warn: (message: string, fields: Record<string, unknown>) => void;
}

interface Reader {
  readonly archived: number;
  readonly untilMs: number;
  /** True if the backup is known only from the file `log.archived`, and has not polled since the restart. */
  readonly isEarlier?: true;
}

/**
 * Retains log entries until continuous backups (`kvorum backup start`) have archived them.
 *
 * Each backup polls the members one after another and reports its last archived index. The node retains the
 * entries after that index until `HOLD_MS` after the backup's last request. The file `log.archived` lists the
 * backups' names, one per line. After a restart, the node retains the log for those backups, so that they
 * have time to reconnect.
 *
 * Invariant: the node stops retaining entries when the log exceeds `maxBytes` or the spare disk space. A
 * stuck backup thus takes at most half of the space that the store has left, and never stops writes.
 */
export class ArchiveHold {
  readonly #options: ArchiveHoldOptions;
  readonly #readers = new Map<string, Reader>();
  /** The content of `log.archived`, which names the backups to retain the log for. Undefined if absent. */
  #mark: string | undefined;
  #isBusy = false;
  /**
   * True while the log is too large to be retained for backups. The node warns only when this becomes true,
   * not at every check.
   */
  #isTooLong = false;
  #replicaSeenMs = Number.NEGATIVE_INFINITY;

  constructor(options: ArchiveHoldOptions) {
    this.#options = options;
  }

  /**
   * Reads from `log.archived` which backups the log was retained for before the restart, and retains it for
   * them for another `HOLD_MS`.
   * @throws DiskError
   */
  async load(): Promise<void> {
    const { disk, path, clock } = this.#options;
    const file = `${path}/${MARKER_FILE}`;
    if (!(await disk.exists(file))) return;
    this.#mark = await disk.readFile(file).then(
      (bytes) => Buffer.from(bytes).toString(),
      (error: unknown) => {
        if (!(error instanceof DiskError)) throw error;
        return '';
      },
    );
    const names = this.#mark.endsWith('\n')
      ? this.#mark.slice(0, -1).split('\n', MAX_READERS)
      : [EARLIER_READER];
    for (const name of names)
      this.#readers.set(name, { archived: 0, untilMs: clock.monotonicMs() + HOLD_MS, isEarlier: true });
  }

  /**
   * Returns the progress of the backup that is furthest behind, even if the log has grown too large to be
   * retained for it.
   */
  slowest(): { readonly archived: number; readonly silentMs: number } | undefined {
    const nowMs = this.#options.clock.monotonicMs();
    const [reader] = [...this.#readers.values()]
      .filter(({ untilMs }) => untilMs > nowMs)
      .sort((a, b) => a.archived - b.archived);
    return reader && { archived: reader.archived, silentMs: nowMs + HOLD_MS - reader.untilMs };
  }

  recordReplica(): void {
    this.#replicaSeenMs = this.#options.clock.monotonicMs();
  }

  /** Whether any replica has asked this node for entries in the last minute. */
  get hasReplicas(): boolean {
    return this.#options.clock.monotonicMs() - this.#replicaSeenMs < REPLICA_GONE_MS;
  }

  /** Records that a backup has archived all entries through index `archived`. */
  recordProgress(reader: string, archived: number): void {
    const untilMs = this.#options.clock.monotonicMs() + HOLD_MS;
    // Delete and reinsert the backup, so that the map stays ordered by last request. If there are too many
    // backups, the first in the map, which has been silent longest, is dropped.
    this.#readers.delete(reader);
    this.#readers.set(reader, { archived, untilMs });
    const [oldest] = this.#readers.keys();
    if (this.#readers.size > MAX_READERS && oldest !== undefined) this.#readers.delete(oldest);
    // Save the backup's name in the file `log.archived` at once. The periodic `retainAfterIndex` saves it
    // too, but a short-lived program may exit before that runs, and would not retain the log at its next
    // start.
    this.#updateMark();
  }

  /** Reports the backups that have asked this node for entries within `HOLD_MS`. */
  readonly metrics = (): Readonly<Record<string, number>> => {
    const nowMs = this.#options.clock.monotonicMs();
    const heard = [...this.#readers].filter(([, { isEarlier, untilMs }]) => !isEarlier && untilMs > nowMs);
    return backupMetrics(
      heard.map(([, { archived, untilMs }]) => ({ archived, silentMs: nowMs + HOLD_MS - untilMs })),
    );
  };

  /**
   * Returns the index after which the log must be retained for backups. Undefined if there is no backup, or
   * the log has grown too large. Called about once a second.
   */
  retainAfterIndex(): number | undefined {
    const { clock, logBytes, spareBytes, warn } = this.#options;
    const nowMs = clock.monotonicMs();
    for (const [name, { untilMs }] of this.#readers) if (untilMs <= nowMs) this.#readers.delete(name);
    this.#updateMark();
    if (this.#readers.size === 0) return undefined;
    const sizeBytes = logBytes();
    const maxBytes = Math.min(this.#options.maxBytes, spareBytes());
    const isTooLong = sizeBytes > maxBytes;
    if (isTooLong && !this.#isTooLong)
      warn(
        'truncating log entries that are not archived yet: the continuous backup will have a gap',
        weighty('KVORUM_DATA_AT_RISK', {
          sizeBytes,
          maxBytes,
        }),
      );
    this.#isTooLong = isTooLong;
    if (isTooLong) return undefined;
    return Math.min(...[...this.#readers.values()].map(({ archived }) => archived));
  }

  #updateMark(): void {
    // The file `log.archived` names the backups for which the log is retained after a restart. Once any
    // backup has polled, drop from the file those that have not polled since this node started. Each restart
    // renews their `HOLD_MS`, so a store that restarts often would retain the log forever for a backup that
    // no longer exists.
    const names = [...this.#readers].flatMap(([name, { isEarlier }]) => (isEarlier ? [] : `${name}\n`));
    const mark = this.#readers.size > 0 ? names.sort().join('') || this.#mark : undefined;
    if (this.#isBusy || this.#mark === mark) return;
    this.#isBusy = true;
    this.#syncMarkerFile(mark).then(
      () => {
        this.#isBusy = false;
        this.#updateMark();
      },
      (error) => {
        this.#isBusy = false;
        if (!(error instanceof DiskError)) throw error;
        // Only warn if the file `log.archived` cannot be updated. The worst outcome is that, after a restart,
        // the node truncates entries that a backup has not archived yet.
        this.#mark = mark;
        this.#options.warn('failed to update the marker file of the continuous backup', { error });
      },
    );
  }

  async #syncMarkerFile(mark: string | undefined): Promise<void> {
    const { disk, path } = this.#options;
    const file = `${path}/${MARKER_FILE}`;
    if (mark === undefined) await disk.remove(file);
    else {
      // Overwrite `log.archived` in place instead of renaming a new file over it. Even if it is left empty,
      // as on a full disk, its existence makes the node retain the log after a restart.
      const marker = await disk.open(file, 'open');
      try {
        await marker.truncate(0);
        await marker.write([Buffer.from(mark)], 0);
        await marker.sync();
      } finally {
        await marker.close();
      }
    }
    await disk.syncDirectory(path);
    this.#mark = mark;
  }
}
