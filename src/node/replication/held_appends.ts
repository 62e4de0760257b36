/**
 * Holds a follower's append requests while its log preallocates their space, which on a small disk must
 * precede every write. If they were dropped, the leader would resend them only after a heartbeat.
 *
 * Invariant: held requests are delivered in order. To Raft, that is a delay in the network.
 */

import { nextTurn } from '../../foundation/pacing/turns.ts';
import type { Timers } from '../../foundation/ports.ts';
import type { Message } from '../../raft/types.ts';
import type { SegmentedLog } from '../../storage/log/segmented_log.ts';

export type Append = Extract<Message, { type: 'appendRequest' }>;

/** An upper bound on the size of a log record excluding its data. */
const RECORD_OVERHEAD_BYTES = 64;
/** Once this much is held, further requests are dropped. */
const MAX_HELD_BYTES = 16 * 1024 * 1024;

export function appendBytes({ entries }: Append): number {
  let bytes = 0;
  for (const entry of entries) bytes += entry.data.length + RECORD_OVERHEAD_BYTES;
  return bytes;
}

const heldBytesOf = (append: Append): number => appendBytes(append) + RECORD_OVERHEAD_BYTES;

interface HeldAppendsOptions {
  readonly log: SegmentedLog;
  readonly timers: Timers;
  /** Returns false if the request must wait for its space. */
  readonly tryDeliver: (append: Append) => boolean;
  readonly onFailure: (error: unknown) => void;
}

export class HeldAppends {
  readonly #options: HeldAppendsOptions;
  readonly #held: Append[] = [];
  #bytes = 0;

  constructor(options: HeldAppendsOptions) {
    this.#options = options;
  }

  receive(append: Append): void {
    if (this.#held.length === 0 ? this.#options.tryDeliver(append) : this.#bytes >= MAX_HELD_BYTES) return;
    this.#bytes += heldBytesOf(append);
    if (this.#held.push(append) === 1) this.#deliverAll().catch(this.#options.onFailure);
  }

  async #deliverAll(): Promise<void> {
    const { log, timers, tryDeliver } = this.#options;
    while (this.#held.length > 0) {
      // The log must take each request before it is asked for the space of the next.
      await nextTurn(timers);
      while (!tryDeliver(this.#held[0]!)) await log.waitForSpace();
      this.#bytes -= heldBytesOf(this.#held.shift()!);
    }
  }
}
