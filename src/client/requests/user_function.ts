/**
 * Checks a function whose return ends a job, a transaction or an update. One that takes a callback, or a
 * generator, returns before its work is done.
 */
import { invalidArgument } from '../../foundation/errors.ts';

/** Also true of a generator function. Unlike `util.types`, the tag is kept by `bind`. */
export function isGenerator(value: unknown): boolean {
  const tag = (value as { [Symbol.toStringTag]?: unknown } | undefined)?.[Symbol.toStringTag];
  return typeof tag === 'string' && /^(Async)?Generator(Function)?$/.test(tag);
}

/**
 * @param passed How many arguments `call` passes to `work`.
 * @throws KvError INVALID_ARGUMENT
 */
export function checkEndsOnReturn(call: string, work: (...args: never[]) => unknown, passed = 1): void {
  if (isGenerator(work)) throw invalidArgument(`${call} does not run a generator: use an async function`);
  if (work.length > passed)
    throw invalidArgument(
      `${call} passes no callback such as done: remove the function's parameter ${passed + 1}, and return a promise`,
    );
}
