/** Computes how long each register value stays observable, so that the search can discard it afterwards. */
import { CAS, type Compiled, DIFFERS, MODEL_READ, READ } from '../model/compiled.ts';

/**
 * Returns, for each value, the index in `events` of the last return that requires it, or -1 if there is none.
 * An optional compare-and-set observes its expected value for as long as its new value is observed.
 *
 * Returns undefined for non-register models and for histories with a failed comparison.
 */
export function lastObserved(compiled: Compiled): Int32Array | undefined {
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
