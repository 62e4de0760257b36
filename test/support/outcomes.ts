/**
 * Reports how a call ends. An error that is not a KvError fails the test, except in `codeOrMessageOf` and
 * `thrownBy`.
 */
import * as assert from 'uvu/assert';
import { type ErrorCode, KvError } from '../../src/foundation/errors.ts';

type Work = Promise<unknown> | (() => unknown);

/** The error of a call, or undefined if the call succeeds. */
export async function failureIfAny(work: Work): Promise<KvError | undefined> {
  try {
    await (typeof work === 'function' ? work() : work);
    return undefined;
  } catch (error) {
    if (error instanceof KvError) return error;
    throw error;
  }
}

export function failureIfAnySync(work: () => unknown): KvError | undefined {
  try {
    work();
    return undefined;
  } catch (error) {
    if (error instanceof KvError) return error;
    throw error;
  }
}

/** The error code of a call, or 'fine' if the call succeeds. */
export async function codeOf(work: Work): Promise<string> {
  return (await failureIfAny(work))?.code ?? 'fine';
}

export function codeOfSync(work: () => unknown): string {
  return failureIfAnySync(work)?.code ?? 'fine';
}

/** Like `codeOf`, but returns any other error as a string. */
export function codeOrMessageOf(work: Work): Promise<string> {
  return codeOf(work).catch(String);
}

/** The error of a call that must fail. */
export async function failureOf(work: Work): Promise<KvError> {
  return requireFailure(await failureIfAny(work));
}

export function failureOfSync(work: () => unknown): KvError {
  return requireFailure(failureIfAnySync(work));
}

/** The error of a call that must fail with `code`. */
export async function rejects(work: Work, code: ErrorCode): Promise<KvError> {
  const error = await failureOf(work);
  assert.is(error.code, code, error.message);
  return error;
}

/** Returns the value that a call throws, or undefined if the call succeeds. */
export async function thrownBy(work: Work): Promise<unknown> {
  try {
    await (typeof work === 'function' ? work() : work);
    return undefined;
  } catch (error) {
    return error;
  }
}

export function isProtocolError(error: unknown): boolean {
  return error instanceof KvError && error.code === 'PROTOCOL';
}

function requireFailure(error: KvError | undefined): KvError {
  if (error === undefined) throw new Error('the call did not fail');
  return error;
}
