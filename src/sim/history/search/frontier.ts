/**
 * General single-pass linearizability search: Wing and Gong (1993) with Lowe's memoization and just-in-time
 * linearization (2017).
 *
 * A configuration is a state plus a record of which pending operations have taken effect. The frontier holds
 * all configurations consistent with the events so far. When an operation returns, each configuration that
 * has not applied it is extended by every sequence of pending operations that ends with it. No operation is
 * applied until a return requires it. If the frontier becomes empty, that return is the first that cannot be
 * linearized.
 *
 * These rules keep the frontier small (L is any linearization):
 * 1. A pending read is applied as soon as it is legal. Moving it earlier in L changes no state.
 * 2. Among equivalent pending operations, only the first to return is tried. They can swap places in L.
 * 3. A plain write that is pending while another plain write Z takes effect is *covered*: it can be placed
 *    just before Z, unobserved. When it returns, it is dropped, or applied if its value is observed later.
 *    Covered dominates both applied and unapplied, because it allows all their continuations.
 * 4. A plain write or optional operation is tried only if it enables a read or a compare-and-set, or is the
 *    one returning. Otherwise only another write can follow, so rule 3, or skipping the optional operation,
 *    dominates.
 * 5. A configuration is dropped if another is at least as good in reads applied, writes covered and optional
 *    operations unused (see `dominates`).
 * 6. Values that no later-returning operation observes collapse into one state, `DEAD`. Optional operations
 *    that lead only there are dropped.
 *
 * Rules 3, 4 and 6 apply only to registers. Rule 6 is disabled if the history has a failed comparison,
 * because `DIFFERS` observes every other value.
 */
import type { Budget } from '../model/budget.ts';
import { CAS, type Compiled, DIFFERS, MODEL_READ, MODEL_STEP, READ, WRITE } from '../model/compiled.ts';

/** Represents any state that no later operation observes. */
const DEAD = -1;

interface FrontierResult {
  readonly verdict: 'linearizable' | 'not linearizable' | 'undecided';
  /**
   * If not linearizable: the index in `events` of the first return that cannot be linearized, and the
   * possible states before it.
   */
  readonly stuckAt?: number;
  readonly states?: readonly number[];
  /** If undecided: the index in `events` that the search reached. */
  readonly reachedAt?: number;
  readonly mostConfigurations: number;
}

const isRead = (kind: number): boolean => kind === READ || kind === DIFFERS || kind === MODEL_READ;

/** Searches one partition. Each stored configuration takes `1 + 2 * ceil(max pending / 32)` integers. */
export function searchFrontier(compiled: Compiled, budget: Budget): FrontierResult {
  return new Search(compiled, budget).run();
}

class Search {
  readonly #compiled: Compiled;
  readonly #budget: Budget;
  readonly #words: number;
  readonly #width: number;
  /** Bit index of each pending operation in the masks. */
  readonly #slotOf: Int32Array;
  readonly #freeSlots: number[] = [];
  readonly #masks: SlotMasks;
  /** Pending operations that may change the state. Pending reads are in `#reads`. */
  readonly #changes: number[] = [];
  readonly #reads: number[] = [];
  /** For each value, the position of the last return that observes it. Undefined if rule 6 does not apply. */
  readonly #lastObserved: Int32Array | undefined;
  readonly #retirements: { readonly at: number; readonly op: number }[];
  #frontier: ConfigurationSet;
  #next: ConfigurationSet;
  readonly #visited: ConfigurationSet;
  readonly #scratch: Int32Array;
  readonly #nextRecord: Int32Array;
  /** Bits that a configuration keeps when it enters the next frontier. */
  readonly #keepMask: Int32Array;
  #peakFrontierSize = 1;

