/**
 * Serves the call `work`: authorizes it, and passes it to its queue's dispatcher on the leader.
 *
 * A follower forwards it as a status query (peers/status_queries.ts), which an earlier release refuses:
 *
 *     query := { "queue": base64(request) }          answer := 0 response          (work_codec.ts)
 *
 * Invariants:
 * - The node that a client calls checks its rights, before the call and again before it returns jobs.
 * - No dispatcher and no forwarded call outlasts a change of leader.
 */

import * as z from 'zod';
import { bufferOf } from '../../foundation/byte_views.ts';
import { KvError } from '../../foundation/errors.ts';
import { lazy } from '../../foundation/lazy.ts';
import { BoundedWarnings } from '../../foundation/observability/logger.ts';
import type { PlainCommand } from '../../kv/model/command.ts';
import type { CallOptions } from '../../service/service.ts';
import { ByteReader, ByteWriter } from '../../wire/bytes/varint.ts';
import { checkKey } from '../../wire/commands/command_codec.ts';
import { NO_WRITE_ID } from '../../wire/commands/operation_codec.ts';
import { encodeJson, PEER_STATUS } from '../../wire/peer_codec.ts';
import { QueueKeys } from '../../wire/queue/job_keys.ts';
import {
  readWorkRequest,
  readWorkResponse,
  stopOf,
  type WorkRequest,
  type WorkResponse,
  writeWorkRequest,
  writeWorkResponse,
} from '../../wire/queue/work_codec.ts';
import { type AuthGate, authorizeWrite } from '../calls/auth/auth_gate.ts';
import type { CommandSubmitter } from '../calls/command_submitter.ts';
import type { Watches } from '../calls/reads/watches.ts';
import { type PeerRpc, parsePeerJson } from '../peers/peer_rpc.ts';
import type { Replicator } from '../replication/replicator.ts';
import { noLeaderError } from '../waiters.ts';
import { QueueActivity } from './activity.ts';
import { Dispatcher, maybeApplied } from './dispatcher.ts';
import { QueueStore } from './queue_store.ts';
import { EndedCalls } from './turn.ts';

const MAX_LINGERING = 1_024;
const MAX_CALLS = 65_536;
const MAX_ACTIVITIES = 1_024;
/** A call waits this many election timeouts for a leader. Another node may know one. */
const LEADER_WAIT_TIMEOUTS = 4;

const querySchema = lazy(() => z.object({ queue: z.base64() }));

interface QueueServiceOptions {
  readonly gate: AuthGate;
  readonly submitter: CommandSubmitter;
  readonly rpc: PeerRpc;
  readonly watches: Watches;
  readonly barrier: () => Promise<void>;
}

export class QueueService {
  readonly #replicator: Replicator;
  readonly #options: QueueServiceOptions;
  readonly #warnings: BoundedWarnings;
  readonly #dispatchers = new Map<string, Dispatcher>();
  /** By the Latin-1 text of each queue's stored prefix. The most recently used come last. */
  readonly activities = new Map<string, QueueActivity>();
  readonly #ended = new EndedCalls();
  /** Reject the forwarded calls. */
  readonly #forwarded = new Set<(error: KvError) => void>();
  #calls = 0;

  constructor(replicator: Replicator, options: QueueServiceOptions) {
    this.#replicator = replicator;
    this.#options = options;
    this.#warnings = new BoundedWarnings(replicator.logger, replicator.clock);
  }

