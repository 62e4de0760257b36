/**
 * Puts the functions that await a call into the stack of its error, at no cost to a call that succeeds.
 *
 * An error that is decoded in a socket's callback has only the socket's frames. V8 adds the awaiting
 * functions to a stack that is captured in a promise's reaction, by following the chain of promises. It stops
 * at a promise with several reactions, and at one that a callback settles.
 */
import { KvError } from '../errors.ts';

/** The layers alone can fill the default limit of ten. */
const OWN_FRAMES = 30;
const FRAME = '\n    at ';

function withLongStack<T>(create: () => T): T {
  const limit = Error.stackTraceLimit;
  // An assignment would throw where the intrinsics are frozen.
  if (limit > 0) Reflect.set(Error, 'stackTraceLimit', limit + OWN_FRAMES);
  const created = create();
  Reflect.set(Error, 'stackTraceLimit', limit);
  return created;
}

/**
 * Resolve a call's promise with this in place of rejecting it. It rejects with a copy, because several calls
 * may fail with one error.
 */
export async function failureForCaller(error: unknown): Promise<never> {
  // The call's promise adopts this one in the microtask between these two.
  await undefined;
  await undefined;
  throw error instanceof KvError ? withLongStack(() => new KvError(error.code, error.message, error)) : error;
}

/** Adds the frames that a KvError lacks. Call it in a `catch` after a point where V8 stops. */
export function withCallerStack<T>(error: T): T {
  if (!(error instanceof KvError)) return error;
  const [known, current] = [error.stack, withLongStack(() => new Error()).stack];
  if (typeof known !== 'string' || typeof current !== 'string') return error;
  const callers = current
    .split(FRAME)
    .filter((frame) => frame.startsWith('async ') && !known.includes(frame));
  Reflect.set(error, 'stack', [known, ...callers].join(FRAME));
  return error;
}

/** The handler for a promise that has another reaction. */
export function rethrowWithCallerStack(error: unknown): never {
  throw withCallerStack(error);
}
