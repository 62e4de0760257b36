/**
 * One watch of an etcd client, from `created` to `canceled`.
 *
 * Invariants:
 * - `created` precedes all events.
 * - A batch that arrives before `created` or under backpressure is queued, and the service pauses delivery.
 * - A compacted watch ends with `canceled` and the compact revision. Errors in `REFUSALS` also cancel only
 *   this watch.
 * - Any other error ends the stream, so that the client resumes on another node.
 */
import { KvError } from '../../../../errors.ts';
import { storedKey, USER_SPACE_END } from '../../../../kv/model/keyspace.ts';
import { compareKeys } from '../../../../record.ts';
import type { WatchHandle, WatchSink } from '../../../../service/service.ts';
import type { WatchBatch, WatchRequest as WatchOptions } from '../../../../wire/messages/messages.ts';
import { ETCD_ERRORS, grpcErrorOf } from '../../etcd_errors.ts';
import type { ResponseHeader } from '../../messages/kv.ts';
import type { WatchCreateRequest, WatchResponse } from '../../messages/watch.ts';
import { goNameOf } from '../../status.ts';
import { storedEndOf } from '../context/etcd_context.ts';
import { type EventFilter, eventsOf, filterOf, partsOf } from './watch_events.ts';

const NO_WATCH = -1;
/** etcd's maximum response size for clients that accept fragments. */
const FRAGMENT_BYTES = 2 * 1024 * 1024;
/** Errors that cancel only the affected watch. Other errors end the stream. */
const REFUSALS: readonly string[] = ['PERMISSION_DENIED', 'USER_EMPTY', 'UNAUTHENTICATED', 'KEY_TOO_LARGE'];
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
  created(id: number): void;
  /** Called when the watch ends without a cancel request from the client. */
  ended(id: number): void;
  endStream(error: unknown): void;
  /** Called when a watch's synced revision advances. */
  tellProgress(): void;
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
  #held = false;
  #over = false;
  #created = false;
  #endedBy: Error | undefined;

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
    if (fromRevision < 0) return this.#refused(ETCD_ERRORS.Compacted[1]);
    const sink = {
      deliver: (batch: WatchBatch) => this.#deliver(batch),
      end: (error: Error) => this.#ended(error),
    };
    try {
      const handle = await this.#stream.watch({ start, end, fromRevision, prevKv }, sink);
      if (this.#over) handle.cancel();
      else this.#opened(handle);
    } catch (error) {
      if (this.#over) return;
      if (!(error instanceof KvError)) return this.#stream.endStream(error);
      if (error.code === 'COMPACTED') {
        this.#sendCreated();
        this.#compacted(error);
      } else if (REFUSALS.includes(error.code)) this.#refused(reasonOf(error));
      else this.#stream.endStream(error);
    }
  }

  cancel(): void {
    this.#over = true;
    this.#queued = [];
    this.#handle?.cancel();
  }

  /** Sends the queued batches after backpressure ends, then resumes delivery. */
  resume(): void {
    if (!this.#held || this.#handle === undefined || this.#over) return;
    while (this.#queued.length > 0 && this.#stream.hasRoom) this.#send(this.#queued.shift()!);
    if (this.#queued.length > 0 || !this.#stream.hasRoom || this.#over) return;
    this.#held = false;
    this.#handle.resume();
  }

  /** Requests a progress notification, unless the watch is paused. */
  catchUp(): void {
    if (!this.#held && !this.#over) this.#handle?.progress();
  }

  #refused(reason: string): void {
    this.#over = true;
    this.#stream.send({
      header: this.#stream.header(),
      watch_id: NO_WATCH,
      created: true,
      canceled: true,
      cancel_reason: reason,
    });
    this.#stream.ended(this.#id);
  }

  #opened(handle: WatchHandle): void {
    this.#handle = handle;
    this.syncedRevision = handle.fromRevision - 1;
    this.#sendCreated();
    this.#held = this.#queued.length > 0;
    this.resume();
    if (this.#endedBy !== undefined) this.#ended(this.#endedBy);
  }

  #sendCreated(): void {
    this.#created = true;
    this.#stream.created(this.#id);
    this.#stream.send({ header: this.#stream.header(), watch_id: this.#id, created: true });
  }

  #deliver(batch: WatchBatch): boolean {
    if (this.#over) return false;
    if (!this.#created || this.#handle === undefined || !this.#stream.hasRoom) {
      this.#queued.push(batch);
      this.#held = true;
      return false;
    }
    this.#send(batch);
    this.#held = !this.#stream.hasRoom;
    return !this.#held;
  }

  #send({ revision, events }: WatchBatch): void {
    this.syncedRevision = Math.max(this.syncedRevision, revision);
    const shown = eventsOf(events, this.#filter);
    const header = this.#stream.header(revision);
    const watch_id = this.#id;
    if (shown.length === 0) {
      if (events.length === 0 && this.#request.progress_notify) this.#stream.send({ header, watch_id });
    } else if (this.#request.fragment) {
      const parts = partsOf(shown, FRAGMENT_BYTES);
      parts.forEach((part, i) => {
        this.#stream.send({ header, watch_id, events: part, fragment: i < parts.length - 1 });
      });
    } else {
      this.#stream.send({ header, watch_id, events: shown });
    }
    this.#stream.tellProgress();
  }

  #ended(error: Error): void {
    if (this.#over) return;
    if (!this.#created || this.#handle === undefined) {
      this.#endedBy = error;
      return;
    }
    if (error instanceof KvError && error.code === 'COMPACTED') this.#compacted(error);
    else if (error instanceof KvError && REFUSALS.includes(error.code)) this.#forbidden(error);
    else this.#stream.endStream(error);
  }

  /** Cancels a running watch whose client has lost permission. */
  #forbidden(error: KvError): void {
    this.#over = true;
    this.#stream.send({
      header: this.#stream.header(),
      watch_id: this.#id,
      canceled: true,
      cancel_reason: reasonOf(error),
    });
    this.#stream.ended(this.#id);
  }

  #compacted(error: KvError): void {
    this.#over = true;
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
    this.#stream.ended(this.#id);
  }
}

/**
 * Formats an error exactly as gRPC for Go does, because etcd's Go client compares the cancel reason as text.
 */
function reasonOf(error: KvError): string {
  const { code, message } = grpcErrorOf(error);
  return `rpc error: code = ${goNameOf(code)} desc = ${message}`;
}