  async work(request: WorkRequest, options?: CallOptions): Promise<WorkResponse> {
    const replicator = this.#replicator;
    const { gate } = this.#options;
    checkKey(request.prefix, replicator.config.limits);
    const deadlineMs = replicator.deadline(options);
    if (gate.auth.enabled) await this.#authorize(request, options);
    while (replicator.raft.leader === 0) {
      const endMs = replicator.readyLoop.leaderSeenMs + LEADER_WAIT_TIMEOUTS * replicator.electionTimeoutMs;
      await replicator.waiters.until(
        () => replicator.raft.leader !== 0,
        Math.min(deadlineMs, endMs),
        noLeaderError,
      );
    }
    const answer = this.#route(request, deadlineMs);
    const stop = (): void =>
      void this.#route(stopOf(request), replicator.deadline()).catch((error: unknown) =>
        replicator.logger.debug('failed to end the wait of a worker that has left', { error }),
      );
    const unsubscribe = request.waitMs > 0 ? options?.onLeaving?.(stop) : undefined;
    const response = await (unsubscribe === undefined ? answer : answer.finally(unsubscribe));
    if (gate.auth.enabled && response.jobs.length > 0)
      await this.#authorize(request, options).catch((error: unknown) => {
        throw error instanceof KvError ? maybeApplied(error) : error;
      });
    return response;
  }

  /** Requires the rights to read and write all keys of the queue. */
  async #authorize({ prefix }: WorkRequest, options: CallOptions | undefined): Promise<void> {
    const { gate, barrier } = this.#options;
    const { start: key, end } = new QueueKeys(prefix).all;
    const access: PlainCommand = {
      type: 'write',
      id: NO_WRITE_ID,
      operation: { type: 'delete', key, end, prevKv: true },
    };
    await authorizeWrite(gate, barrier, access, options?.identity);
  }

  /** Answers a call that a follower has authorized and forwarded. */
  async answer(query: Uint8Array): Promise<Uint8Array> {
    const replicator = this.#replicator;
    const reader = new ByteReader(Buffer.from(parsePeerJson(querySchema(), query).queue, 'base64'));
    const request = readWorkRequest(reader);
    checkKey(request.prefix, replicator.config.limits);
    if (replicator.raft.role !== 'leader') throw new KvError('NOT_LEADER', 'this node is not the leader');
    const writer = new ByteWriter(256).u8(0);
    writeWorkResponse(writer, await this.#route(request, replicator.deadline()));
    return writer.finish();
  }

  async #route(request: WorkRequest, deadlineMs: number): Promise<WorkResponse> {
    this.#replicator.checkOpen();
    if (this.#calls >= MAX_CALLS && request.waitMs > 0)
      throw new KvError('OVERLOADED', `too many workers wait for jobs: the limit is ${MAX_CALLS}`);
    const endMs = deadlineMs + request.waitMs;
    this.#calls++;
    try {
      const isLeader = this.#replicator.raft.role === 'leader';
      return await (isLeader
        ? this.#dispatcherOf(request).serve(request, endMs)
        : this.#forward(request, endMs));
    } finally {
      this.#calls--;
    }
  }

  #dispatcherOf({ prefix }: WorkRequest): Dispatcher {
    const name = bufferOf(prefix).toString('latin1');
    const known = this.#dispatchers.get(name);
    if (known !== undefined && !known.isClosed) return known;
    const { submitter, watches, barrier } = this.#options;
    const replicator = this.#replicator;
    const warn = (message: string, error: unknown): void => this.#warnings.warn(message, { error });
    const activity = this.activities.get(name) ?? new QueueActivity();
    this.activities.delete(name);
    for (const oldest of this.activities.keys())
      if (this.activities.size < MAX_ACTIVITIES) break;
      else this.activities.delete(oldest);
    this.activities.set(name, activity);
    const store = new QueueStore(replicator, submitter, prefix, activity);
    const dispatcher = new Dispatcher(store, { replicator, watches, barrier, ended: this.#ended, warn });
    this.#dispatchers.set(name, dispatcher);
    return dispatcher;
  }

  async #forward(request: WorkRequest, deadlineMs: number): Promise<WorkResponse> {
    const { raft, clock } = this.#replicator;
    const { leader } = raft;
    const writer = new ByteWriter(256);
    writeWorkRequest(writer, request);
    const query = encodeJson({ queue: bufferOf(writer.finish()).toString('base64') });
    const timeoutMs = Math.max(1, deadlineMs - clock.monotonicMs());
    const answer = await new Promise<Uint8Array | undefined>((resolve, reject) => {
      this.#forwarded.add(reject);
      this.#options.rpc
        .call(leader, PEER_STATUS, query, timeoutMs)
        // Copied, because the transport reuses its buffer.
        .then((body) => resolve(Buffer.from(body)), reject)
        .finally(() => this.#forwarded.delete(reject));
    }).catch((error: unknown) => {
      if (!(error instanceof KvError)) throw error;
      if (error.code === 'PROTOCOL') return undefined;
      // The transport takes a status query for one without effects.
      throw error.retryable ? maybeApplied(error) : error;
    });
    if (answer?.[0] === 0) return readWorkResponse(new ByteReader(answer, 1));
    throw new KvError('UNSUPPORTED', `the leader, node ${leader}, runs a release before 0.4.0`);
  }

  sweep(nowMs: number): void {
    let lingering = 0;
    for (const [name, dispatcher] of this.#dispatchers) {
      dispatcher.checkTime();
      if (!dispatcher.isIdle || (dispatcher.isUseful(nowMs) && ++lingering <= MAX_LINGERING)) continue;
      dispatcher.close(new KvError('UNAVAILABLE', 'the queue was idle'));
      this.#dispatchers.delete(name);
    }
  }

  failAll(error: KvError): void {
    for (const dispatcher of this.#dispatchers.values()) dispatcher.close(error);
    this.#dispatchers.clear();
    for (const reject of this.#forwarded) reject(error);
  }
}
