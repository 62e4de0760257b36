/**
 * Prunes search configurations that are dominated by another one with the same state.
 *
 * A configuration has two bits per pending operation. `used` means that the operation took effect. `good`
 * means that a read took effect or that a plain write is covered. frontier.ts explains these terms and why
 * the pruning is sound.
 */
import type { Budget } from '../model/budget.ts';
import type { ConfigurationSet } from './configuration_set.ts';

/** Bit masks that classify the pending operations, with one bit per slot. */
export interface SlotMasks {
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
 * Copies the non-dominated configurations of `from` into `to`.
 * @returns false if nothing was pruned, in which case `to` must be ignored
 */
export function pruneDominated(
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
