/**
 * Visits the logs that are due, on the leader (log_visit.ts).
 *
 * `KeyExpiry` passes over their alarms and entries, and tells only since when some are due. So no call waits
 * for the logs, however many are due, except a read of a log for that log.
 *
 * Invariants:
 * - One command is in flight for all logs, beside those that a read waits for.
 * - A long log takes turns with the others, and one that fails does not stop them.
 */
import { hasCode, KvError, refusalError } from '../../foundation/errors.ts';
import { TimeSlice } from '../../foundation/pacing/turns.ts';
import { keyAfter } from '../../foundation/record.ts';
import { dueKeysRange, parseExpiryRow } from '../../kv/expiry.ts';
import { LOG_ENTRIES, LOG_EXPIRY, logOf } from '../../layer_rules/log/log_keys.ts';
import { NO_WRITE_ID } from '../../wire/commands/operation_codec.ts';
import type { DueKey, LogExpiry } from '../background/expiry.ts';
import { readLatest } from '../calls/reads/latest_read.ts';
import type { Uses } from '../replication/replicator.ts';
import { readLevel } from '../upgrade/features.ts';
import type { LogVisit, Visit } from './log_visit.ts';

/** Below this feature level, another leader would end entries without recording that. */
const TRIM_LEVEL = 7;
const PAGE_ROWS = 128;
const PAGE_BYTES = 1024 * 1024;
const MAX_LOGS_PER_COMMAND = 64;
/** A command takes no further log once it has this size. */
const COMMAND_BYTES = 64 * 1024;
/** From this delay on, a read of a log does not leave it to the background. */
const BEHIND_MS = 1_000;
const RETRY_MS = 5_000;
const NEVER = Number.POSITIVE_INFINITY;

type Host = Uses<
  | 'applier'
  | 'encodeAsCluster'
  | 'engine'
  | 'pendingInstall'
  | 'raft'
  | 'readyLoop'
  | 'stateMachine'
  | 'storeClock'
  | 'waiters'
>;

/** The logs to visit, by prefix, in the order of their turns. */
type Agenda = Map<string, { readonly expired: Uint8Array[]; readonly continues: boolean }>;

export class LogTrimmer implements LogExpiry {
  readonly #host: Host;
  #Visit: typeof LogVisit | undefined;
  #trims = false;
  /** Since when keys are due that no pass has begun with, that the running one has, and that failed. */
  #dueMs = NEVER;
  #passMs = NEVER;
  #retry = { dueMs: NEVER, atMs: 0 };
  #passes: Promise<void> | undefined;
  #onCommand: (() => void) | undefined;
  readonly #forReads = new Map<string, Promise<void>>();

  /** @param Visit By default, it is loaded when the first log is due. */
  constructor(host: Host, Visit: typeof LogVisit | undefined) {
    this.#host = host;
    this.#Visit = Visit;
  }

