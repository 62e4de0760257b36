/**
 * Words a denial: the user, the missing right, and what the request asked for.
 *
 * Invariants:
 * - A denial names no key that the request did not hold. For the keys of a lease, it names the lease.
 * - Its message and details are short and free of control characters, because logs and headers carry them.
 */

import { bufferOf, tryDecodeUtf8 } from '../../foundation/encoding/byte_views.ts';
import { decodeTuple, partText, tupleText } from '../../foundation/encoding/tuple_format.ts';
import { bytesBelow, STRING_TAG } from '../../foundation/encoding/tuple_layout.ts';
import { shortened } from '../../foundation/errors.ts';
import { escapeJson, oneLine } from '../../foundation/observability/text_lines.ts';
import { keyAfter, leaseText } from '../../foundation/record.ts';
import type { Refusal } from '../model/command.ts';
import { equalKeys, prefixEnd, USER_SPACE_END, userKey } from '../model/keyspace.ts';

export type KeyPermission = 'read' | 'write';

const MAX_NAME_LENGTH = 200;
/** Bounds the work for a key that has not been checked against the limits yet. */
const MAX_SHOWN_BYTES = 4_096;

export function denial(user: string, right: string, details: Readonly<Record<string, string>>): Refusal {
  const { quoted, bare } = textName(user);
  const message = `permission denied: user ${quoted} requires ${right}`;
  return { code: 'PERMISSION_DENIED', message, details: { user: bare, ...details } };
}

export const rootDenial = (user: string, operation: string): Refusal =>
  denial(user, `the root role to ${operation}`, { role: 'root' });

export function leaseDenial(user: string, permission: KeyPermission, id: bigint): Refusal {
  const lease = leaseText(id);
  return denial(user, `${permission} permission on all keys of the lease ${lease}`, { permission, lease });
}

/** Denies the stored keys [key, end), or `key` if there is no `end`. */
export function keysDenial(
  user: string,
  permission: KeyPermission,
  key: Uint8Array,
  end: Uint8Array | undefined,
): Refusal {
  const on = (keys: string, details: Record<string, string>): Refusal =>
    denial(user, `${permission} permission on ${keys}`, { permission, ...details });
  const prefix = end && prefixOf(key, end);
  const { quoted, bare } = keyName(prefix ?? key);
  if (prefix !== undefined) return on(bare === '' ? 'all keys' : `the prefix ${quoted}`, { prefix: bare });
  if (end === undefined || equalKeys(end, keyAfter(key))) return on(`the key ${quoted}`, { key: bare });
  if (equalKeys(end, USER_SPACE_END)) return on(`the keys from ${quoted}`, { start: bare });
  const last = keyName(end);
  return on(`the keys from ${quoted} to ${last.quoted}`, { start: bare, end: last.bare });
}

/** Returns the bytes or the tuple whose extensions form the range, if there are any. */
function prefixOf(start: Uint8Array, end: Uint8Array): Uint8Array | undefined {
  if (Math.max(start.length, end.length) > MAX_SHOWN_BYTES) return undefined;
  if (equalKeys(end, prefixEnd(start) ?? USER_SPACE_END)) return start;
  const tuple = end.subarray(0, -1);
  const below = bytesBelow(tuple);
  return equalKeys(end, below.end) && (equalKeys(start, below.start) || equalKeys(start, tuple))
    ? tuple
    : undefined;
}

interface Name {
  /** For the message. */
  readonly quoted: string;
  /** For the details. */
  readonly bare: string;
}

const nameOf = (quoted: string, bare = escapeJson(quoted)): Name => ({
  quoted: shortened(escapeJson(quoted), MAX_NAME_LENGTH),
  bare: shortened(bare, MAX_NAME_LENGTH),
});
const textName = (text: string): Name => nameOf(JSON.stringify(text), oneLine(text));

function keyName(stored: Uint8Array): Name {
  const key = userKey(stored).subarray(0, MAX_SHOWN_BYTES);
  const tuple = printable(key) === undefined ? withTuple(key) : undefined;
  if (tuple !== undefined) return nameOf(tuple);
  return textName(tryDecodeUtf8(key) ?? `base64:${bufferOf(key).toString('base64')}`);
}

function printable(bytes: Uint8Array): string | undefined {
  const text = tryDecodeUtf8(bytes);
  return text === undefined || /\p{Cc}/u.test(text) ? undefined : text;
}

/** Formats a tuple, also amid what a view, a lock or a bound adds: `"shop/" + ["users", 7] + 0xff`. */
function withTuple(key: Uint8Array): string | undefined {
  const whole = decodeTuple(key);
  if (whole !== undefined) return tupleText(whole);
  const start = key.indexOf(STRING_TAG.charCodeAt(0));
  if (start < 0) return undefined;
  const other = (bytes: Uint8Array): string[] =>
    bytes.length === 0 ? [] : [partText(printable(bytes) ?? bytes)];
  for (const end of [key.length, key.length - 1, key.lastIndexOf(0) + 1]) {
    const parts = decodeTuple(key.subarray(start, end));
    if (parts?.length)
      return [...other(key.subarray(0, start)), tupleText(parts), ...other(key.subarray(end))].join(' + ');
  }
  return undefined;
}
