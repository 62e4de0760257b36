/**
 * One running watch. `openWatch` registers it with the watch hub (kv/watch/watch_hub.ts), which matches
 * applied events to watches. The hub then calls `deliver` for each revision with events, and the consumer
 * calls `resume` or `cancel`.
 *
 * A node may hold a hundred thousand watches. To keep each small, a single object without closures has three
 * roles: it receives the hub's events, serves as the consumer's handle, and records how much heap the watch
 * counts against the limit.
 *
 * Invariants:
 * - A client's watch is checked against the heap limit before it is registered. Its share of that limit is
 *   released exactly once.
 * - An error in a consumer ends only its watch. It never reaches the applier, which delivers events.
 */
import { KvError } from '../../../foundation/errors.ts';
import type { KvEvent } from '../../../kv/model/command.ts';
import type { BatchSource, WatcherSink, WatchHub } from '../../../kv/watch/watch_hub.ts';
import type { Identity } from '../../../service/identity.ts';
import {
  type CallOptions,
  type ResponseMemory,
  type ResponseReservation,
  WATCH_MEMORY,
  type WatchHandle,
  type WatchSink,
} from '../../../service/service.ts';
import { clientHeap, heapShareBytes } from '../../../storage/heap_account.ts';
import type { WatchRequest } from '../../../wire/messages/messages.ts';
import type { Recipient, WatchDeliveries } from './watch_deliveries.ts';

/**
 * The heap that one watch takes in `OpenWatch` and `WatchHub`, including the first entry of its event queue,
 * but not its start and end keys.
 */
const WATCH_BYTES = 800;
/** The heap overhead of the typed array that holds a key. */
const KEY_BYTES = 224;
const LIMIT_BYTES = heapShareBytes('watches');

export type WatchOptions = Pick<CallOptions, 'identity' | 'caller' | 'responseMemory'>;

/** What the watches of a node share. */
export interface WatchHost {
  readonly hub: WatchHub;
  readonly deliveries: WatchDeliveries;
  readonly open: Map<number, OpenWatch>;
  readonly maxQueueBytes: number;
  /**
   * Whether watches may send progress notifications. False while this node is behind or has no leader,
   * because a notification would suggest to the client that it is up to date.
   */
  isCurrent(): boolean;
  report(error: unknown): void;
}

/** @throws KvError OVERLOADED, COMPACTED, INVALID_ARGUMENT */
export function openWatch(
  host: WatchHost,
  request: WatchRequest,
  consumer: WatchSink,
  { identity, caller, responseMemory }: WatchOptions,
): OpenWatch {
  const { start, end } = request;
  const keyBytes = KEY_BYTES + start.length + (end === undefined ? 0 : KEY_BYTES + end.length);
  const heapBytes = WATCH_BYTES + keyBytes + (consumer.heapBytes ?? 0);
  // The heap limit for watches applies only to remote clients. A program that embeds the store manages its
  // own heap.
  const isClient = caller !== undefined || responseMemory !== undefined;
  if (isClient && clientHeap.freeBytes - heapBytes < clientHeap.limitBytes - LIMIT_BYTES)
    throw new KvError(
      'OVERLOADED',
      `too many watches on this node: watches and connections may take ${LIMIT_BYTES} bytes of its heap (heap_clients); close some, use another node, or give this one more memory`,
      { details: { reason: WATCH_MEMORY, limitBytes: LIMIT_BYTES } },
    );
  const watch =
    responseMemory === undefined
      ? new OpenWatch(host, request, consumer, identity)
      : new RemoteWatch(host, request, consumer, identity, responseMemory);
  watch.register(request, heapBytes);
  return watch;
}

export class OpenWatch implements WatcherSink, WatchHandle {
  readonly identity: Identity | undefined;
  readonly start: Uint8Array;
  /** The exclusive end of the range. */
  readonly rangeEnd: Uint8Array | undefined;
  fromRevision = 0;
  /**
   * While this watch catches up on past events, the number of revisions that its next read from storage
   * covers. Undefined means no limit. The limit saves work: the watch needs a key's oldest versions first,
   * but the engine returns the newest first. An unlimited read would scan all versions only to keep the
   * oldest few.
   */
  passRevisions: number | undefined;
  protected readonly host: WatchHost;
  readonly #consumer: WatchSink;
  #id = 0;
  #heapBytes = 0;

  constructor(
    host: WatchHost,
    { start, end }: WatchRequest,
    consumer: WatchSink,
    identity: Identity | undefined,
  ) {
    this.host = host;
    this.#consumer = consumer;
    this.identity = identity;
    // Copy the keys: they may be views of a large network frame, which the watch would keep in memory.
    this.start = new Uint8Array(start);
    this.rangeEnd = end && new Uint8Array(end);
  }

  register({ fromRevision, prevKv, filters }: WatchRequest, heapBytes: number): void {
    const { hub, open, maxQueueBytes } = this.host;
    const { start, rangeEnd: end } = this;
    const { borrowsBytes } = this.#consumer;
    this.#id = hub.register({
      start,
      end,
      fromRevision,
      prevKv,
      filters,
      maxQueueBytes,
      borrowsBytes,
      sink: this,
    });
    this.fromRevision = hub.nextRevision(this.#id) ?? fromRevision;
    open.set(this.#id, this);
    this.#heapBytes = heapBytes;
    clientHeap.add(heapBytes);
  }

  resume(): void {
    this.host.hub.resume(this.#id);
  }

  progress(): boolean {
    return this.host.hub.progress(this.#id);
  }

  cancel(): void {
    this.release();
    this.host.hub.cancel(this.#id);
  }

  fail(error: KvError): void {
    this.host.hub.fail(this.#id, error);
  }

  pauseIfFull(): boolean {
    return this.#consumer.pauseIfFull?.() ?? false;
  }

  deliver(revision: number, events: readonly KvEvent[]): boolean {
    if (events.length === 0 && !this.host.isCurrent()) return true;
    try {
      return this.#consumer.deliver({ revision, events });
    } catch (cause) {
      this.host.report(cause);
      this.fail(new KvError('INTERNAL', 'failed to deliver watch events', { cause }));
      return false;
    }
  }

  end(error: Error): void {
    this.release();
    try {
      this.#consumer.end(error);
    } catch (cause) {
      this.host.report(cause);
    }
  }

  protected release(): void {
    if (this.host.open.delete(this.#id)) clientHeap.add(-this.#heapBytes);
  }
}

/**
 * The watch of a remote client. Its connection encodes its own copy of each batch of events, which costs
 * memory and time, so each delivery first asks `WatchDeliveries` whether it may go now.
 */
class RemoteWatch extends OpenWatch implements Recipient {
  readonly memory: ResponseMemory;
  grant: ResponseReservation | undefined;

  constructor(
    host: WatchHost,
    request: WatchRequest,
    consumer: WatchSink,
    identity: Identity | undefined,
    memory: ResponseMemory,
  ) {
    super(host, request, consumer, identity);
    this.memory = memory;
  }

  admit(bytes: number, source: BatchSource): boolean {
    return this.host.deliveries.admit(this, bytes, source);
  }

  override pauseIfFull(): boolean {
    const isFull = super.pauseIfFull();
    if (isFull) this.host.deliveries.leave(this);
    return isFull;
  }

  protected override release(): void {
    this.host.deliveries.leave(this);
    super.release();
  }
}
