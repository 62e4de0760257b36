/**
 * etcd's Watch service. One gRPC stream multiplexes many watches, each a `WatchSession`.
 *
 * Invariants:
 * - Create responses are sent in request order.
 * - A progress request covers the whole stream. Reported progress is never ahead of the events sent, and
 *   never behind an event sent or the revision before a watch's start.
 * - If the client stops reading, its watches pause and later catch up from storage.
 */

import { KvError } from '../../../foundation/errors.ts';
import { LinkedMap } from '../../../foundation/maps/linked_map.ts';
import type { Ports } from '../../../foundation/ports.ts';
import { compareKeys } from '../../../foundation/record.ts';
import type { KvEvent } from '../../../kv/model/command.ts';
import { storedKey, USER_SPACE_END } from '../../../kv/model/keyspace.ts';
import { type Service, WATCH_MEMORY, type WatchHandle, type WatchSink } from '../../../service/service.ts';
import type { WatchBatch, WatchRequest as WatchOptions } from '../../../wire/messages/messages.ts';
import { ETCD_ERRORS, etcdError, toGrpcError } from '../etcd_errors.ts';
import type { Event, ResponseHeader } from '../messages/kv.ts';
import { FilterType, type WatchCreateRequest, WatchRequest, WatchResponse } from '../messages/watch.ts';
import { type ServiceTable, type StreamCall, type StreamHandler, streaming } from '../method.ts';
import { goNameOf } from '../status.ts';
import {
  type EtcdContext,
  keyValueOf,
  LeaderCheck,
  ResponseHeaders,
  resolveCallOptions,
  storedEndOf,
} from './etcd_context.ts';

/** Maximum number of watches per stream. */
const MAX_WATCHES = 10_000;
/** Maximum number of pending requests per stream. */
const MAX_PENDING = 2 * MAX_WATCHES;
/** The watch id in responses about the whole stream or about a rejected watch. */
const NO_WATCH = -1;
/** The heap of a `WatchSession`, with its entry in the stream. */
const SESSION_BYTES = 300;
/** The heap of a stream beyond that of any call. Its first watch reserves it. */
const STREAM_BYTES = 600;
const EMPTY_RANGE = 'mvcc: watcher range is empty';
const DUPLICATE_ID = 'mvcc: duplicate watch ID provided on the WatchStream';
const TOO_MANY_REQUESTS = 'etcdserver: too many requests';

export function watchService(context: EtcdContext, ports: Ports): ServiceTable {
  return {
    name: 'etcdserverpb.Watch',
    methods: [
      streaming('Watch', WatchRequest, WatchResponse, true, (call) => new WatchStream(context, ports, call)),
    ],
  };
}

class WatchStream implements StreamHandler<WatchRequest> {
  readonly #service: Service;
  readonly #call: StreamCall<WatchResponse>;
  readonly #headers: ResponseHeaders;
  readonly #watches = new LinkedMap<number, WatchSession>();
  readonly #leaderCheck: LeaderCheck;
  /** Tail of the promise chain that serializes requests, so that responses keep their order. */
  #queueTail: Promise<void> = Promise.resolve();
  /** The next server-assigned watch id. The id of a rejected watch is reused, as in etcd. */
  #nextId = 0;
  /** The server-assigned id of the watch being created, or -1 if the client chose the id. */
  #assignedId = -1;
  #pending = 0;
  #closed = false;
  /** The state of the progress request: `waiting` for a watch, or `queued` for another attempt. */
  #progress: 'none' | 'waiting' | 'queued' = 'none';

  /** @throws GrpcError NoLeader */
  constructor(context: EtcdContext, ports: Ports, call: StreamCall<WatchResponse>) {
    this.#service = context.service;
    this.#call = call;
    // A node that applies nothing ends watches with an error that clients retry, unlike that of no leader.
    this.#headers = new ResponseHeaders(context.service, false);
    this.#leaderCheck = new LeaderCheck(this.#headers, call.context, ports, (error) => this.endStream(error));
  }

