/**
 * Adds the affected keys and the remedy to the error of a damaged table.
 *
 * Invariant: only a caller that may read the keys gets their names. They hold no semicolon, so that
 * `withoutKeyNames` finds their end.
 */
import { KvError } from '../errors.ts';

export const MAX_NAMED_KEYS = 10;
const MAX_SHOWN_BYTES = 80;

/** Quotes a user's key, escaped and truncated. */
export function quotedKey(key: Uint8Array): string {
  const escaped = String.fromCharCode(...key.subarray(0, MAX_SHOWN_BYTES)).replace(
    /[^ -~]|["\\;]/g,
    (character) => `\\x${character.charCodeAt(0).toString(16).padStart(2, '0')}`,
  );
  return `"${escaped}"${key.length > MAX_SHOWN_BYTES ? '...' : ''}`;
}

/** Takes stored keys. The store's own, which begin with 0, precede those of users. */
export function keySpanText(smallest: Uint8Array, largest: Uint8Array): string {
  if (!largest[0]) return 'the index of leases and expiries';
  return `some ${smallest[0] ? `from ${quotedKey(smallest.subarray(1))}` : 'up'} to ${quotedKey(largest.subarray(1))}`;
}

export function keyListText(quoted: Iterable<string>): string {
  const list = [...quoted].join(', ');
  return list && `${list}, and maybe more`;
}

export function withSalvageAdvice(error: KvError, keys = '', path = 'DIRECTORY'): KvError {
  const advice = `on a single node, stop the store and run "kvorum check --salvage ${path}", which keeps all that is intact and lists the lost keys`;
  const message = `${error.message}${keys && `; unreadable keys: ${keys}`}; ${advice}`;
  return new KvError(error.code, message, { cause: error, details: error.details });
}

export const withoutKeyNames = (message: string): string => message.replace(/; unreadable keys: [^;]*/g, '');
