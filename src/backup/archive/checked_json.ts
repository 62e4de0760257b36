/**
 * JSON objects with a checksum, for the parts of an archive that are read without its key. The property
 * `sha256` covers the JSON text of all others. Release 0.2.0 neither writes nor reads it.
 */
import { createHash } from 'node:crypto';
import type * as z from 'zod';
import { KvError } from '../../foundation/errors.ts';
import type { ArchiveTarget } from './archive_target.ts';

const digestOf = (value: object): string => createHash('sha256').update(JSON.stringify(value)).digest('hex');

export const encodeChecked = (value: object): Uint8Array =>
  Buffer.from(`${JSON.stringify({ ...value, sha256: digestOf(value) })}\n`);

export async function readChecked<T extends object>(
  target: ArchiveTarget,
  name: string,
  schema: z.ZodType<T>,
): Promise<T | 'missing' | 'damaged'> {
  try {
    const bytes = await target.get(name);
    if (bytes === undefined) return 'missing';
    const { sha256, ...value } = { ...JSON.parse(Buffer.from(bytes).toString()) } as Record<string, unknown>;
    if (sha256 !== undefined && sha256 !== digestOf(value)) return 'damaged';
    return schema.safeParse(value).data ?? 'damaged';
  } catch (error) {
    if (error instanceof SyntaxError || (error instanceof KvError && error.code === 'CORRUPT'))
      return 'damaged';
    throw error;
  }
}
