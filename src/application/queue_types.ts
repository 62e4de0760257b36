/** The public types of `kvorum/queue`. */
import type { AnyTransaction } from '../client/internals.ts';
import type { Page } from '../client/types/store_types.ts';

/** Settings are not stored, so give every process the same ones. */
export interface QueueOptions {
  /** How long a claim lasts unless it is extended. Defaults to 30,000. */
  readonly visibilityMs?: number | undefined;
  /** How often a job is claimed before it becomes a dead letter. Defaults to 5. */
  readonly maxAttempts?: number | undefined;
  /** The delay after the first failure, which doubles with each further one. Defaults to 1,000. */
  readonly backoffMs?: number | undefined;
  /** The most jobs that are claimed at once, in all processes together. Default: no limit. */
  readonly concurrency?: number | undefined;
}
export interface EnqueueOptions {
  /** The job cannot be claimed for this long. */
  readonly delayMs?: number | undefined;
}
export interface ClaimOptions {
  /** How long to wait for a job. Defaults to 0, and may be `Infinity`. */
  readonly waitMs?: number | undefined;
  /** Ends the wait with CANCELLED. */
  readonly signal?: AbortSignal | undefined;
}
export interface WorkOptions<T> {
  /** The most jobs that this worker runs at once. Defaults to 1. */
  readonly concurrency?: number | undefined;
  /** Receives the errors of the handler and of the store. Default: a process warning. */
  readonly onError?: ((error: unknown, job: Job<T> | undefined) => void) | undefined;
}
export interface DeadLetterOptions {
  /** Defaults to 100. */
  readonly limit?: number | undefined;
  readonly cursor?: string | undefined;
}

/** A claimed job. Its methods fail with JOB_LOST once it is finished or has been taken back. */
export interface Job<T> {
  readonly id: string;
  readonly payload: T;
  /** 1 for the first claim. */
  readonly attempt: number;
  /** The revision of the claim, which is greater than that of every earlier claim of this job. */
  readonly fence: number;
  /** Deletes the job. */
  ack(): Promise<void>;
  /** Schedules a retry, or makes the job a dead letter after its last attempt. */
  fail(error?: unknown): Promise<void>;
  /** Makes the claim last `ms` from now, by default `visibilityMs`. */
  extend(ms?: number): Promise<void>;
}
export interface WaitingJob<T> {
  readonly id: string;
  readonly payload: T;
  /** How often the job has been claimed. */
  readonly attempts: number;
}
export interface DeadLetter<T> extends WaitingJob<T> {
  /** The message of the last failure. */
  readonly error: string;
  readonly failedAtMs: number;
}
export interface QueueLength {
  readonly ready: number;
  readonly delayed: number;
  readonly active: number;
  readonly dead: number;
}
export interface QueueWorker extends AsyncDisposable {
  /** Stops claiming, and waits until the running jobs have ended and their results are written. */
  close(): Promise<void>;
}

/** A durable queue that delivers each job at least once. */
export interface Queue<T> {
  /** Adds a job and returns its id. */
  enqueue(payload: T, options?: EnqueueOptions): Promise<string>;
  /** Adds jobs if and when the transaction commits. */
  in(tx: AnyTransaction): { enqueue(payload: T, options?: EnqueueOptions): string };
  /** Claims a job, or returns undefined if there is none within `waitMs`. */
  claim(options?: ClaimOptions): Promise<Job<T> | undefined>;
  /** Runs `handler` for each job. The job is acknowledged if it returns, and failed if it throws. */
  work(handler: (job: Job<T>) => unknown, options?: WorkOptions<T>): QueueWorker;
  /** Counts the jobs at one revision. */
  length(): Promise<QueueLength>;
  /** Returns the oldest ready jobs, by default 10, without claiming them. */
  peek(options?: { readonly limit?: number | undefined }): Promise<WaitingJob<T>[]>;
  deadLetters(options?: DeadLetterOptions): Promise<Page<DeadLetter<T>>>;
  /** Makes a dead letter ready, with no attempts counted. Returns false if there is none with this id. */
  retryDead(id: string): Promise<boolean>;
  /** Returns false if there is no dead letter with this id. */
  deleteDead(id: string): Promise<boolean>;
}
