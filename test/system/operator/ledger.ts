/**
 * The oracle: what the test's clients wrote, and which history had which state when. It uses nothing of the
 * store but its answers to clients.
 *
 * Each write puts a key of its own, `w/ID`, overwrites `head`, and changes shared keys. A store's `w/` keys
 * in revision order therefore name every write that led to it, and its other keys follow from them. All
 * states form a tree whose root is the empty store. A history is one path through that tree.
 *
 * Invariants:
 * - An acknowledged write has one revision and one predecessor, in every store that holds it.
 * - A refused write is in no store. A write with an unknown outcome may be in any.
 * - A history never loses a state that a client saw. Only the operator begins a new history.
 */
import type { KeyEntry } from '../../../src/client/types/store_types.ts';

/** A broken promise. `invariant` is what the table of planted bugs refers to. */
export class Violation extends Error {
  readonly invariant: string;

  constructor(invariant: string, message: string) {
    super(message);
    this.invariant = invariant;
  }
}

export type Change =
  | { readonly type: 'put'; readonly key: string; readonly value: string }
  | { readonly type: 'delete'; readonly key: string }
  | { readonly type: 'deleteRange'; readonly prefix: string };

export interface Write {
  readonly id: number;
  readonly changes: readonly Change[];
  readonly calledMs: number;
  outcome: 'unknown' | 'refused' | State;
}

/** The text by which a write is recognised in a value, on the wire and in an archive's objects. */
export const markOf = (id: number): string => `<w${id}>`;

export function marksIn(bytes: Uint8Array): number[] {
  const text = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('latin1');
  return [...new Set([...text.matchAll(/<w(\d+)>/g)].map((match) => Number(match[1])))];
}

/** The store after `write`. The empty store has neither a write nor a parent. */
export class State {
  readonly parent: State | undefined;
  readonly write: Write | undefined;
  readonly revision: number;
  readonly children: State[] = [];

  constructor(parent?: State, write?: Write, revision = 0) {
    this.parent = parent;
    this.write = write;
    this.revision = revision;
  }

  /** The states from the first write up to this one. */
  get path(): State[] {
    return this.parent === undefined ? [] : [...this.parent.path, this];
  }

  follows(earlier: State): boolean {
    return this === earlier || this.parent?.follows(earlier) === true;
  }

  toString(): string {
    return this.write === undefined ? 'the empty store' : `w${this.write.id} at revision ${this.revision}`;
  }
}

export class History {
  readonly name: string;
  readonly site: string;
  readonly beganMs: number;
  endedMs = Number.POSITIVE_INFINITY;
  /** What a restore or a recovery began it with. */
  start: { readonly state: State; readonly revision: number } | undefined;
  /** What clients saw, oldest first. */
  readonly #seen: { readonly state: State; readonly atMs: number }[] = [];
  readonly #origins: readonly State[];

  /** @param origins The history holds at least one of these states. */
  constructor(name: string, site: string, beganMs: number, origins: readonly State[]) {
    this.name = name;
    this.site = site;
    this.beganMs = beganMs;
    this.#origins = origins;
  }

  /** The newest state that a client saw. */
  get tip(): State | undefined {
    return this.#seen.at(-1)?.state;
  }

  /** The states of which every answer from now on must hold at least one. */
  get floors(): readonly State[] {
    return this.tip === undefined ? this.#origins : [this.tip];
  }

  /** Records a linearizable answer. REQUIRES: its call began after the previous answer was recorded. */
  answered(state: State, atMs: number, who: string): void {
    if (!this.floors.some((floor) => state.follows(floor)))
      throw new Violation(
        'one-history',
        `${who} has ${state}, but ${this.name} had ${this.floors.join(' or ')}`,
      );
    if (state !== this.tip) this.#seen.push({ state, atMs });
  }

  /** Whether this history can have had `state` at some moment from `fromMs` to `toMs`. */
  had(state: State, fromMs: number, toMs: number): boolean {
    if (toMs < this.beganMs || fromMs > this.endedMs || toMs < (state.write?.calledMs ?? 0)) return false;
    if (this.tip?.follows(state) !== true)
      return this.floors.some((floor) => addsOnlyUnseen(state, floor)) || this.#mayBeginWith(state);
    if (!this.#origins.some((origin) => state.follows(origin))) return false;
    const replaced = this.#seen.find((seen) => seen.state !== state && seen.state.follows(state));
    return replaced === undefined || fromMs <= replaced.atMs;
  }

  /** A history that never answered may have been any state between its origins. */
  #mayBeginWith(state: State): boolean {
    return this.tip === undefined && this.#origins.some((origin) => state.follows(origin) && origin.parent);
  }
}

