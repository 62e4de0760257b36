/**
 * Messages between a store and a reader's worker, outside the mailbox: run requests and their outcomes.
 *
 * Structured clone drops a KvError's class and fields, so it is sent as a plain object.
 */
import { type ErrorCode, isError, KvError } from '../../foundation/errors.ts';
import type { ReaderHandle } from './mailbox.ts';

/** Passed to the worker as `workerData`. */
export interface WorkerStart {
  readonly handle: ReaderHandle;
}

/** Asks the worker to run a module. */
export interface RunMessage {
  readonly id: number;
  /** An absolute file: or data: URL. */
  readonly moduleUrl: string;
  readonly args: unknown;
}

export type RunOutcome =
  | { readonly id: number; readonly result: unknown }
  | { readonly id: number; readonly kvError: PlainKvError }
  | { readonly id: number; readonly error: unknown; readonly fields?: object | undefined };

/** The worker's response to a `RunMessage`. */
export type RunReply = RunOutcome & { readonly isReaderClosed: boolean };

/** Returns an error's name and its primitive fields, such as `code`, which structured clone drops. */
export function fieldsOf(error: unknown): object | undefined {
  if (!isError(error)) return undefined;
  const plain = Object.entries(error).filter(([, value]) => /^(string|number|boolean)$/.test(typeof value));
  // A DOMException's name cannot be assigned.
  return error instanceof DOMException
    ? undefined
    : { name: String(error.name), ...Object.fromEntries(plain) };
}

interface PlainKvError {
  readonly code: ErrorCode;
  readonly message: string;
  readonly maybeApplied: boolean;
  readonly details: KvError['details'];
  readonly stack: string | undefined;
}

export function serializeKvError({ code, message, maybeApplied, details, stack }: KvError): PlainKvError {
  return { code, message, maybeApplied, details, stack };
}

export function deserializeKvError({ code, message, maybeApplied, details, stack }: PlainKvError): KvError {
  const error = new KvError(code, message, { maybeApplied, details });
  if (stack !== undefined) error.stack = stack;
  return error;
}
