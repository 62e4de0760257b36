/**
 * The store's side of all reader threads. Assigns reader slots, serves their requests and detects when a
 * reader exits.
 *
 * While requests keep arriving, the hub polls once per event loop turn and needs no wake-up messages. After a
 * few idle turns, it arms the doorbell.
 *
 * Invariant: one thread holds a slot at a time. The slot is freed when the reader's end of the port closes,
 * either through `Reader.close` or because Node closes a thread's ports on any kind of exit.
 */
import { MessageChannel, type MessagePort, threadId } from 'node:worker_threads';
import { KvError } from '../../foundation/errors.ts';
import type { Timers } from '../../foundation/ports.ts';
import type { MemtablePublisher, ReaderAttachment } from '../../storage/threads/memtable_publisher.ts';
import { Doorbell, Mailbox, type ReaderHandle, type ReaderLimits } from './mailbox.ts';
import { MailboxServer, type ReaderService } from './mailbox_server.ts';

/** Number of idle event loop turns after which the hub stops polling. */
const IDLE_TURNS = 3;

interface Slot {
  readonly server: MailboxServer;
  readonly port: MessagePort;
}

interface ReaderHubOptions {
  readonly publisher: MemtablePublisher;
  readonly service: ReaderService;
  readonly timers: Timers;
  readonly limits: ReaderLimits;
}

export class ReaderHub {
  readonly #options: ReaderHubOptions;
  readonly #doorbellBuffer = Doorbell.allocate();
  readonly #doorbell = new Doorbell(this.#doorbellBuffer);
  readonly #slots = new Map<number, Slot>();
  #polling = false;
  #idleTurns = 0;
  #closed = false;

  constructor(options: ReaderHubOptions) {
    this.#options = options;
  }

  get closed(): boolean {
    return this.#closed;
  }
  get limits(): ReaderLimits {
    return this.#options.limits;
  }
  get visibleRevision(): number {
    return this.#options.publisher.visibleRevision;
  }

  /**
   * Claims a reader slot and returns the handle to send to its thread.
   * @throws KvError CLOSED, or LOCKED if the slot is in use.
   */
  open(reader: number): ReaderHandle {
    if (this.#closed) throw new KvError('CLOSED', 'the store was closed');
    if (this.#slots.has(reader))
      throw new KvError('LOCKED', `reader ${reader} is already in use by another thread`);
    const { publisher, service, limits } = this.#options;
    const { port1: port, port2 } = new MessageChannel();
    let attachment: ReaderAttachment;
    try {
      attachment = publisher.attach(reader, (message) => port.postMessage(message));
    } catch (error) {
      port.close();
      throw error;
    }
    const mailbox = Mailbox.allocate();
    const server = new MailboxServer(new Mailbox(mailbox), port, service, () => this.#schedulePoll());
    const slot: Slot = { server, port };
    this.#slots.set(reader, slot);
    port.on('message', (message: unknown) => {
      server.handleMessage(message);
      if (!this.#polling) this.#serveRequests();
    });
    port.on('close', () => this.#freeSlot(reader, slot));
    port.unref();
    return {
      port: port2,
      shared: attachment,
      mailbox,
      doorbell: this.#doorbellBuffer,
      limits,
      storeThread: threadId,
    };
  }

  /**
   * Frees the slot of an exited thread. Node never closes a port that was still in transit when its target
   * thread exited.
   * REQUIRES: no thread uses the handle any more.
   */
  release(reader: number): void {
    const slot = this.#slots.get(reader);
    if (slot === undefined) return;
    this.#freeSlot(reader, slot);
    slot.port.close();
  }

  /** Fails all pending and future reader calls with CLOSED. */
  close(): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#options.publisher.close();
    for (const { server, port } of this.#slots.values()) {
      server.end();
      port.close();
    }
  }

  #freeSlot(reader: number, slot: Slot): void {
    slot.server.end();
    // Do not detach after the store has closed: a thread may still be mid-read, so its memory must not be
    // reused.
    if (this.#closed || this.#slots.get(reader) !== slot) return;
    this.#slots.delete(reader);
    this.#options.publisher.detach(reader);
    // The reader may have rung the doorbell and died before posting the wake-up message.
    if (!this.#polling) this.#serveRequests();
  }

  #schedulePoll(): void {
    if (this.#polling || this.#closed) return;
    this.#polling = true;
    this.#idleTurns = 0;
    this.#doorbell.mute();
    this.#options.timers.afterIo(() => {
      this.#polling = false;
      this.#serveRequests();
    });
  }

  /** Serves requests and flushes replies, then either schedules another poll or arms the doorbell. */
  #serveRequests(): void {
    if (this.#closed) return;
    let requests = this.#drain();
    if (requests === 0 && this.#idleTurns >= IDLE_TURNS) {
      this.#doorbell.arm();
      // Drain again: a request pushed just before arming sent no wake-up.
      requests = this.#drain();
      if (requests === 0) return;
    }
    const idleTurns = requests > 0 ? 0 : this.#idleTurns + 1;
    this.#schedulePoll();
    this.#idleTurns = idleTurns;
  }

  #drain(): number {
    let requests = 0;
    for (const { server } of this.#slots.values()) {
      requests += server.drain();
      server.flush();
    }
    return requests;
  }
}
