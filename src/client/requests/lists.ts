/** Checks the argument of a call that takes a list: an array or any other iterable. */
import { invalidArgument } from '../../foundation/errors.ts';
import { isBytes, propertyOf } from '../../foundation/is_object.ts';

/** A repeated call would find such an iterator empty, and succeed without its items. */
const usedIterators = new WeakSet<object>();

/**
 * Refuses a string and bytes, which are one key, and a `Map`, whose entries would pass for tuples.
 * @param items What the list holds, for messages.
 * @throws KvError INVALID_ARGUMENT
 */
export function checkList(list: unknown, call: string, items: string): void {
  if (Array.isArray(list)) return;
  if (
    typeof list !== 'object' ||
    list === null ||
    typeof propertyOf(list, Symbol.iterator) !== 'function' ||
    isBytes(list) ||
    list instanceof String ||
    list instanceof Map
  )
    throw invalidArgument(`${call} takes an array or another iterable of ${items}`);
  refuseUsedIterator(list, call);
}

/** @throws KvError INVALID_ARGUMENT if an earlier call got this iterator */
export function refuseUsedIterator(list: object, call: string): void {
  if (typeof propertyOf(list, 'next') !== 'function') return;
  if (usedIterators.has(list))
    throw invalidArgument(
      `${call} got an iterator that was already used: create it anew for each call, and inside a transaction's function`,
    );
  usedIterators.add(list);
}
