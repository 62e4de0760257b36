/**
 * Encodes keys and values for JSON: as text if they are valid UTF-8, otherwise as base64 with `keyEncoding`
 * or `valueEncoding` set.
 */

import type { z } from 'zod';
import { tryDecodeUtf8 } from '../../../foundation/byte_views.ts';
import type { StoredRecord } from '../../../foundation/record.ts';
import type { KvEvent } from '../../../kv/model/command.ts';
import { userKey } from '../../../kv/model/keyspace.ts';
import { leaseText } from '../../../wire/commands/lease_codec.ts';
import type { Entry, KeyName } from './components.ts';

const base64Of = (bytes: Uint8Array): string =>
  Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('base64');

/** Encodes a user key, which must not include the storage prefix. */
export function keyJson(key: Uint8Array): z.input<typeof KeyName> {
  const text = tryDecodeUtf8(key);
  return text === undefined ? { key: base64Of(key), keyEncoding: 'base64' } : { key: text };
}

function valueJson(value: Uint8Array): Pick<z.input<typeof Entry>, 'value' | 'valueEncoding'> {
  const text = tryDecodeUtf8(value);
  return text === undefined ? { value: base64Of(value), valueEncoding: 'base64' } : { value: text };
}

export function entryJson(record: StoredRecord, keysOnly = false): z.input<typeof Entry> {
  const { value, createRevision, modRevision, version, expiresAtMs, lease } = record;
  return {
    ...keyJson(userKey(record.key)),
    ...(keysOnly ? {} : valueJson(value)),
    createRevision,
    modRevision,
    version,
    ...(expiresAtMs === 0 ? {} : { expiresAtMs }),
    ...(lease === 0n ? {} : { lease: leaseText(lease) }),
  };
}

/** Encodes a watch event. */
export function eventJson({ type, record, previous }: KvEvent): object {
  const json = type === 'put' ? entryJson(record) : keyJson(userKey(record.key));
  return { type, ...json, ...(previous === undefined ? {} : { previous: entryJson(previous) }) };
}
