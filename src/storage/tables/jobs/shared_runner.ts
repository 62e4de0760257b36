/**
 * Lets the stores of a process share flush threads. A thread takes some 10 MiB and keeps the memory of its
 * merges, so a small container cannot afford one for each store.
 *
 * Invariants:
 * - A store has a thread to itself while fewer than `maxThreads` are in use. It never changes threads.
 * - A thread stops only when all of its stores are idle or closed.
 * - A store that opens never gets a thread that has died.
 */
import type { MemoryTail } from '../../memtable/touch_pages.ts';
import type { TableInfo } from '../format/format.ts';
import type { FlushJob, JobRunner, MergeControl, MergeJob } from './job_runner.ts';
import { WorkerRunner } from './worker_runner.ts';

interface Thread {
  readonly runner: WorkerRunner;
  readonly mergesKeepProcessAlive: boolean;
  readonly users: Set<SharedRunner>;
}

const threads = new Set<Thread>();

export class SharedRunner implements JobRunner {
  readonly #thread: Thread;
  #isIdle = true;

  constructor(maxThreads: number, mergesKeepProcessAlive: boolean) {
    const usable = [...threads]
      .filter((thread) => thread.mergesKeepProcessAlive === mergesKeepProcessAlive && !thread.runner.hasDied)
      .sort((a, b) => a.users.size - b.users.size);
    this.#thread = (usable.length < maxThreads ? undefined : usable[0]) ?? {
      runner: new WorkerRunner({ mergesKeepProcessAlive }),
      mergesKeepProcessAlive,
      users: new Set(),
    };
    this.#thread.users.add(this);
    threads.add(this.#thread);
  }

  flush(job: FlushJob): Promise<TableInfo[]> {
    return this.#use().flush(job);
  }

  merge(job: MergeJob, control: MergeControl): Promise<TableInfo[]> {
    return this.#use().merge(job, control);
  }

  prefault(tail: MemoryTail): void {
    this.#use().prefault(tail);
  }

  collect(unusedBytes: number): void {
    this.#thread.runner.collect(unusedBytes);
  }

  stopIfIdle(): void {
    this.#isIdle = true;
    const { runner, users } = this.#thread;
    if ([...users].every((user) => user.#isIdle)) runner.stopIfIdle();
  }

  /** REQUIRES: this store's jobs have ended. */
  async close(): Promise<void> {
    const { runner, users } = this.#thread;
    if (!users.delete(this)) return;
    if (users.size > 0) return runner.collect(Number.POSITIVE_INFINITY);
    threads.delete(this.#thread);
    await runner.close();
  }

  #use(): WorkerRunner {
    this.#isIdle = false;
    return this.#thread.runner;
  }
}