  get hasWork(): boolean {
    return Math.min(this.#dueMs, this.#passMs, this.#retry.dueMs) !== NEVER;
  }

  async takeOver(due: readonly DueKey[]): Promise<Uint8Array[]> {
    const { own = [], others = [] } = Object.groupBy(due, ({ key }) =>
      key.at(-1) === 0 && logOf(key, LOG_EXPIRY) ? 'own' : 'others',
    );
    if (own.length === 0 || !(this.#trims || (await this.#learnLevel()))) return due.map(({ key }) => key);
    for (const { expiresAtMs } of own) this.#dueMs = Math.min(this.#dueMs, expiresAtMs);
    void this.run();
    return others.map(({ key }) => key);
  }

  async #learnLevel(): Promise<boolean> {
    const { applier, raft, waiters, engine, deadline } = this.#host;
    await waiters.until(
      () => raft.role !== 'leader' || applier.appliedTerm === raft.term,
      deadline(),
      () => new KvError('TIMEOUT', 'the new leader has not applied its log yet'),
    );
    this.#trims = (await readLatest(this.#host, (revision) => readLevel(engine, revision))) >= TRIM_LEVEL;
    return this.#trims;
  }

  run(): Promise<void> | undefined {
    if (this.#retry.dueMs !== NEVER && this.#host.clock.monotonicMs() >= this.#retry.atMs) {
      this.#dueMs = Math.min(this.#dueMs, this.#retry.dueMs);
      this.#retry.dueMs = NEVER;
    }
    if (this.#dueMs !== NEVER) this.#passes ??= this.#runPasses();
    return this.#passes;
  }

  async afterCommand(): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#onCommand = resolve;
    await Promise.race([promise, this.run()]);
  }

  async #runPasses(): Promise<void> {
    while (this.#dueMs !== NEVER) {
      [this.#passMs, this.#dueMs] = [this.#dueMs, NEVER];
      await this.#pass().catch((error: unknown) => this.#failed(error));
    }
    [this.#passMs, this.#passes] = [NEVER, undefined];
  }

  #failed(error: unknown): void {
    const { clock, logger } = this.#host;
    this.#retry = { dueMs: Math.min(this.#retry.dueMs, this.#passMs), atMs: clock.monotonicMs() + RETRY_MS };
    const level = hasCode(error, 'CLOSED', 'NOT_LEADER') ? 'debug' : 'warn';
    logger[level]('failed to trim a log; retrying', { error });
  }

  async #pass(): Promise<void> {
    const { engine, storeClock, ports } = this.#host;
    const slice = new TimeSlice(ports);
    const agenda: Agenda = new Map();
    const { end } = dueKeysRange(storeClock.nowMs());
    let start = dueKeysRange(this.#passMs - 1).end;
    while (start !== undefined || agenda.size > 0) {
      if (start !== undefined && agenda.size < MAX_LOGS_PER_COMMAND) {
        const request = {
          start,
          end,
          reverse: false,
          limit: PAGE_ROWS,
          maxBytes: PAGE_BYTES,
          keysOnly: true,
        };
        const { records, more } = await readLatest(this.#host, (revision) =>
          engine.scan({ ...request, revision, readsOnce: true }),
        );
        start = more ? keyAfter(records.at(-1)!.key) : undefined;
        for (const { key } of records.flatMap((row) => parseExpiryRow(row.key) ?? [])) {
          const prefix = logOf(key, LOG_EXPIRY);
          if (prefix) agenda.getOrInsert(prefix, { expired: [], continues: false }).expired.push(key);
        }
      }
      await this.#visit(agenda, slice);
      this.#onCommand?.();
      await slice.yieldToIo();
    }
  }

  /** Visits the first logs in one command, and puts those that need another visit at the end. */
  async #visit(agenda: Agenda, slice: TimeSlice): Promise<void> {
    const { readyLoop, storeClock, deadline, checkOpen } = this.#host;
    const startMs = storeClock.nowMs();
    const planned: (Visit & {
      readonly prefix: string;
      readonly expired: Uint8Array[];
      readonly continues: boolean;
    })[] = [];
    let bytes = 0;
    for (const [prefix, { expired, continues }] of agenda) {
      checkOpen();
      agenda.delete(prefix);
      const visit = await this.#plan(prefix, expired, continues).catch(
        (error: unknown) => void this.#failed(error),
      );
      if (visit) planned.push({ ...visit, prefix, expired, continues });
      bytes += visit?.bytes ?? 0;
      if (bytes >= COMMAND_BYTES || planned.length === MAX_LOGS_PER_COMMAND) break;
      if (slice.isExpired()) await slice.yieldToIo();
    }
    if (planned.length === 0) return;
    const success = planned.map(({ txn }) => txn);
    // It frees space, so it passes quotas and a full disk.
    const command = {
      type: 'txn',
      id: NO_WRITE_ID,
      compares: [],
      success,
      failure: [],
      isExempt: true,
    } as const;
    const result = await readyLoop.propose(this.#host.encodeAsCluster(command), deadline());
    if (result.type === 'failed') throw refusalError(result);
    // The next alarms count from the write, so a jump of the clock since the plan has delayed them.
    const hasJumped = storeClock.nowMs() - startMs > BEHIND_MS;
    for (const [at, { prefix, expired, continues, hasMore }] of planned.entries()) {
      const outcome = result.type === 'txn' ? result.results[at] : undefined;
      const hasHeld = outcome?.type === 'txn' && outcome.succeeded;
      if (!hasHeld || hasMore || (hasJumped && !continues))
        agenda.set(prefix, { expired, continues: hasHeld });
    }
  }

  async #plan(prefix: string, expired: Uint8Array[], continues: boolean): Promise<Visit | undefined> {
    const { engine, timers, stateMachine, storeClock } = this.#host;
    const timeOf = (revision: number): number =>
      Math.ceil(stateMachine.timeOf(revision) ?? storeClock.nowMs());
    this.#Visit ??= (await import('./log_visit.ts')).LogVisit;
    const Visit = this.#Visit;
    return readLatest(this.#host, (revision) => {
      const times = { nowMs: Math.floor(storeClock.nowMs()), timeOf };
      return new Visit({ engine, timers, prefix, revision }, times).plan(expired, continues);
    });
  }

  isBehindAt(key: Uint8Array, nowMs: number): boolean {
    return Math.min(this.#dueMs, this.#passMs) < nowMs - BEHIND_MS && logOf(key, LOG_ENTRIES) !== undefined;
  }

  trimAt(key: Uint8Array): Promise<void> | undefined {
    const prefix = this.hasWork ? logOf(key, LOG_ENTRIES) : undefined;
    if (prefix === undefined) return undefined;
    const trim = async (): Promise<void> => {
      const agenda: Agenda = new Map([[prefix, { expired: [], continues: false }]]);
      for (const slice = new TimeSlice(this.#host.ports); agenda.size > 0;) await this.#visit(agenda, slice);
    };
    return this.#forReads.getOrInsertComputed(prefix, () =>
      trim()
        .catch((error: unknown) => this.#failed(error))
        .finally(() => this.#forReads.delete(prefix)),
    );
  }
}