  constructor(compiled: Compiled, budget: Budget) {
    this.#compiled = compiled;
    this.#budget = budget;
    this.#lastObserved = lastObserved(compiled);
    this.#retirements = this.#plannedRetirements();
    const slots = Math.max(1, this.#maxPending());
    this.#words = Math.ceil(slots / 32);
    this.#width = 1 + 2 * this.#words;
    for (let slot = slots - 1; slot >= 0; slot--) this.#freeSlots.push(slot);
    this.#slotOf = new Int32Array(compiled.kind.length).fill(-1);
    const masks = () => new Int32Array(this.#words);
    this.#masks = { reads: masks(), exact: masks(), optional: masks(), writes: masks(), words: this.#words };
    this.#keepMask = masks();
    this.#scratch = new Int32Array(this.#width);
    this.#nextRecord = new Int32Array(this.#width);
    this.#frontier = new ConfigurationSet(this.#width);
    this.#next = new ConfigurationSet(this.#width);
    this.#visited = new ConfigurationSet(this.#width);
  }

  run(): FrontierResult {
    const { events } = this.#compiled;
    this.#frontier.add(this.#scratch, 0);
    for (let at = 0; at < events.length; at++) {
      const op = events[at]! >> 1;
      if ((events[at]! & 1) === 0) this.#onInvoke(op, at);
      else if (!this.#onReturn(op, at)) {
        const mostConfigurations = this.#peakFrontierSize;
        if (this.#budget.exhausted !== undefined)
          return { verdict: 'undecided', reachedAt: at, mostConfigurations };
        return { verdict: 'not linearizable', stuckAt: at, states: this.#states(), mostConfigurations };
      }
    }
    return { verdict: 'linearizable', mostConfigurations: this.#peakFrontierSize };
  }

  #isOptional(op: number): boolean {
    return this.#compiled.returnedAt[op]! >= this.#compiled.events.length;
  }

  /**
   * Returns the position after which an optional operation is irrelevant. A position before its invocation
   * means that it is never relevant.
   */
  #uselessAfter(op: number): number {
    if (this.#lastObserved === undefined || !this.#isOptional(op)) return this.#compiled.events.length;
    return this.#lastObserved[this.#compiled.b[op]!]!;
  }

  #plannedRetirements(): { at: number; op: number }[] {
    const planned: { at: number; op: number }[] = [];
    for (let op = 0; op < this.#compiled.kind.length; op++) {
      const at = this.#uselessAfter(op);
      if (at < this.#compiled.events.length && at > this.#compiled.invokedAt[op]!) planned.push({ at, op });
    }
    // Sort in descending order, so that pop() returns the earliest.
    return planned.sort((x, y) => y.at - x.at);
  }

  #maxPending(): number {
    const { events, invokedAt } = this.#compiled;
    const leaving = this.#retirements.map(({ at }) => at);
    let open = 0;
    let peak = 0;
    for (let at = 0; at < events.length; at++) {
      const op = events[at]! >> 1;
      if ((events[at]! & 1) === 1) {
        open--;
        for (; leaving.length > 0 && leaving[leaving.length - 1]! <= at; leaving.pop()) open--;
      } else if (this.#uselessAfter(op) > invokedAt[op]!) open++;
      peak = Math.max(peak, open);
    }
    return peak;
  }

  #states(): number[] {
    const states = new Set<number>();
    const { data, count } = this.#frontier;
    for (let i = 0; i < count; i++) states.add(data[i * this.#width]!);
    return [...states];
  }

  #onInvoke(op: number, at: number): void {
    if (this.#uselessAfter(op) <= at) return;
    const { kind, returnedAt, classOf } = this.#compiled;
    const slot = this.#freeSlots.pop()!;
    this.#slotOf[op] = slot;
    const word = slot >> 5;
    const bit = 1 << (slot & 31);
    const { reads, exact, optional, writes } = this.#masks;
    if (isRead(kind[op]!)) {
      reads[word]! |= bit;
      this.#reads.push(op);
      const { data, count } = this.#frontier;
      for (let i = 0; i < count; i++) {
        const start = i * this.#width;
        if (this.#isReadLegal(data[start]!, op)) data[start + 1 + this.#words + word]! |= bit;
      }
      return;
    }
    if (this.#isOptional(op)) optional[word]! |= bit;
    else if (kind[op] === WRITE) writes[word]! |= bit;
    else exact[word]! |= bit;
    // Keep equivalent operations adjacent and sorted by return time (rule 2).
    const place = this.#changes.findIndex((other) => classOf[other] === classOf[op]);
    let i = place < 0 ? this.#changes.length : place;
    while (i < this.#changes.length && classOf[this.#changes[i]!] === classOf[op]) {
      if (returnedAt[this.#changes[i]!]! > returnedAt[op]!) break;
      i++;
    }
    this.#changes.splice(i, 0, op);
  }

  /** Whether a read is possible in a state. */
  #isReadLegal(state: number, op: number): boolean {
    const kind = this.#compiled.kind[op]!;
    if (kind === READ) return state === this.#compiled.a[op]!;
    if (kind === DIFFERS) return state !== this.#compiled.a[op]!;
    return this.#compiled.step!(state, op) === state;
  }

  #stateAfter(state: number, op: number): number | undefined {
    const { kind, a, b, step } = this.#compiled;
    if (kind[op] === WRITE) return b[op]!;
    if (kind[op] === CAS) return state === a[op]! ? b[op]! : undefined;
    const next = step!(state, op);
    return next < 0 ? undefined : next;
  }

  /**
   * Advances the frontier past the return of `op`.
   * @returns false if no configuration survives (the frontier is then unchanged) or the budget is exhausted
   */
  #onReturn(op: number, at: number): boolean {
    const slot = this.#slotOf[op]!;
    const word = slot >> 5;
    const bit = 1 << (slot & 31);
    const { kind, b } = this.#compiled;
    const read = isRead(kind[op]!);
    const leaving = this.#retire(op, at);
    this.#next.clear();
    this.#visited.clear();
    if (!this.#budget.take(this.#frontier.count >> 3)) return false;
    const worthKeeping = this.#lastObserved === undefined || this.#lastObserved[b[op]!]! > at;
    for (let i = 0; i < this.#frontier.count; i++) {
      const start = i * this.#width;
      const { data } = this.#frontier;
      const used = (data[start + 1 + word]! & bit) !== 0;
      const good = (data[start + 1 + this.#words + word]! & bit) !== 0;
      if (used || good) this.#addToNextFrontier(data, start, at);
      if (used || (good && (read || !worthKeeping))) continue;
      this.#visited.add(data, start);
    }
    // Breadth-first search: `#visited` grows during the loop.
    for (let i = 0; i < this.#visited.count; i++) {
      if (!this.#expand(i, op, at)) return false;
    }
    if (this.#next.count === 0) return false;
    for (const one of leaving) this.#remove(one);
    const swapped = this.#frontier;
    this.#frontier = this.#next;
    this.#next = swapped;
    this.#peakFrontierSize = Math.max(this.#peakFrontierSize, this.#frontier.count);
    if (this.#frontier.count > 1 && pruneDominated(this.#frontier, this.#next, this.#masks, this.#budget)) {
      this.#next = this.#frontier;
      this.#frontier = swapped;
    }
    return this.#budget.exhausted === undefined;
  }

  /**
   * Returns `op` and the optional operations that are now irrelevant. Masks their bits out of the next
   * frontier.
   */
  #retire(op: number, at: number): number[] {
    const leaving = [op];
    for (let last = this.#retirements.at(-1); last !== undefined && last.at <= at;) {
      leaving.push(last.op);
      this.#retirements.pop();
      last = this.#retirements.at(-1);
    }
    this.#keepMask.fill(-1);
    for (const one of leaving) this.#keepMask[this.#slotOf[one]! >> 5]! &= ~(1 << (this.#slotOf[one]! & 31));
    return leaving;
  }

  #remove(op: number): void {
    const slot = this.#slotOf[op]!;
    const word = slot >> 5;
    const keep = ~(1 << (slot & 31));
    const { reads, exact, optional, writes } = this.#masks;
    for (const mask of [reads, exact, optional, writes]) mask[word]! &= keep;
    const list = isRead(this.#compiled.kind[op]!) ? this.#reads : this.#changes;
    list.splice(list.indexOf(op), 1);
    this.#freeSlots.push(slot);
  }

  /** Adds a configuration that is consistent with the current return to the next frontier. */
  #addToNextFrontier(data: Int32Array, start: number, at: number): void {
    const arriving = this.#nextRecord;
    const words = this.#words;
    const state = data[start]!;
    const observed = this.#lastObserved;
    arriving[0] = observed !== undefined && state !== DEAD && observed[state]! <= at ? DEAD : state;
    for (let i = 0; i < words; i++) {
      arriving[1 + i] = data[start + 1 + i]! & this.#keepMask[i]!;
      arriving[1 + words + i] = data[start + 1 + words + i]! & this.#keepMask[i]!;
    }
    this.#next.add(arriving, 0);
  }

  /**
   * Tries each pending operation on configuration `i` of `#visited`.
   * @returns false if the budget is exhausted
   */
  #expand(i: number, targetOp: number, at: number): boolean {
    const { classOf, kind } = this.#compiled;
    const words = this.#words;
    const changes = this.#changes;
    const scratch = this.#scratch;
    let triedClass = -1;
    for (let n = 0; n < changes.length; n++) {
      const op = changes[n]!;
      // Rule 2: try only the first unapplied operation of each equivalence class.
      if (classOf[op] === triedClass) continue;
      const { data } = this.#visited;
      const start = i * this.#width;
      const slot = this.#slotOf[op]!;
      const word = slot >> 5;
      const bit = 1 << (slot & 31);
      if ((data[start + 1 + word]! & bit) !== 0) continue;
      triedClass = classOf[op]!;
      if (!this.#budget.take()) return false;
      const state = this.#stateAfter(data[start]!, op);
      if (state === undefined) continue;
      for (let w = 0; w < this.#width; w++) scratch[w] = data[start + w]!;
      scratch[0] = state;
      scratch[1 + word]! |= bit;
      scratch[1 + words + word]! &= ~bit;
      if (kind[op] === WRITE) this.#coverWrites(scratch);
      const readsDone = this.#applyReads(scratch, targetOp);
      if (op === targetOp || readsDone === TARGET_READ_APPLIED) this.#addToNextFrontier(scratch, 0, at);
      else if (readsDone === OTHER_READ_APPLIED || this.#isWorthApplying(op, state, scratch))
        this.#visited.add(scratch, 0);
    }
    return this.#budget.canHold(this.#visited.count + this.#next.count);
  }

  /** Rule 3: marks all unapplied plain writes as covered. */
  #coverWrites(scratch: Int32Array): void {
    const words = this.#words;
    for (let i = 0; i < words; i++) scratch[1 + words + i]! |= this.#masks.writes[i]! & ~scratch[1 + i]!;
  }

  /** Rule 1: applies every pending read that is legal in the new state. */
  #applyReads(scratch: Int32Array, targetOp: number): number {
    let done = NO_READ_APPLIED;
    const state = scratch[0]!;
    for (const op of this.#reads) {
      const slot = this.#slotOf[op]!;
      const at = 1 + this.#words + (slot >> 5);
      const bit = 1 << (slot & 31);
      if ((scratch[at]! & bit) !== 0 || !this.#isReadLegal(state, op)) continue;
      scratch[at]! |= bit;
      if (op === targetOp) done = TARGET_READ_APPLIED;
      else if (done === NO_READ_APPLIED) done = OTHER_READ_APPLIED;
    }
    return done;
  }

  /** Rule 4: whether `op` is worth applying here although it enables no read. */
  #isWorthApplying(op: number, state: number, scratch: Int32Array): boolean {
    const { kind, a } = this.#compiled;
    if (kind[op] === MODEL_STEP) return true;
    if (kind[op] === CAS && !this.#isOptional(op)) return true;
    for (const other of this.#changes) {
      if (kind[other] !== CAS || a[other] !== state) continue;
      const slot = this.#slotOf[other]!;
      if ((scratch[1 + (slot >> 5)]! & (1 << (slot & 31))) === 0) return true;
    }
    return false;
  }
}

const NO_READ_APPLIED = 0;
const OTHER_READ_APPLIED = 1;
const TARGET_READ_APPLIED = 2;

const EMPTY = -1;
const INITIAL_TABLE_SIZE = 64;

/**
 * A hash set of search configurations, stored contiguously as records of `width` 32-bit integers.
 *
 * Invariants:
 * - Records are unique and indexed in insertion order.
 * - `clear()` keeps the allocated memory. Its cost does not depend on the capacity.
 */
class ConfigurationSet {
  readonly width: number;
  count = 0;
  /** Record `i` starts at `i * width`. Reallocated when the set grows. */
  data: Int32Array;
  #table = new Int32Array(INITIAL_TABLE_SIZE).fill(EMPTY);
  /** The size of the active part of the table, minus one. */
  #mask = INITIAL_TABLE_SIZE - 1;

  constructor(width: number) {
    this.width = width;
    this.data = new Int32Array(width * 32);
  }

  clear(): void {
    this.#mask = INITIAL_TABLE_SIZE - 1;
    this.#table.fill(EMPTY, 0, INITIAL_TABLE_SIZE);
    this.count = 0;
  }

  /**
   * Adds the record that starts at `from[offset]`.
   * @returns its index, or -1 if it is already in the set
   */
  add(from: Int32Array, offset: number): number {
    const { width } = this;
    let slot = hashOf(from, offset, width) & this.#mask;
    for (let at = this.#table[slot]!; at !== EMPTY; at = this.#table[slot]!) {
      if (this.#equals(at * width, from, offset)) return -1;
      slot = (slot + 1) & this.#mask;
    }
    const number = this.count++;
    this.#table[slot] = number;
    const start = number * width;
    if (start + width > this.data.length) {
      const larger = new Int32Array(this.data.length * 2);
      larger.set(this.data);
      this.data = larger;
    }
    for (let i = 0; i < width; i++) this.data[start + i] = from[offset + i]!;
    if (this.count * 2 > this.#mask) this.#rehash();
    return number;
  }

  #equals(start: number, from: Int32Array, offset: number): boolean {
    for (let i = 0; i < this.width; i++) if (this.data[start + i] !== from[offset + i]) return false;
    return true;
  }

  #rehash(): void {
    const size = (this.#mask + 1) * 4;
    if (size > this.#table.length) this.#table = new Int32Array(size);
    this.#table.fill(EMPTY, 0, size);
    this.#mask = size - 1;
    for (let number = 0; number < this.count; number++) {
      let slot = hashOf(this.data, number * this.width, this.width) & this.#mask;
      while (this.#table[slot] !== EMPTY) slot = (slot + 1) & this.#mask;
      this.#table[slot] = number;
    }
  }
}

function hashOf(data: Int32Array, offset: number, width: number): number {
  let hash = 0x9e3779b9;
  for (let i = 0; i < width; i++) {
    hash = Math.imul(hash ^ data[offset + i]!, 0x85ebca6b);
    hash ^= hash >>> 15;
  }
  hash = Math.imul(hash, 0xc2b2ae35);
  return (hash ^ (hash >>> 16)) >>> 0;
}

/** Bit masks that classify the pending operations, with one bit per slot. */
interface SlotMasks {
  readonly words: number;
  /** Reads. A set `good` bit dominates. */
  readonly reads: Int32Array;
  /** Mandatory plain writes. A set `good` bit dominates; the other cases are incomparable. */
  readonly writes: Int32Array;
  /** Operations that may never take effect. A clear `used` bit dominates. */
  readonly optional: Int32Array;
  /** Operations whose `used` bits must match. */
  readonly exact: Int32Array;
}

/** Maximum number of comparisons per configuration. Bounds the work without affecting correctness. */
const MAX_COMPARED = 256;

/**
 * Prunes search configurations that are dominated by another one with the same state.
 *
 * A configuration has two bits per pending operation. `used` means that the operation took effect. `good`
 * means that a read took effect or that a plain write is covered. Rules 3 and 5 above explain these terms and
 * why the pruning is sound.
 *
 * Copies the non-dominated configurations of `from` into `to`.
 * @returns false if nothing was pruned, in which case `to` must be ignored
 */
function pruneDominated(
  from: ConfigurationSet,
  to: ConfigurationSet,
  masks: SlotMasks,
  budget: Budget,
): boolean {
  const { data, width, count } = from;
  const byState = new Map<number, number[]>();
  const dropped = new Uint8Array(count);
  let drops = 0;
  for (let i = 0; i < count; i++) {
    const state = data[i * width]!;
    const others = byState.get(state);
    if (others === undefined) {
      byState.set(state, [i]);
      continue;
    }
    const last = Math.max(0, others.length - MAX_COMPARED);
    if (!budget.take((others.length - last) >> 3)) return false;
    let survives = true;
    for (let n = others.length - 1; n >= last; n--) {
      const other = others[n]!;
      if (dominates(data, other * width, i * width, masks)) {
        survives = false;
        break;
      }
      if (!dominates(data, i * width, other * width, masks)) continue;
      dropped[other] = 1;
      drops++;
      others[n] = others[others.length - 1]!;
      others.pop();
    }
    if (survives) others.push(i);
    else {
      dropped[i] = 1;
      drops++;
    }
  }
  if (drops === 0) return false;
  to.clear();
  for (let i = 0; i < count; i++) if (dropped[i] === 0) to.add(data, i * width);
  return true;
}

/**
 * Whether every continuation of the configuration at `y` is also valid from the one at `x`. Both must have
 * the same state.
 */
function dominates(data: Int32Array, x: number, y: number, masks: SlotMasks): boolean {
  const { words, reads, writes, optional, exact } = masks;
  for (let i = 0; i < words; i++) {
    const usedX = data[x + 1 + i]!;
    const usedY = data[y + 1 + i]!;
    const goodX = data[x + 1 + words + i]!;
    const goodY = data[y + 1 + words + i]!;
    const missing =
      (goodY & ~goodX & reads[i]!) |
      ((usedX ^ usedY) & exact[i]!) |
      (usedX & ~usedY & optional[i]!) |
      (writes[i]! & ~goodX & ((usedX ^ usedY) | goodY));
    if (missing !== 0) return false;
  }
  return true;
}

/**
 * Computes how long each register value stays observable, so that the search can discard it afterwards.
 *
 * Returns, for each value, the index in `events` of the last return that requires it, or -1 if there is none.
 * An optional compare-and-set observes its expected value for as long as its new value is observed.
 *
 * Returns undefined for non-register models and for histories with a failed comparison.
 */
function lastObserved(compiled: Compiled): Int32Array | undefined {
  const { kind, a, b, returnedAt, invokedAt, events, values } = compiled;
  const last = new Int32Array(values).fill(-1);
  const optionalTo = new Map<number, number[]>();
  for (let op = 0; op < kind.length; op++) {
    if (kind[op] === DIFFERS || kind[op]! >= MODEL_READ) return undefined;
    if (kind[op] !== READ && kind[op] !== CAS) continue;
    if (returnedAt[op]! < events.length) last[a[op]!] = Math.max(last[a[op]!]!, returnedAt[op]!);
    else optionalTo.set(b[op]!, [...(optionalTo.get(b[op]!) ?? []), op]);
  }
  const changed = [...optionalTo.keys()];
  for (let value = changed.pop(); value !== undefined; value = changed.pop()) {
    const until = last[value]!;
    for (const op of optionalTo.get(value) ?? []) {
      if (until <= invokedAt[op]! || until <= last[a[op]!]!) continue;
      last[a[op]!] = until;
      changed.push(a[op]!);
    }
  }
  return last;
}