/** Whether `state` is `floor` plus writes whose outcome no client learned. */
function addsOnlyUnseen(state: State, floor: State): boolean {
  if (state === floor) return true;
  return state.write?.outcome === 'unknown' && addsOnlyUnseen(state.parent!, floor);
}

export class Ledger {
  readonly empty = new State();
  readonly histories: History[] = [];
  readonly #writes: Write[] = [];

  begin(site: string, nowMs: number, origins: readonly State[]): History {
    const history = new History(`history ${this.histories.length + 1}`, site, nowMs, origins);
    this.histories.push(history);
    return history;
  }

  /** @param change Returns the write's change to the shared keys. */
  newWrite(calledMs: number, change: (mark: string) => Change): Write {
    const id = this.#writes.length + 1;
    const value = markOf(id);
    const changes: Change[] = [
      { type: 'put', key: 'head', value },
      { type: 'put', key: `w/${id}`, value },
      change(value),
    ];
    const write: Write = { id, changes, calledMs, outcome: 'unknown' };
    this.#writes.push(write);
    return write;
  }

  write(id: number): Write {
    const write = this.#writes[id - 1];
    if (write === undefined) throw new Violation('never-existed', `no client wrote w${id}`);
    return write;
  }

  /**
   * Records an acknowledgement.
   * @param replaced The `head` that the write replaced.
   * @returns undefined if the predecessor's outcome is unknown, so that only a read can place the write.
   */
  acknowledged(write: Write, revision: number, replaced: KeyEntry<Uint8Array, unknown> | undefined) {
    const before = replaced === undefined ? this.empty : this.write(marksIn(replaced.value)[0] ?? 0).outcome;
    if (before === 'unknown') return undefined;
    if (before === 'refused') throw new Violation('never-existed', `w${write.id} follows a refused write`);
    write.outcome = this.#after(before, write, revision);
    return write.outcome;
  }

  /** Returns the state that a whole store is in. @throws Violation if no sequence of writes leads to it */
  stateOf(entries: readonly KeyEntry<Uint8Array, string>[], who: string): State {
    const own = entries.filter(({ key }) => key.startsWith('w/'));
    const model = new Map<string, string>();
    let state = this.empty;
    for (const { key, modRevision } of own.toSorted((one, other) => one.modRevision - other.modRevision)) {
      const write = this.write(Number(key.slice(2)));
      const { outcome } = write;
      if (outcome === 'refused')
        throw new Violation('never-existed', `${who} holds the refused w${write.id}`);
      if (outcome !== 'unknown' && (outcome.parent !== state || outcome.revision !== modRevision)) {
        const found = `w${write.id} at revision ${modRevision} after ${state}`;
        throw new Violation('never-existed', `${who} holds ${found}, not ${outcome} after ${outcome.parent}`);
      }
      state = this.#after(state, write, modRevision);
      for (const change of write.changes) apply(model, change, modRevision);
    }
    const stored = new Map(entries.map((one) => [one.key, `${one.modRevision} ${Buffer.from(one.value)}`]));
    for (const key of new Set([...stored.keys(), ...model.keys()])) {
      if (stored.get(key) === model.get(key)) continue;
      const [found, expected] = [stored, model].map((keys) => keys.get(key)?.slice(0, 30) ?? 'nothing');
      throw new Violation('never-existed', `${who} has ${found} in ${key}, but ${state} has ${expected}`);
    }
    return state;
  }

  #after(parent: State, write: Write, revision: number): State {
    if (revision <= parent.revision)
      throw new Violation('revisions-rise', `w${write.id} has revision ${revision} after ${parent}`);
    const known = parent.children.find((child) => child.write === write && child.revision === revision);
    if (known !== undefined) return known;
    const state = new State(parent, write, revision);
    parent.children.push(state);
    return state;
  }
}

function apply(model: Map<string, string>, change: Change, revision: number): void {
  if (change.type === 'put') model.set(change.key, `${revision} ${change.value}`);
  else if (change.type === 'delete') model.delete(change.key);
  else for (const key of model.keys()) if (key.startsWith(change.prefix)) model.delete(key);
}
