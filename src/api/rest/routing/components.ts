/**
 * The registry of named OpenAPI schemas, the schemas that most responses share, and their encoders.
 *
 * Keys and values are text if they are valid UTF-8, otherwise base64 with `keyEncoding` or `valueEncoding`
 * set.
 */

import * as z from 'zod';
import { tryDecodeUtf8 } from '../../../foundation/encoding/byte_views.ts';
import type { StoredRecord } from '../../../foundation/record.ts';
import type { KvEvent, Operation } from '../../../kv/model/command.ts';
import { userKey } from '../../../kv/model/keyspace.ts';
import { resolvePut } from '../../../kv/model/revision_keys.ts';
import { leaseText as textOf } from '../../../wire/commands/lease_codec.ts';

export const COMPONENTS = z.registry<{ readonly id: string }>();

export function component<Schema extends z.ZodType>(id: string, schema: Schema): Schema {
  COMPONENTS.add(schema, { id });
  return schema;
}

export const wholeNumber = z
  .string()
  .refine((input) => /^\d+$/.test(input) && Number.isSafeInteger(Number(input)), 'a whole number')
  .transform(Number)
  .meta({ type: 'integer', minimum: 0 });

export const count = z.int().min(0);
export const revision = count.describe('The revision of the store.');
/** A companion field that marks a string as base64-encoded bytes. */
export const encoding = z.literal('base64').optional().describe('Set if the bytes are not valid UTF-8.');
const YES = /^(|1|t|true|y|yes|on)$/i;
const NO = /^(0|f|false|n|no|off)$/i;
/** A boolean query parameter. It is true if present without a value. */
export const flag = z
  .string()
  .refine((text) => YES.test(text) || NO.test(text), 'true or false')
  .transform((text) => YES.test(text))
  .optional()
  .meta({ type: 'boolean' });
export const raw = z.boolean().optional().describe('Allows keys of a collection, and bypasses its indexes.');
export const leaseText = z.string().describe('Hexadecimal.');

export const WriteResponse = component('Written', z.object({ revision }));

export const KeyName = component('KeyName', z.object({ key: z.string(), keyEncoding: encoding }));

export const APPENDS_REVISION =
  'Appends the revision of the write to the key, as 16 digits; a tuple gets them as a further string part.';
/** The fields in which the answer to a put with `appendRevision` names its key. */
export const APPENDED_KEY = {
  key: z.string().optional().describe('With appendRevision: the new key.'),
  keyEncoding: encoding,
};

export const Entry = component(
  'Entry',
  z.object({
    ...KeyName.shape,
    value: z.string().optional().describe('Absent if only keys were requested.'),
    valueEncoding: encoding,
    createRevision: count,
    modRevision: count,
    version: count.describe('Number of writes since the key was created.'),
    expiresAtMs: count.optional().describe('Unix time in milliseconds.'),
    lease: leaseText.optional(),
  }),
);

export const Problem = component(
  'Problem',
  z.object({
    status: z.int(),
    detail: z.string(),
    code: z
      .string()
      .optional()
      .describe('Error code from docs/reference/errors.md, or PRECONDITION_FAILED for status 412.'),
    retryable: z.boolean().optional().describe('The same request may succeed later.'),
    maybeApplied: z.boolean().optional().describe('The write may have been applied despite the error.'),
    details: z
      .record(z.string(), z.string())
      .optional()
      .describe('With PERMISSION_DENIED: the user, the missing right and the keys.'),
  }),
);

const base64Of = (bytes: Uint8Array): string =>
  Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('base64');

/** Encodes a user key, which must not include the storage prefix. */
export function keyJson(key: Uint8Array): z.input<typeof KeyName> {
  const text = tryDecodeUtf8(key);
  return text === undefined ? { key: base64Of(key), keyEncoding: 'base64' } : { key: text };
}

/** Returns the fields of `APPENDED_KEY` for an operation that has run at `revision`. */
export function appendedKeyJson(
  operation: Operation | undefined,
  revision: number,
): z.input<typeof KeyName> | undefined {
  if (operation?.type !== 'put' || !operation.appendRevision) return undefined;
  return keyJson(userKey(resolvePut(operation, revision).key));
}

/** JSON omits the undefined fields. Object spreads would make a large response several times slower. */
export function entryJson(record: StoredRecord, keysOnly = false): z.input<typeof Entry> {
  const { value, createRevision, modRevision, version, expiresAtMs, lease } = record;
  const { key, keyEncoding } = keyJson(userKey(record.key));
  const text = keysOnly ? undefined : tryDecodeUtf8(value);
  const isBinary = !keysOnly && text === undefined;
  return {
    key,
    keyEncoding,
    value: isBinary ? base64Of(value) : text,
    valueEncoding: isBinary ? 'base64' : undefined,
    createRevision,
    modRevision,
    version,
    expiresAtMs: expiresAtMs === 0 ? undefined : expiresAtMs,
    lease: lease === 0n ? undefined : textOf(lease),
  };
}

/** Encodes a watch event. */
export function eventJson({ type, record, previous }: KvEvent): object {
  const json = type === 'put' ? entryJson(record) : keyJson(userKey(record.key));
  return { type, ...json, previous: previous && entryJson(previous) };
}
