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
import { KvError } from '../../../../foundation/errors.ts';
import { compareKeys } from '../../../../foundation/record.ts';
import { storedKey, USER_SPACE_END } from '../../../../kv/model/keyspace.ts';
import type { WatchHandle, WatchSink } from '../../../../service/service.ts';
import type { WatchBatch, WatchRequest as WatchOptions } from '../../../../wire/messages/messages.ts';
import { ETCD_ERRORS, toGrpcError } from '../../etcd_errors.ts';
import type { ResponseHeader } from '../../messages/kv.ts';
import type { WatchCreateRequest, WatchResponse } from '../../messages/watch.ts';
import { goNameOf } from '../../status.ts';
import { storedEndOf } from '../context/etcd_context.ts';
import { type EventFilter, eventsOf, filterOf, splitIntoFragments } from './watch_events.ts';

const NO_WATCH = -1;
/** etcd's maximum response size for clients that accept fragments. */
const FRAGMENT_BYTES = 2 * 1024 * 1024;
/** Errors that cancel only the affected watch. Other errors end the stream. */
const WATCH_LEVEL_ERRORS: readonly string[] = [
  'PERMISSION_DENIED',
  'USER_EMPTY',
  'UNAUTHENTICATED',
  'KEY_TOO_LARGE',
];
const SMALLEST_KEY = Uint8Array.of(0);

/** The stream that a watch is part of. */
export interface WatchStreamOutput {
  readonly hasRoom: boolean;
  watch(request: WatchOptions, sink: WatchSink): Promise<WatchHandle>;
  /** Returns the revision up to which history is compacted. */
  compactRevision(): number;
  header(revision?: number): ResponseHeader;
  send(response: Partial<WatchResponse>): void;
  /** Called when the `created` response is sent. */
  onCreated(id: number): void;
  /** Called when the watch ends without a cancel request from the client. */
  onEnded(id: number): void;
  endStream(error: unknown): void;
  /** Called when a watch's synced revision advances. */
  reportProgress(): void;
}

/** Converts the requested key range to stored keys. */
export function watchedRange({ key, range_end: rangeEnd }: WatchCreateRequest) {
  const start = storedKey(key.length === 0 ? SMALLEST_KEY : key);
  const end = storedEndOf(rangeEnd);
  const isEmpty = end !== undefined && end !== USER_SPACE_END && compareKeys(start, end) >= 0;
  return { start, end, isEmpty };
}

export class WatchSession {
  /** All events up to this revision have been sent. */
  syncedRevision = 0;
  readonly #stream: WatchStreamOutput;
  readonly #id: number;
  readonly #request: WatchCreateRequest;
  readonly #filter: EventFilter;
  #handle: WatchHandle | undefined;
  #queued: WatchBatch[] = [];
  #paused = false;
  #closed = false;
  #created = false;
  #pendingError: Error | undefined;

  constructor(stream: WatchStreamOutput, id: number, request: WatchCreateRequest) {
    this.#stream = stream;
    this.#id = id;
    this.#request = request;
    this.#filter = filterOf(request.filters, request.prev_kv);
  }

  /** Starts the watch. Resolves once the create response or the rejection is sent. */
  async open(): Promise<void> {
    const { start_revision: fromRevision, prev_kv: prevKv } = this.#request;
    const { start, end } = watchedRange(this.#request);
    if (fromRevision < 0) return this.#rejectCreate(ETCD_ERRORS.Compacted[1]);
    const sink = {
      deliver: (batch: WatchBatch) => this.#deliver(batch),
      end: (error: Error) => this.#onError(error),
    };
    try {
      const handle = await this.#stream.watch({ start, end, fromRevision, prevKv }, sink);
      if (this.#closed) handle.cancel();
      else this.#onOpened(handle);
    } catch (error) {
      if (this.#closed) return;
      if (!(error instanceof KvError)) return this.#stream.endStream(error);
      if (error.code === 'COMPACTED') {
        this.#sendCreated();
        this.#cancelCompacted(error);
      } else if (WATCH_LEVEL_ERRORS.includes(error.code)) this.#rejectCreate(cancelReason(error));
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
    while (this.#queued.length > 0 && this.#stream.hasRoom) this.#send(this.#queued.shift()!);
    if (this.#queued.length > 0 || !this.#stream.hasRoom || this.#closed) return;
    this.#paused = false;
    this.#handle.resume();
  }

  /** Requests a progress notification, unless the watch is paused. */
  requestProgress(): void {
    if (!this.#paused && !this.#closed) this.#handle?.progress();
  }

  #rejectCreate(reason: string): void {
    this.#closed = true;
    this.#stream.send({
      header: this.#stream.header(),
      watch_id: NO_WATCH,
      created: true,
      canceled: true,
      cancel_reason: reason,
    });
    this.#stream.onEnded(this.#id);
  }

  #onOpened(handle: WatchHandle): void {
    this.#handle = handle;
    this.syncedRevision = handle.fromRevision - 1;
    this.#sendCreated();
    this.#paused = this.#queued.length > 0;
    this.resume();
    if (this.#pendingError !== undefined) this.#onError(this.#pendingError);
  }

  #sendCreated(): void {
    this.#created = true;
    this.#stream.onCreated(this.#id);
    this.#stream.send({ header: this.#stream.header(), watch_id: this.#id, created: true });
  }

  #deliver(batch: WatchBatch): boolean {
    if (this.#closed) return false;
    if (!this.#created || this.#handle === undefined || !this.#stream.hasRoom) {
      this.#queued.push(batch);
      this.#paused = true;
      return false;
    }
    this.#send(batch);
    this.#paused = !this.#stream.hasRoom;
    return !this.#paused;
  }

  #send({ revision, events }: WatchBatch): void {
    this.syncedRevision = Math.max(this.syncedRevision, revision);
    const filtered = eventsOf(events, this.#filter);
    const header = this.#stream.header(revision);
    const watch_id = this.#id;
    if (filtered.length === 0) {
      if (events.length === 0 && this.#request.progress_notify) this.#stream.send({ header, watch_id });
    } else if (this.#request.fragment) {
      const parts = splitIntoFragments(filtered, FRAGMENT_BYTES);
      parts.forEach((part, i) => {
        this.#stream.send({ header, watch_id, events: part, fragment: i < parts.length - 1 });
      });
    } else {
      this.#stream.send({ header, watch_id, events: filtered });
    }
    this.#stream.reportProgress();
  }

  #onError(error: Error): void {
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

  /** Cancels a running watch whose client has lost permission. */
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
