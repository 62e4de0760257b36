/**
 * A reader thread's view of the engine: the latest published memtables at the latest visible revision.
 *
 * Invariants:
 * - Lookup results are valid only between `enter` and `leave`.
 * - No call waits for the engine's thread.
 */
import { KvError } from '../../foundation/errors.ts';
import { MemtableMemory } from '../memtable/memtable_memory.ts';
import { MemtableReads } from '../memtable/memtable_reads.ts';
import { ControlReader, epochWordsOf } from './control_block.ts';
import type { MemoryMessage, ReaderAttachment } from './memtable_publisher.ts';
import { ReaderPin } from './retired_memory.ts';

export class ReaderView {
  readonly #control: ControlReader;
  readonly #epoch: ReaderPin;
  readonly #slot: number;
  readonly #nextMessage: () => MemoryMessage | undefined;
  readonly #memtables = new Map<number, MemtableReads>();
  readonly #ids: number[] = [];
  #version = -1;
  #list: MemtableReads[] = [];

  /** `nextMessage` synchronously dequeues the next message sent to this reader. */
  constructor(attachment: ReaderAttachment, nextMessage: () => MemoryMessage | undefined) {
    this.#control = new ControlReader(attachment.control);
    this.#epoch = new ReaderPin(epochWordsOf(attachment.control, attachment.readers), attachment.reader);
    // Slot 0 of every memtable belongs to the writer.
    this.#slot = attachment.reader + 1;
    this.#nextMessage = nextMessage;
    for (const { id, memory } of attachment.memories) this.applyMessage({ type: 'memory', id, memory });
  }

  get closed(): boolean {
    return this.#control.closed;
  }
  get freshUntilMs(): number {
    return this.#control.freshUntilMs;
  }
  /** Never decreases. */
  get visibleRevision(): number {
    return this.#control.visibleRevision;
  }
  get compactRevision(): number {
    return this.#control.compactRevision;
  }

  enter(): void {
    this.#epoch.enter();
  }
  leave(): void {
    this.#epoch.leave();
  }

  /**
   * Returns the memtables, newest first.
   * REQUIRES: the caller has called `enter` and has already loaded its read revision.
   */
  memtables(): readonly MemtableReads[] {
    if (this.#control.listVersion !== this.#version) this.#refresh();
    return this.#list;
  }

  /** Applies a memory message. Call this for messages that do not arrive through `nextMessage`. */
  applyMessage(message: MemoryMessage): void {
    if (message.type === 'forget') {
      this.#memtables.delete(message.id);
      return;
    }
    const memory = MemtableMemory.attach(message.memory, this.#slot);
    this.#memtables.set(message.id, new MemtableReads(memory));
  }

  #refresh(): void {
    const version = this.#control.readList(this.#ids);
    // Drain messages after reading the list, because every memory in it was sent before it was published.
    for (let message = this.#nextMessage(); message !== undefined; message = this.#nextMessage())
      this.applyMessage(message);
    this.#list = this.#ids.map((id) => {
      const memtable = this.#memtables.get(id);
      if (memtable === undefined)
        throw new KvError(
          'INTERNAL',
          `the reader thread did not receive the shared memory of memtable ${id}`,
        );
      return memtable;
    });
    this.#version = version;
  }
}
