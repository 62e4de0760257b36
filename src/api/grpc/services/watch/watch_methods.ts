/**
 * etcd's Watch service. One gRPC stream multiplexes many watches, each a `WatchSession`.
 *
 * Invariants:
 * - Create responses are sent in request order.
 * - A progress request covers the whole stream, and reported progress is never ahead of the events sent.
 * - If the client stops reading, its watches pause and later catch up from storage.
 */
import type { Ports } from '../../../../foundation/ports.ts';
import type { Service, WatchHandle, WatchSink } from '../../../../service/service.ts';
import type { WatchRequest as WatchOptions } from '../../../../wire/messages/messages.ts';
import { etcdError } from '../../etcd_errors.ts';
import type { ResponseHeader } from '../../messages/kv.ts';
import { type WatchCreateRequest, WatchRequest, WatchResponse } from '../../messages/watch.ts';
import { type ServiceTable, type StreamCall, type StreamHandler, streaming } from '../../method.ts';
import { type EtcdContext, ResponseHeaders, resolveCallOptions } from '../context/etcd_context.ts';
import { LeaderCheck } from '../context/leader_check.ts';
import { WatchSession, type WatchStreamOutput, watchedRange } from './watch_session.ts';

/** Maximum number of watches per stream. */
const MAX_WATCHES = 10_000;
/** Maximum number of pending requests per stream. */
const MAX_PENDING = 2 * MAX_WATCHES;
/** The watch id in responses about the whole stream or about a rejected watch. */
const NO_WATCH = -1;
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

class WatchStream implements StreamHandler<WatchRequest>, WatchStreamOutput {
  readonly #service: Service;
  readonly #call: StreamCall<WatchResponse>;
  readonly #headers: ResponseHeaders;
  readonly #watches = new Map<number, WatchSession>();
  readonly #leaderCheck: LeaderCheck;
  /** Tail of the promise chain that serializes requests, so that responses keep their order. */
  #queueTail: Promise<void> = Promise.resolve();
  /** The next server-assigned watch id. The id of a rejected watch is reused, as in etcd. */
  #nextId = 0;
  /** The server-assigned id of the watch being created, or -1 if the client chose the id. */
  #assignedId = -1;
  #pending = 0;
  #closed = false;
  /** Target revision of the pending progress request, or undefined if there is none. */
  #progressTarget: number | undefined;

  /** @throws GrpcError NoLeader */
  constructor(context: EtcdContext, ports: Ports, call: StreamCall<WatchResponse>) {
    this.#service = context.service;
    this.#call = call;
    this.#headers = new ResponseHeaders(context.service);
    this.#leaderCheck = new LeaderCheck(this.#headers, call.context, ports, (error) => this.endStream(error));
  }

  get hasRoom(): boolean {
    return !this.#closed && this.#call.hasRoom;
  }

  message({ create_request, cancel_request, progress_request }: WatchRequest): void {
    if (create_request !== undefined) this.#create(create_request);
    else if (cancel_request !== undefined) this.#cancel(cancel_request.watch_id);
    else if (progress_request !== undefined) this.#requestProgress();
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
    for (const watch of [...this.#watches.values()]) {
      if (!this.hasRoom) return;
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

  onEnded(id: number): void {
    this.#watches.delete(id);
    this.reportProgress();
  }

  onCreated(id: number): void {
    if (id === this.#assignedId) this.#nextId++;
  }

  endStream(error: unknown): void {
    this.#call.end(error);
  }

  /** Responds to the pending progress request once every watch has reached its revision. */
  reportProgress(): void {
    if (this.#progressTarget === undefined || this.#closed) return;
    // Cap at the store's revision, because a watch may start at a future revision.
    let { revision } = this.#service.summary();
    for (const watch of this.#watches.values()) revision = Math.min(revision, watch.syncedRevision);
    if (revision < this.#progressTarget) return;
    this.#progressTarget = undefined;
    this.send({ header: this.header(revision), watch_id: NO_WATCH });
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
      if (this.#watches.size >= MAX_WATCHES) return this.#rejectCreate(TOO_MANY_REQUESTS);
      if (watchedRange(request).isEmpty) return this.#rejectCreate(EMPTY_RANGE);
      const id = this.#idFor(request.watch_id);
      if (id === undefined) return this.#rejectCreate(DUPLICATE_ID);
      const watch = new WatchSession(this, id, request);
      this.#watches.set(id, watch);
      return watch.open();
    });
  }

  #rejectCreate(reason: string): void {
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
      this.reportProgress();
    });
  }

  #requestProgress(): void {
    this.#enqueue(() => {
      this.#progressTarget = this.#service.summary().revision;
      for (const watch of [...this.#watches.values()]) watch.requestProgress();
      this.reportProgress();
    });
  }
}