  get hasSpace(): boolean {
    return !this.#closed && this.#call.hasSpace;
  }

  /** The heap of the watch that is being created. */
  get watchHeapBytes(): number {
    if (this.#watches.size > 1) return SESSION_BYTES;
    const { context, moreHeapBytes = 0 } = this.#call;
    const token = context.metadata('token') ?? context.metadata('authorization') ?? '';
    return SESSION_BYTES + STREAM_BYTES + moreHeapBytes + token.length;
  }

  message({ create_request, cancel_request, progress_request }: WatchRequest): void {
    if (create_request !== undefined) this.#create(create_request);
    else if (cancel_request !== undefined) this.#cancel(cancel_request.watch_id);
    else if (progress_request !== undefined) this.#enqueue(() => this.#reportProgress());
  }

  /** Keep the watches running: a JSON gateway client half-closes as soon as it has sent its body. */
  onHalfClose(): void {}

  onClose(): void {
    this.#closed = true;
    this.#leaderCheck.end();
    for (const watch of this.#watches.values()) watch.cancel();
    this.#watches.clear();
  }

  onDrain(): void {
    for (const watch of this.#watches.values()) {
      if (!this.hasSpace) return;
      watch.resume();
    }
  }

  header(revision?: number): ResponseHeader {
    return this.#headers.header(revision);
  }

  async watch(request: WatchOptions, sink: WatchSink): Promise<WatchHandle> {
    const options = resolveCallOptions(this.#service, this.#call.context);
    return this.#service.watch(request, sink, options instanceof Promise ? await options : options);
  }

  compactRevision(): number {
    return this.#service.status().compactRevision;
  }

  send(response: Partial<WatchResponse>): void {
    if (!this.#closed) this.#call.send(WatchResponse.create(response));
  }

  /** Called when a watch ends without a cancel request from the client. */
  onEnded(id: number): void {
    this.#watches.delete(id);
    this.retryProgress();
  }

  onCreated(id: number): void {
    if (id === this.#assignedId) this.#nextId++;
  }

  endStream(error: unknown): void {
    this.#call.end(error);
  }

  /** Tries the pending progress request again, after the delivery that is under way. */
  retryProgress(): void {
    if (this.#progress !== 'waiting') return;
    this.#progress = 'queued';
    this.#queueTail = this.#queueTail
      .then(() => (this.#progress === 'queued' ? this.#reportProgress() : undefined))
      .catch((error) => this.endStream(error));
  }

  /**
   * Reports progress if the node is current and every watch is at exactly its revision. A client resumes all
   * watches of the stream after the reported revision, so one that is ahead would receive old events.
   */
  #reportProgress(): void {
    const { revision, leader, isBehind } = this.#service.summary();
    const isDue =
      leader !== 0 && !isBehind && this.#watches.values().every((watch) => watch.syncTo(revision));
    this.#progress = isDue ? 'none' : 'waiting';
    if (isDue) this.send({ header: this.header(revision), watch_id: NO_WATCH });
  }

  /**
   * Queues `run` after all earlier requests.
   * @throws GrpcError if too many requests are pending
   */
  #enqueue(run: () => Promise<void> | void): void {
    if (this.#pending >= MAX_PENDING) throw etcdError('RequestTooManyRequests');
    this.#pending++;
    this.#queueTail = this.#queueTail
      .then(() => {
        this.#pending--;
        return this.#closed ? undefined : run();
      })
      .catch((error) => this.endStream(error));
  }

  #create(request: WatchCreateRequest): void {
    this.#enqueue(() => {
      if (this.#watches.size >= MAX_WATCHES) return this.rejectCreate(TOO_MANY_REQUESTS);
      if (watchedRange(request).isEmpty) return this.rejectCreate(EMPTY_RANGE);
      const id = this.#idFor(request.watch_id);
      if (id === undefined) return this.rejectCreate(DUPLICATE_ID);
      const watch = new WatchSession(this, id, request);
      this.#watches.set(id, watch);
      return watch.open(request);
    });
  }

  rejectCreate(reason: string): void {
    this.send({
      header: this.header(),
      watch_id: NO_WATCH,
      created: true,
      canceled: true,
      cancel_reason: reason,
    });
  }

  /**
   * Returns the id for a new watch, assigning one if the client sent 0. Returns undefined if the requested id
   * is in use.
   */
  #idFor(requestedId: number): number | undefined {
    // A client-chosen id does not advance the counter, so the server may assign it after that watch ends.
    this.#assignedId = -1;
    if (requestedId !== 0) return this.#watches.has(requestedId) ? undefined : requestedId;
    while (this.#watches.has(this.#nextId)) this.#nextId++;
    this.#assignedId = this.#nextId;
    return this.#nextId;
  }

  #cancel(id: number): void {
    // Queue the cancel, so that it follows a pending `created` response.
    this.#enqueue(() => {
      const watch = this.#watches.get(id);
      if (watch === undefined) return;
      this.#watches.delete(id);
      watch.cancel();
      this.send({ header: this.header(), watch_id: id, canceled: true });
      this.retryProgress();
    });
  }
}

/** etcd's maximum response size for clients that accept fragments. */
const FRAGMENT_BYTES = 2 * 1024 * 1024;
/** Errors that cancel only the affected watch. Other errors end the stream. */
const WATCH_LEVEL_ERRORS: readonly string[] = [
  'PERMISSION_DENIED',
  'USER_EMPTY',
  'UNAUTHENTICATED',
  'KEY_TOO_LARGE',
  'REQUEST_TOO_LARGE',
];
const SMALLEST_KEY = Uint8Array.of(0);

/** Converts the requested key range to stored keys. */
function watchedRange({ key, range_end: rangeEnd }: WatchCreateRequest) {
  const start = storedKey(key.length === 0 ? SMALLEST_KEY : key);
  const end = storedEndOf(rangeEnd);
  const isEmpty = end !== undefined && end !== USER_SPACE_END && compareKeys(start, end) >= 0;
  return { start, end, isEmpty };
}

/**
 * One watch of an etcd client, from `created` to `canceled`.
 *
 * Invariants:
 * - `created` precedes all events.
 * - A batch that arrives before `created` or under backpressure is queued, and the service pauses delivery.
 * - A compacted watch ends with `canceled` and the compact revision. Errors in `WATCH_LEVEL_ERRORS` also
 *   cancel only this watch.
 * - Any other error ends the stream, so that the client resumes on another node.
 */
class WatchSession implements WatchSink, EventFilter {
  readonly noPut: boolean;
  readonly noDelete: boolean;
  readonly prevKv: boolean;
  /** All events up to this revision have been sent. */
  #syncedRevision = 0;
  /** True while progress is requested for the stream, which reports it once for all watches. */
  #isSyncing = false;
  readonly #stream: WatchStream;
  readonly #id: number;
  readonly #notifiesProgress: boolean;
  readonly #mayFragment: boolean;
  #handle: WatchHandle | undefined;
  #queued: WatchBatch[] = [];
  #paused = false;
  #closed = false;
  #created = false;
  #pendingError: Error | undefined;

  /** Keeps no part of the request, whose keys are views of all that the socket read with them. */
  constructor(stream: WatchStream, id: number, request: WatchCreateRequest) {
    this.#stream = stream;
    this.#id = id;
    this.#notifiesProgress = request.progress_notify;
    this.#mayFragment = request.fragment;
    this.prevKv = request.prev_kv;
    // Unknown filter types are ignored, as in etcd.
    this.noPut = request.filters.includes(FilterType.values.NOPUT);
    this.noDelete = request.filters.includes(FilterType.values.NODELETE);
  }

  get heapBytes(): number {
    return this.#stream.watchHeapBytes;
  }

  pauseIfFull(): boolean {
    this.#paused ||= this.#handle !== undefined && !this.#stream.hasSpace;
    return this.#paused;
  }

  /** Starts the watch. Resolves once the create response or the rejection is sent. */
  async open(request: WatchCreateRequest): Promise<void> {
    const { start_revision: fromRevision, prev_kv: prevKv } = request;
    const { start, end } = watchedRange(request);
    if (fromRevision < 0) return this.#rejectCreate(ETCD_ERRORS.Compacted[1]);
    try {
      const handle = await this.#stream.watch({ start, end, fromRevision, prevKv }, this);
      if (this.#closed) handle.cancel();
      else this.#onOpened(handle, fromRevision);
    } catch (error) {
      if (this.#closed) return;
      if (!(error instanceof KvError)) return this.#stream.endStream(error);
      if (error.code === 'COMPACTED') {
        this.#sendCreated();
        this.#cancelCompacted(error);
      } else if (WATCH_LEVEL_ERRORS.includes(error.code)) this.#rejectCreate(cancelReason(error));
      // etcd's clients do not retry a stream that ends with this error, and would lose its other watches.
      else if (error.details['reason'] === WATCH_MEMORY)
        this.#rejectCreate(`${TOO_MANY_REQUESTS}: ${error.message}`);
      else this.#stream.endStream(error);
    }
  }

  cancel(): void {
    this.#closed = true;
    this.#queued = [];
    this.#handle?.cancel();
  }

  /** Sends the queued batches after backpressure ends, then resumes delivery. */
  resume(): void {
    if (!this.#paused || this.#handle === undefined || this.#closed) return;
    while (this.#queued.length > 0 && this.#stream.hasSpace) this.#send(this.#queued.shift()!);
    if (this.#queued.length > 0 || !this.#stream.hasSpace || this.#closed) return;
    this.#paused = false;
    this.#handle.resume();
  }

  /** Advances an idle watch to the store's revision. Returns false if it lags, or starts later. */
  syncTo(revision: number): boolean {
    if (this.#syncedRevision < revision && !this.#paused) {
      this.#isSyncing = true;
      this.#handle?.progress();
      this.#isSyncing = false;
    }
    return this.#syncedRevision === revision;
  }

  #rejectCreate(reason: string): void {
    this.#closed = true;
    this.#stream.rejectCreate(reason);
    this.#stream.onEnded(this.#id);
  }

  #onOpened(handle: WatchHandle, startRevision: number): void {
    this.#handle = handle;
    this.#syncedRevision = handle.fromRevision - 1;
    // A client that gave no start revision resumes from this header, so it must not count later writes.
    this.#sendCreated(startRevision === 0 ? this.#syncedRevision : undefined);
    this.#paused = this.#queued.length > 0;
    this.resume();
    if (this.#pendingError !== undefined) this.end(this.#pendingError);
  }

  #sendCreated(revision?: number): void {
    this.#created = true;
    this.#stream.onCreated(this.#id);
    this.#stream.send({ header: this.#stream.header(revision), watch_id: this.#id, created: true });
  }

  deliver(batch: WatchBatch): boolean {
    if (this.#closed) return false;
    if (!this.#created || this.#handle === undefined || !this.#stream.hasSpace) {
      this.#queued.push(batch);
      this.#paused = true;
      return false;
    }
    this.#send(batch);
    this.#paused = !this.#stream.hasSpace;
    return !this.#paused;
  }

  #send({ revision, events }: WatchBatch): void {
    this.#syncedRevision = Math.max(this.#syncedRevision, revision);
    if (this.#isSyncing) return;
    const filtered = eventsOf(events, this);
    const header = this.#stream.header(revision);
    const watch_id = this.#id;
    if (filtered.length === 0) {
      if (events.length === 0 && this.#notifiesProgress) this.#stream.send({ header, watch_id });
    } else if (this.#mayFragment) {
      const parts = splitIntoFragments(filtered, FRAGMENT_BYTES);
      parts.forEach((part, i) => {
        this.#stream.send({ header, watch_id, events: part, fragment: i < parts.length - 1 });
      });
    } else {
      this.#stream.send({ header, watch_id, events: filtered });
    }
    this.#stream.retryProgress();
  }

  end(error: Error): void {
    if (this.#closed) return;
    if (!this.#created || this.#handle === undefined) {
      this.#pendingError = error;
      return;
    }
    if (error instanceof KvError && error.code === 'COMPACTED') this.#cancelCompacted(error);
    else if (error instanceof KvError && WATCH_LEVEL_ERRORS.includes(error.code))
      this.#cancelForbidden(error);
    else this.#stream.endStream(error);
  }

  /** Cancels a running watch that would fail again on any node, as when its client has lost permission. */
  #cancelForbidden(error: KvError): void {
    this.#closed = true;
    this.#stream.send({
      header: this.#stream.header(),
      watch_id: this.#id,
      canceled: true,
      cancel_reason: cancelReason(error),
    });
    this.#stream.onEnded(this.#id);
  }

  #cancelCompacted(error: KvError): void {
    this.#closed = true;
    const { compactRevision: told } = error.details;
    const compacted = typeof told === 'number' ? told : this.#stream.compactRevision();
    this.#stream.send({
      header: this.#stream.header(),
      watch_id: this.#id,
      canceled: true,
      // Clients resume at this revision, so report the first complete one. The compact revision itself has
      // lost its delete events.
      compact_revision: compacted + 1,
    });
    this.#stream.onEnded(this.#id);
  }
}

/**
 * Formats an error exactly as gRPC for Go does, because etcd's Go client compares the cancel reason as text.
 */
function cancelReason(error: KvError): string {
  const { code, message } = toGrpcError(error);
  return `rpc error: code = ${goNameOf(code)} desc = ${message}`;
}

const PUT = 0;
const DELETE = 1;
/** Approximate encoded size of an event without its keys and values. */
const EVENT_OVERHEAD = 96;

interface EventFilter {
  readonly noPut: boolean;
  readonly noDelete: boolean;
  /**
   * Include the previous value. Events are shared between watches, so it may be present even if this watch
   * did not request it.
   */
  readonly prevKv: boolean;
}

/** Converts the events that pass the filter. Keys and values are views of the records' memory. */
function eventsOf(events: readonly KvEvent[], { noPut, noDelete, prevKv }: EventFilter): Event[] {
  const converted: Event[] = [];
  for (const { type, record, previous } of events) {
    const isPut = type === 'put';
    if (isPut ? noPut : noDelete) continue;
    converted.push({
      type: isPut ? PUT : DELETE,
      kv: keyValueOf(record),
      prev_kv: prevKv && previous !== undefined ? keyValueOf(previous) : undefined,
    });
  }
  return converted;
}

/** Splits events into fragments of about `maxBytes`, each with at least one event. */
function splitIntoFragments(events: readonly Event[], maxBytes: number): Event[][] {
  const parts: Event[][] = [];
  let part: Event[] = [];
  let bytes = 0;
  for (const event of events) {
    const size = sizeOf(event);
    if (part.length > 0 && bytes + size > maxBytes) {
      parts.push(part);
      part = [];
      bytes = 0;
    }
    part.push(event);
    bytes += size;
  }
  parts.push(part);
  return parts;
}

function sizeOf({ kv, prev_kv: before }: Event): number {
  let size = EVENT_OVERHEAD;
  if (kv !== undefined) size += kv.key.length + kv.value.length;
  if (before !== undefined) size += before.key.length + before.value.length;
  return size;
}
