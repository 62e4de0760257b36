/**
 * The reader's side of a mailbox. Supports blocking and promise-based requests.
 *
 * Invariants:
 * - Requests execute in submission order.
 * - Each request settles exactly once: by its reply, a timeout or the store closing.
 * - The queue used while the ring is full is bounded. Further requests fail with OVERLOADED.
 *
 * A write that timed out or was interrupted by the store closing may have been applied.
 */

import { type MessagePort, receiveMessageOnPort } from 'node:worker_threads';
import { KvError } from '../../foundation/errors.ts';
import { PendingMap } from '../../foundation/maps/pending_map.ts';
import type { Clock } from '../../foundation/ports.ts';
import type { MemoryMessage } from '../../storage/threads/memtable_publisher.ts';
import { ByteReader, ByteWriter } from '../../wire/bytes/varint.ts';
import { readGetResponse, readPage, writeGet, writeScan } from '../../wire/client/client_codec.ts';
import { decodeError } from '../../wire/error_codec.ts';
import type { GetResponse, ScanPageRequest, ScanPageResponse } from '../../wire/messages/messages.ts';
import {
  Doorbell,
  isPortMessage,
  Mailbox,
  type PortMessage,
  REPLY,
  REQUEST,
  type ReaderHandle,
  requestWord,
} from './mailbox.ts';

const MAX_OVERFLOW_BYTES = 32 * 1024 * 1024;
const NO_BYTES = new Uint8Array(0);
const RESOLVED = Promise.resolve();
const WAKE: PortMessage = { type: 'wake' };

interface Pending {
  readonly isWrite: boolean;
  readonly settle: (reader: ByteReader) => void;
  readonly fail: (error: KvError) => void;
}

interface Frame {
  readonly kind: number;
  readonly id: number;
  readonly payload: Uint8Array;
}

export class MailboxClient {
  /** Receives memory messages, which share the port with replies. */
  onMemory: (message: MemoryMessage) => void = () => {};
  readonly #mailbox: Mailbox;
  readonly #doorbell: Doorbell;
  readonly #port: MessagePort;
  readonly #clock: Clock;
  readonly #isClosed: () => boolean;
  readonly #writer = new ByteWriter();
  readonly #pending = new PendingMap<number, Pending>();
  /** Requests queued while the ring is full. */
  readonly #overflowQueue: Frame[] = [];
  #overflowBytes = 0;
  #lastId = 0;
  #asyncCallCount = 0;

  /** @param isClosed Returns whether the store's thread has stopped serving requests. */
  constructor(handle: ReaderHandle, clock: Clock, isClosed: () => boolean) {
    this.#mailbox = new Mailbox(handle.mailbox);
    this.#doorbell = new Doorbell(handle.doorbell);
    this.#port = handle.port;
    this.#clock = clock;
    this.#isClosed = isClosed;
  }

  /** Synchronously receives the next memory message from the port, if any. */
  readonly nextMemory = (): MemoryMessage | undefined => {
    for (;;) {
      const received = receiveMessageOnPort(this.#port);
      if (received === undefined) return undefined;
      const { message } = received;
      if (isPortMessage(message)) {
        if (message.type === 'memory' || message.type === 'forget') return message;
        // The port's listener will never see this message, so drain the replies in a microtask instead.
        if (message.type === 'wake') void RESOLVED.then(() => this.#drain());
        else this.#handleReply(message);
      }
    }
  };

  /** Handles a port message delivered by the event loop. */
  handleMessage(message: unknown): void {
    if (!isPortMessage(message)) return;
    if (message.type === 'memory' || message.type === 'forget') this.onMemory(message);
    else this.#handleReply(message);
    this.#drain();
  }

  call<T>(
    kind: number,
    payload: Uint8Array,
    decode: (reader: ByteReader) => T,
    timeoutMs: number | undefined,
  ): Promise<T> {
    return new Promise((resolve, reject) => {
      if (this.#asyncCallCount++ === 0) this.#port.ref();
      this.#send(requestWord(kind, timeoutMs), payload, {
        isWrite: kind === REQUEST.WRITE,
        settle: (reader) => {
          resolve(decode(reader));
          this.#callEnded();
        },
        fail: (error) => {
          this.#callEnded();
          reject(error);
        },
      });
    });
  }

  /**
   * Sends a request and blocks until its reply arrives.
   * @throws KvError TIMEOUT, CLOSED, or the request's own error.
   */
  callSync<T>(kind: number, payload: Uint8Array, decode: (reader: ByteReader) => T, timeoutMs: number): T {
    const deadlineMs = this.#clock.monotonicMs() + timeoutMs;
    let outcome: { value: T } | { error: KvError } | undefined;
    const id = this.#send(requestWord(kind, timeoutMs), payload, {
      isWrite: kind === REQUEST.WRITE,
      settle: (reader) => {
        outcome = { value: decode(reader) };
      },
      fail: (error) => {
        outcome = { error };
      },
    });
    for (;;) {
      const seen = this.#mailbox.signal;
      this.#drain();
      if (outcome === undefined) this.#receive();
      if (outcome !== undefined) break;
      const leftMs = deadlineMs - this.#clock.monotonicMs();
      if (leftMs <= 0 || !this.#mailbox.wait(seen, leftMs)) this.#failWithTimeout(id, timeoutMs);
    }
    if ('error' in outcome) throw outcome.error;
    return outcome.value;
  }

