/**
 * Keeps the account of a tree's hidden garbage, and decides when a pass (space_pass.ts) runs: because the
 * account says so, because writes wait for space, or because a caller wants all of it.
 *
 * Invariant: the account only chooses the time. What a merge drops never depends on it.
 */
import { KvError } from '../../../foundation/errors.ts';
import type { ReclaimOptions, SpaceNeed } from '../../tree.ts';
import type { TableInfo } from '../format/format.ts';
import type { Compaction, Merge } from './compaction_picker.ts';
import { isHiddenGarbageDue, type PassState, pickWorstValues, SpacePass } from './space_pass.ts';
import type { CollectionState } from './value_collection.ts';

export interface TreeState extends CollectionState {
  readonly compactRevision: number;
  readonly freeBytes: number;
  /** What merges have read since the tree was opened. */
  readonly readBytes: number;
}

interface Request extends ReclaimOptions {
  readonly pass: SpacePass;
  readonly startBytes: number;
  readonly resolve: () => void;
  readonly reject: (error: unknown) => void;
}

export class GarbageAccount {
  need: SpaceNeed = 'busy';
  readonly writtenAtBottom = new WeakSet<TableInfo>();
  readonly #tree: () => TreeState;
  #hiddenBytes = 0;
  #pass: SpacePass | undefined;
  /** Whether `#pass` runs only because writes wait. */
  #isForShortage = false;
  /** The revision of the last complete pass. */
  #passedRevision = 0;
  readonly #requests: Request[] = [];

  constructor(tree: () => TreeState) {
    this.#tree = tree;
  }

  /** The size of the compacted versions that the tables still list. */
  get hiddenBytes(): number {
    return this.#hiddenBytes;
  }

  get isAwaited(): boolean {
    return this.#requests.length > 0;
  }

  /** Takes a negative number for what was dropped. */
  count(bytes: number): void {
    this.#hiddenBytes = Math.max(0, this.#hiddenBytes + bytes);
    for (const pass of [this.#pass, ...this.#requests.map((request) => request.pass)])
      if (pass !== undefined && bytes > 0) pass.laterBytes += bytes;
  }

  /** Resolves when the tables hold nothing that was compacted before the call. */
  request(options: ReclaimOptions): Promise<void> {
    const { compactRevision, readBytes: startBytes } = this.#tree();
    const pass = new SpacePass(compactRevision);
    return new Promise((resolve, reject) => {
      this.#requests.push({ ...options, pass, startBytes, resolve, reject });
    });
  }

  failRequests(error: unknown): void {
    for (const { reject } of this.#requests.splice(0)) reject(error);
  }

  /** Call when the tree's content has been replaced. */
  reset(): void {
    this.#hiddenBytes = 0;
    this.#pass = undefined;
    this.#passedRevision = 0;
  }

  next(): Compaction | undefined {
    return this.#nextRequested() ?? this.#nextDue() ?? this.worstValues();
  }

  /** Frees space without waiting for a merge of keys. */
  worstValues(): Merge | undefined {
    return pickWorstValues(this.#state(this.isAwaited ? 'short' : this.need));
  }

  #nextRequested(): Compaction | undefined {
    for (; this.isAwaited; this.#requests.shift()) {
      const { pass, signal, onProgress, startBytes, resolve, reject } = this.#requests[0]!;
      if (signal?.aborted === true) {
        reject(new KvError('CANCELLED', 'reclaiming space was cancelled'));
        continue;
      }
      const state = this.#state('all');
      const step = pass.next(state);
      const leftBytes = step === undefined && state.damaged.size === 0 ? 0 : pass.leftBytes(state);
      onProgress?.({ doneBytes: Math.round(state.readBytes - startBytes), leftBytes: Math.ceil(leftBytes) });
      if (step !== undefined) return step;
      this.#ended(pass);
      if (leftBytes === 0) resolve();
      else reject(new KvError('CORRUPT', 'a damaged table cannot be rewritten: run "kvorum check"'));
    }
    return undefined;
  }

  #nextDue(): Compaction | undefined {
    const state = this.#state(this.need);
    if (this.#isForShortage && this.need !== 'short') this.#pass = undefined;
    if (this.#pass === undefined) {
      if (state.compactRevision <= this.#passedRevision) return undefined;
      if (!isHiddenGarbageDue(state, this.#hiddenBytes)) return undefined;
      this.#pass = new SpacePass(state.compactRevision);
      this.#isForShortage = this.need === 'short';
    }
    const step = this.#pass.next(state);
    if (step !== undefined) return step;
    this.#ended(this.#pass);
    this.#pass = undefined;
    return this.#nextDue();
  }

  #ended({ revision, laterBytes }: SpacePass): void {
    this.#passedRevision = Math.max(this.#passedRevision, revision);
    this.#hiddenBytes = Math.min(this.#hiddenBytes, laterBytes);
  }

  #state(need: SpaceNeed): PassState & TreeState {
    return { ...this.#tree(), need, writtenAtBottom: this.writtenAtBottom };
  }
}
