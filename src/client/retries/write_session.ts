/**
 * The client session that deduplicates retried writes (Raft thesis, section 6.3). Assigns sequence numbers
 * and tracks completed writes.
 *
 * Invariants:
 * - Each sequence number belongs to one write.
 * - `acknowledgedBelow` never passes a pending write.
 * - Sequence numbers run at most `window` ahead of the oldest pending write, so the nodes can cache all
 *   results.
 * - A session is opened on the first write, and reopened after it expires.
 */
import { KvError } from '../../foundation/errors.ts';
import type { WriteId } from '../../kv/model/command.ts';

export class WriteSession {
  private readonly openOnNode: () => Promise<number>;
  private readonly window: number;
  private session = 0;
  private nextSequence = 1;
  /** All writes with a lower sequence number are complete. */
  private completedBelow = 1;
  /** Sequence numbers above `completedBelow` that completed out of order. */
  private readonly completed = new Set<number>();
  private opening: Promise<void> | undefined;
  private waiters: (() => void)[] = [];

  /**
   * @param openOnNode Opens a session and returns its id.
   * @param window The maximum number of writes in flight.
   */
  constructor(openOnNode: () => Promise<number>, window: number) {
    this.openOnNode = openOnNode;
    this.window = Math.max(1, window);
  }

  /** The open session's id, or 0 if there is none. */
  get id(): number {
    return this.session;
  }

  /**
   * Returns an id for a new write, or undefined if the caller must first await `ready()`. Pass each id to
   * `end` exactly once.
   */
  tryBegin(): WriteId | undefined {
    if (this.session === 0 || this.nextSequence - this.completedBelow >= this.window) return undefined;
    return {
      session: this.session,
      sequence: this.nextSequence++,
      acknowledgedBelow: this.completedBelow,
    };
  }

  /**
   * Resolves when `tryBegin` may succeed. Callers must loop, because another write may take the slot. Rejects
   * if opening a session fails.
   */
  ready(): Promise<void> {
    if (this.session === 0) {
      this.opening ??= this.open();
      return this.opening;
    }
    return new Promise((resolve) => this.waiters.push(resolve));
  }

  /**
   * Marks a write as complete, whatever its outcome. It will not be retried, so its result is no longer
   * needed.
   */
  end(id: WriteId): void {
    if (id.session !== this.session) return;
    if (id.sequence === this.completedBelow) this.completedBelow++;
    else this.completed.add(id.sequence);
    while (this.completed.size > 0 && this.completed.delete(this.completedBelow)) this.completedBelow++;
    this.wake();
  }

  /** Discards a session that the cluster has expired. */
  expired(session: number): void {
    if (session !== this.session) return;
    this.session = 0;
    this.wake();
  }

  private async open(): Promise<void> {
    try {
      const session = await this.openOnNode();
      if (session === 0) throw new KvError('PROTOCOL', 'the node gave session 0');
      this.session = session;
      this.nextSequence = 1;
      this.completedBelow = 1;
      this.completed.clear();
    } finally {
      this.opening = undefined;
      this.wake();
    }
  }

  private wake(): void {
    if (this.waiters.length === 0) return;
    const woken = this.waiters;
    this.waiters = [];
    for (const wake of woken) wake();
  }
}
