/**
 * A watch on a cluster that resumes transparently after reconnects, and leaves a node that lags.
 *
 * Invariants:
 * - Batches have no gaps or duplicates. After a reconnect, the watch drops any partial batch and resumes
 *   after the last complete one.
 * - Buffered data is bounded by the flow-control credit.
 */

import { unpooled } from '../../foundation/encoding/byte_views.ts';
import { KvError } from '../../foundation/errors.ts';
import { backoffMs } from '../../foundation/pacing/backoff.ts';
import type { KvEvent } from '../../kv/model/command.ts';
import { ByteReader, type ByteWriter } from '../../wire/bytes/varint.ts';
import { readBatch, wireTimeoutMs, writeWatch } from '../../wire/client/client_codec.ts';
import { OPCODE } from '../../wire/client/client_frames.ts';
import type { WatchBatch, WatchRequest } from '../../wire/messages/messages.ts';
import type { ChannelOptions } from '../types/channel.ts';
import type { RetryState } from './call.ts';
import type { ClusterClient } from './cluster_client.ts';
import type { ConnectionStream } from './tcp_connection.ts';

/**
 * Credit is replenished once this fraction of the window is consumed. A node sends while any credit remains,
 * so delaying the grant never blocks it.
 */
const GRANT_FRACTION = 1 / 4;
/** An idle watch keeps its last events, and a view would keep all that was received together with them. */
const MAX_COPIED_BYTES = 16 * 1024;
const FIRST_PAUSE_MS = 25;
const MAX_PAUSE_MS = 1_000;
/**
 * A stream that lasted this long counts as authenticated, because nodes reject unauthenticated streams
 * immediately.
 */
const AUTHENTICATED_AFTER_MS = 100;

/**
 * Yields batches until the signal aborts. The timeout bounds opening the watch. Once open, the watch survives
 * any outage, unless the caller set an explicit timeout, which then bounds each outage.
 * @throws KvError COMPACTED, INVALID_ARGUMENT, CLOSED, UNAVAILABLE, TIMEOUT
 */
export async function* watchCluster(
  cluster: ClusterClient,
  request: WatchRequest,
  options: ChannelOptions,
): AsyncGenerator<WatchBatch, void, undefined> {
  cluster.begin();
  try {
    yield* receiveBatches(cluster, request, options);
  } finally {
    cluster.end();
  }
}

async function* receiveBatches(
  cluster: ClusterClient,
  request: WatchRequest,
  options: ChannelOptions,
): AsyncGenerator<WatchBatch, void, undefined> {
  const { clock, random, timers } = cluster.ports;
  const { progressMs } = request;
  const { signal } = options;
  let fromRevision = request.fromRevision;
  const grantBytes = cluster.watchWindowBytes * GRANT_FRACTION;
  const attempts: RetryState = { avoid: undefined, reauthentication: undefined, unauthenticatedAttempts: 0 };
  let failures = 0;
  let opened = false;
  let deadlineMs = clock.monotonicMs() + (options.timeoutMs ?? cluster.timeoutMs);
  while (!signal?.aborted) {
    const connection = await cluster.connectionForStream(attempts, deadlineMs, signal);
    const stream = new WatchReceiver({ ...request, fromRevision }, cluster.watchWindowBytes);
    const requestId = connection.open(stream);
    const openedMs = clock.monotonicMs();
    const stop = () => {
      connection.cancel(requestId);
      stream.wake();
    };
    signal?.addEventListener('abort', stop, { once: true });
    // A grant of nothing asks for progress.
    const asking =
      progressMs === undefined ? undefined : timers.every(progressMs, () => connection.grant(requestId, 0));
    let ungrantedBytes = 0;
    let wasAnswered = false;
    try {
      for (;;) {
        const next = await stream.next(signal);
        if (next === undefined) break;
        ungrantedBytes += next.sizeBytes;
        if (ungrantedBytes >= grantBytes) {
          connection.grant(requestId, ungrantedBytes);
          ungrantedBytes = 0;
        }
        opened = true;
        wasAnswered = true;
        // Suppress progress notifications that do not advance the revision, such as the first after a
        // reconnect.
        const advances = next.batch.events.length > 0 || next.batch.revision >= fromRevision;
        fromRevision = Math.max(fromRevision, next.batch.revision + 1);
        if (advances) {
          failures = 0;
          yield next.batch;
        }
        if (signal?.aborted) return;
      }
    } finally {
      asking?.cancel();
      signal?.removeEventListener('abort', stop);
      connection.cancel(requestId);
    }
    if (signal?.aborted) return;
    const error = stream.error ?? new KvError('UNAVAILABLE', 'the node ended the watch');
    if (clock.monotonicMs() - openedMs >= AUTHENTICATED_AFTER_MS) attempts.unauthenticatedAttempts = 0;
    if (!cluster.shouldRetry(error, connection, attempts, 'revision') || cluster.isClosed) throw error;
    // A stream that worked for a while has ended the last outage, even if the store was idle.
    if (wasAnswered && clock.monotonicMs() - openedMs >= MAX_PAUSE_MS) failures = 0;
    failures++;
    if (opened && failures === 1)
      deadlineMs = clock.monotonicMs() + (options.timeoutMs ?? Number.POSITIVE_INFINITY);
    if (clock.monotonicMs() >= deadlineMs) throw error;
    const pauseMs = backoffMs(FIRST_PAUSE_MS, MAX_PAUSE_MS, failures) * random.next();
    await cluster.pause(attempts, pauseMs, signal);
  }
}

