/**
 * The engine's side of multithreaded reads. Publishes the memtable list and sends each memtable's memory to
 * the reader threads.
 *
 * Invariants:
 * - A memtable's memory is sent to all readers before a list names it, so a reader finds any unknown ID in
 *   its message queue.
 * - A memtable is removed from the list before it is retired (memtables.ts), and is reused only after all
 *   readers have left that epoch.
 */
import { KvError } from '../../foundation/errors.ts';
import type { ReaderTree, ReaderTreeSlot } from '../tree.ts';
import type { WasmMemory } from '../wasm_module.ts';
import { ControlWriter, epochWordsOf, MAX_READERS } from './control_block.ts';
import { RetiredMemory } from './retired_memory.ts';

/** A message to a reader thread that shares a memtable's memory or withdraws it. */
export type MemoryMessage =
  | { readonly type: 'memory'; readonly id: number; readonly memory: WasmMemory }
  | { readonly type: 'forget'; readonly id: number };

/** The initial state that is sent to a reader thread. */
export interface ReaderAttachment {
  readonly control: SharedArrayBuffer;
  /** This reader's index, below `readers`. */
  readonly reader: number;
  readonly readers: number;
  readonly memories: readonly { readonly id: number; readonly memory: WasmMemory }[];
  /** Undefined if the tree is not shared, so that tree reads must go through the engine's thread. */
  readonly tree: ReaderTreeSlot | undefined;
}

/** A memtable, reduced to the shared memory that readers search. */
interface SharedMemoryOwner {
  readonly sharedMemory: WasmMemory;
}

export class MemtablePublisher {
  readonly readers: number;
  readonly retired: RetiredMemory;
  readonly #control: ControlWriter;
  /** IDs of the memtables that are in use or pooled. */
  readonly #ids = new Map<SharedMemoryOwner, number>();
  readonly #senders = new Map<number, (message: MemoryMessage) => void>();
  /** The engine's tree, if it can be shared. Set before any reader attaches. */
  tree: ReaderTree | undefined;
  readonly #treeSlots = new Map<number, ReaderTreeSlot>();
  #newestId = 0;

  /** @throws KvError CONFIG_INVALID if the number of readers is out of range. */
  constructor(readers: number) {
    if (!Number.isSafeInteger(readers) || readers < 1 || readers > MAX_READERS) {
      throw new KvError(
        'CONFIG_INVALID',
        `invalid number of reader threads: ${readers}, allowed: 0 to ${MAX_READERS}`,
      );
    }
    this.readers = readers;
    this.#control = new ControlWriter(readers);
    this.retired = new RetiredMemory(epochWordsOf(this.#control.buffer, readers), readers);
  }

  get visibleRevision(): number {
    return this.#control.visibleRevision;
  }

  /** Number of memtable memories shared with readers. */
  get memories(): number {
    return this.#ids.size;
  }

  /**
   * Publishes the current memtables, newest first.
   * REQUIRES: a flushed memtable's records are visible in the tree before a list omits it.
   */
  publishList(memtables: readonly SharedMemoryOwner[]): void {
    this.#control.publishList(memtables.map((memtable) => this.#idOf(memtable)));
  }

  publishRevision(revision: number): void {
    this.#control.publishRevision(revision);
  }

  publishFreshUntil(wallMs: number): void {
    this.#control.publishFreshUntil(wallMs);
  }

  publishCompacted(revision: number): void {
    this.#control.publishCompacted(revision);
  }

  /** Notifies readers to release a memtable that will not be reused. */
  forget(memtable: SharedMemoryOwner): void {
    const id = this.#ids.get(memtable);
    if (id === undefined) return;
    this.#ids.delete(memtable);
    for (const send of this.#senders.values()) send({ type: 'forget', id });
  }

  /**
   * Attaches a reader. `send` must queue messages so that the reader can receive them synchronously.
   * REQUIRES: the reader is not attached yet.
   */
  attach(reader: number, send: (message: MemoryMessage) => void): ReaderAttachment {
    if (this.#senders.has(reader) || reader < 0 || reader >= this.readers) {
      throw new KvError(
        'INTERNAL',
        `cannot attach reader thread ${reader}: already attached, or out of range for ${this.readers} readers`,
      );
    }
    const tree = this.tree?.addReader();
    if (tree !== undefined) this.#treeSlots.set(reader, tree);
    this.#senders.set(reader, send);
    const memories = [...this.#ids].map(([memtable, id]) => ({ id, memory: memtable.sharedMemory }));
    return { control: this.#control.buffer, reader, readers: this.readers, memories, tree };
  }

  /** Cleans up after a reader's thread exits, even in the middle of a read. */
  detach(reader: number): void {
    if (!this.#senders.delete(reader)) return;
    this.retired.markIdle(reader);
    const treeSlot = this.#treeSlots.get(reader);
    this.#treeSlots.delete(reader);
    if (treeSlot !== undefined) this.tree?.removeReader(treeSlot);
  }

  /** Makes readers reject all further reads. */
  close(): void {
    this.#control.close();
  }

  #idOf(memtable: SharedMemoryOwner): number {
    const known = this.#ids.get(memtable);
    if (known !== undefined) return known;
    const id = ++this.#newestId;
    this.#ids.set(memtable, id);
    for (const send of this.#senders.values()) send({ type: 'memory', id, memory: memtable.sharedMemory });
    return id;
  }
}