  get(key: Uint8Array, revision: number, timeoutMs: number): GetResponse {
    writeGet(this.#writer.reset(), { key, level: 'eventual', minRevision: 0, revision });
    return this.callSync(REQUEST.GET, this.#writer.view(), readGetResponse, timeoutMs);
  }

  scan(request: ScanPageRequest, timeoutMs: number): ScanPageResponse {
    writeScan(this.#writer.reset(), request);
    return this.callSync(REQUEST.SCAN, this.#writer.view(), readPage, timeoutMs);
  }

  /** Fails all pending requests with CLOSED. */
  close(): void {
    for (const [id, { isWrite, fail }] of this.#pending) {
      this.#pending.delete(id);
      fail(new KvError('CLOSED', 'the store was closed', { maybeApplied: isWrite }));
    }
    this.#overflowQueue.length = 0;
    this.#overflowBytes = 0;
  }

  /** The port keeps the thread alive only while asynchronous calls are pending. */
  #callEnded(): void {
    if (--this.#asyncCallCount === 0) this.#port.unref();
  }

  #send(kind: number, payload: Uint8Array, pending: Pending): number {
    this.#lastId = (this.#lastId + 1) & 0x7fffffff;
    const id = this.#lastId;
    if (this.#isClosed()) {
      pending.fail(new KvError('CLOSED', 'the store was closed'));
      return id;
    }
    if (this.#overflowBytes + payload.length > MAX_OVERFLOW_BYTES) {
      const details = { limit: MAX_OVERFLOW_BYTES };
      pending.fail(
        new KvError('OVERLOADED', 'too many pending requests from this reader thread', { details }),
      );
      return id;
    }
    this.#pending.set(id, pending);
    // Set the wake-up flag before pushing, so that the store's thread sees it when it replies.
    this.#mailbox.requestWakeup();
    if (this.#overflowQueue.length > 0 || !this.#push(kind, id, payload)) {
      // Copy the payload, because the caller may reuse its buffer.
      this.#overflowQueue.push({ kind, id, payload: new Uint8Array(payload) });
      this.#overflowBytes += payload.length;
    }
    return id;
  }

  #push(kind: number, id: number, payload: Uint8Array): boolean {
    const { requests } = this.#mailbox;
    if (payload.length <= requests.maxPayloadBytes) {
      if (!requests.push(kind, id, payload)) return false;
    } else {
      // Post the message before its placeholder frame, so that it is available when the store's thread reads
      // the frame.
      if (!requests.hasCapacity(0)) return false;
      const large: PortMessage = { type: 'large', kind, payload };
      this.#port.postMessage(large);
      requests.push(REQUEST.LARGE, id, NO_BYTES);
    }
    if (this.#doorbell.ring()) this.#port.postMessage(WAKE);
    return true;
  }

  #drain(): void {
    const { replies } = this.#mailbox;
    for (;;) {
      while (replies.next()) {
        const { kind, id } = replies;
        // Copy the payload out of the ring, because the decoded result may keep views into it.
        const payload = new Uint8Array(replies.payload);
        replies.release();
        this.#settle(kind, id, payload);
      }
      this.#flushOverflow();
      if (this.#pending.size === 0) return;
      // Set the wake-up flag, then recheck. A reply that arrived just before would trigger no message.
      this.#mailbox.requestWakeup();
      if (replies.empty) return;
    }
  }

  #flushOverflow(): void {
    let pushed = 0;
    for (const { kind, id, payload } of this.#overflowQueue) {
      if (!this.#push(kind, id, payload)) break;
      this.#overflowBytes -= payload.length;
      pushed++;
    }
    if (pushed > 0) this.#overflowQueue.splice(0, pushed);
  }

  /** Synchronously processes all messages queued on the port. */
  #receive(): void {
    for (let memory = this.nextMemory(); memory !== undefined; memory = this.nextMemory())
      this.onMemory(memory);
    if (this.#isClosed()) this.close();
  }

  #handleReply(message: PortMessage): void {
    if (message.type === 'reply') this.#settle(message.kind, message.id, message.payload);
  }

  #settle(kind: number, id: number, payload: Uint8Array): void {
    const pending = this.#pending.get(id);
    // Ignore a late reply. The caller has already received an error.
    if (pending === undefined) return;
    this.#pending.delete(id);
    try {
      const reader = new ByteReader(payload);
      if (kind === REPLY.FAILED) pending.fail(decodeError(reader));
      else pending.settle(reader);
    } catch (error) {
      pending.fail(
        error instanceof KvError ? error : new KvError('INTERNAL', String(error), { cause: error }),
      );
    }
  }

  #failWithTimeout(id: number, timeoutMs: number): void {
    const pending = this.#pending.get(id);
    this.#pending.delete(id);
    pending?.fail(
      new KvError('TIMEOUT', `the store's thread did not respond within ${timeoutMs} ms`, {
        maybeApplied: pending.isWrite,
      }),
    );
  }
}
