/**
 * The one account of the JavaScript heap, whose limit V8 derives from the container's. All stores of a
 * process reserve from it.
 *
 * A connection counts as 8 KiB, and a running call as 1.5 to 18 KiB, by its kind and protocol. A watch of a
 * short key counts as follows. Running watches are never ended to make room, and those of the program that
 * has opened the store are never refused.
 *
 * | over                                         | counts as | fit in 512 MiB |
 * | -------------------------------------------- | --------- | -------------- |
 * | Kvorum's client, or a shared stream of etcd  | 1.3 kB    | 140,000        |
 * | a gRPC stream of its own, or NATS            | 3.4 kB    | 54,000         |
 * | REST, without its connection                 | 4.4 kB    | 42,000         |
 * | etcd's JSON gateway, without its connection  | 6 kB      | 31,000         |
 * | a lock or an election that the node waits in | 13 kB     | 13,000         |
 *
 * Invariants:
 * - Each share has its own limit, and all reservations together stay within the limit of `clients`.
 * - That total and the sessions' share fit in the heap.
 * - An owner may overdraw by one call of any permitted size, so that no valid call is refused for ever.
 */
import { brokenInvariant } from '../foundation/errors.ts';
import { memoryLimit } from './memory_limit.ts';

const SHARES = {
  /** The results that sessions keep for retries. They are state, which no node can refuse. */
  sessions: 1 / 6,
  /** Connections, their calls and watches. Watches leave connections a part. */
  clients: 3 / 4,
  watches: 11 / 16,
  waitingWorkers: 1 / 3,
  parsedValues: 3 / 8,
  parsedValuesOfUser: 1 / 4,
  /** The decoded operations of a store's pending transactions. */
  pendingOperations: 1 / 4,
  /** These two only cap one response, which is held for a moment. */
  rangeRecords: 5 / 16,
  previousValues: 1 / 8,
} as const;
if (SHARES.sessions + SHARES.clients >= 1) throw brokenInvariant('the shares of the heap exceed it');

export function heapShareBytes(share: keyof typeof SHARES): number {
  const { heapBytes, lastingHeapBytes } = memoryLimit();
  const isLasting = share === 'clients' || share === 'watches';
  return Math.floor((isLasting ? lastingHeapBytes : heapBytes) * SHARES[share]);
}

let unreservedBytes = heapShareBytes('clients');

export class HeapShare {
  limitBytes: number;
  heldBytes = 0;

  constructor(limitBytes: number) {
    this.limitBytes = limitBytes;
  }

  /** What both its own limit and the other shares leave. Negative after an overdraft. */
  get freeBytes(): number {
    return Math.min(this.limitBytes - this.heldBytes, unreservedBytes);
  }

  add(bytes: number): void {
    this.heldBytes += bytes;
    unreservedBytes -= bytes;
  }
}

export const clientHeap = new HeapShare(heapShareBytes('clients'));
export const workerHeap = new HeapShare(heapShareBytes('waitingWorkers'));
export const parsedHeap = new HeapShare(heapShareBytes('parsedValues'));
