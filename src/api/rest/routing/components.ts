/** The registry of named OpenAPI schemas, and the schemas that most responses share. */
import * as z from 'zod';

export const COMPONENTS = z.registry<{ readonly id: string }>();

export function component<Schema extends z.ZodType>(id: string, schema: Schema): Schema {
  COMPONENTS.add(schema, { id });
  return schema;
}

export const count = z.int().min(0);
export const revision = count.describe('The revision of the store.');
/** A companion field that marks a string as base64-encoded bytes. */
export const encoding = z.literal('base64').optional().describe('Set where the bytes are no UTF-8.');
/** A boolean query parameter. It is true if present without a value. */
export const flag = z
  .stringbool({ truthy: ['', '1', 'true', 'yes', 'on'], falsy: ['0', 'false', 'no', 'off'] })
  .optional()
  .meta({ type: 'boolean' });
export const leaseText = z.string().describe('Hexadecimal.');

export const WriteResponse = component('Written', z.object({ revision }));

export const KeyName = component('KeyName', z.object({ key: z.string(), keyEncoding: encoding }));

export const Entry = component(
  'Entry',
  z.object({
    ...KeyName.shape,
    value: z.string().optional().describe('Missing where only keys were asked for.'),
    valueEncoding: encoding,
    createRevision: count,
    modRevision: count,
    version: count.describe('Writes since the key was created.'),
    expiresAtMs: count.optional().describe('Milliseconds since 1970.'),
    lease: leaseText.optional(),
  }),
);

export const Problem = component(
  'Problem',
  z.object({
    status: z.int(),
    detail: z.string(),
    code: z.string().optional().describe('See docs/errors.md; PRECONDITION_FAILED for 412.'),
    retryable: z.boolean().optional().describe('The same request may succeed later.'),
    maybeApplied: z.boolean().optional().describe('The write may have taken effect all the same.'),
  }),
);