interface ReceivedBatch {
  readonly batch: WatchBatch;
  readonly sizeBytes: number;
}

/** Reassembles one stream's batches and buffers them until the consumer reads them. */
class WatchReceiver implements ConnectionStream {
  readonly opcode = OPCODE.WATCH;
  error: KvError | undefined;
  readonly #request: WatchRequest;
  #buffered: ReceivedBatch[] = [];
  #readAt = 0;
  #hasEnded = false;
  #waiter: (() => void) | undefined;
  #partEvents: KvEvent[] = [];
  #partBytes = 0;
  readonly #windowBytes: number;

  constructor(request: WatchRequest, windowBytes: number) {
    this.#request = request;
    this.#windowBytes = windowBytes;
  }

  write(writer: ByteWriter): void {
    writer.varint(wireTimeoutMs(undefined)).varint(this.#windowBytes);
    writeWatch(writer, this.#request);
  }

  data(reader: ByteReader, sizeBytes: number): void {
    const part = readBatch(sizeBytes > MAX_COPIED_BYTES ? reader : new ByteReader(unpooled(reader.rest())));
    this.#partBytes += sizeBytes;
    if (part.partial || this.#partEvents.length > 0) {
      for (const event of part.events) this.#partEvents.push(event);
    }
    if (part.partial) return;
    const events = this.#partEvents.length > 0 ? this.#partEvents : part.events;
    this.#buffered.push({ batch: { revision: part.revision, events }, sizeBytes: this.#partBytes });
    this.#partEvents = [];
    this.#partBytes = 0;
    this.wake();
  }

  ended(error: KvError | undefined): void {
    this.#hasEnded = true;
    this.error = error;
    this.wake();
  }

  wake(): void {
    const waiter = this.#waiter;
    this.#waiter = undefined;
    waiter?.();
  }

  /** Returns the next complete batch, or undefined if the stream has ended or the signal has aborted. */
  async next(signal: AbortSignal | undefined): Promise<ReceivedBatch | undefined> {
    for (;;) {
      if (signal?.aborted) return undefined;
      if (this.#readAt < this.#buffered.length) {
        const next = this.#buffered[this.#readAt++]!;
        if (this.#readAt === this.#buffered.length) {
          this.#buffered = [];
          this.#readAt = 0;
        }
        return next;
      }
      if (this.#hasEnded) return undefined;
      await new Promise<void>((resolve) => {
        this.#waiter = resolve;
      });
    }
  }
}
