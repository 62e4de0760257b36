/**
 * Writes and verifies the small JSON files of a data directory, such as node.json. Each carries a checksum,
 * because a flipped bit can leave valid JSON with a wrong value. For example, `writeChecksummedJson` stores
 * `{ a: 1 }` as `{ "a": 1, "checksum": "..." }`, and `verifyChecksummed` checks and strips that field.
 *
 * The `checksum` field is the hexadecimal CRC-32 of the rest of the document, serialized as JSON without
 * whitespace.
 *
 * Invariant: a file is replaced atomically (write a temporary file, sync, rename, sync the directory), so a
 * crash leaves the old or the new version.
 */
import * as z from 'zod';
import { lazy } from '../../foundation/lazy.ts';
import { crc32 } from '../../storage/crc32.ts';
import type { Disk } from '../../storage/disk/disk.ts';
import { isNewer, newerFormatError } from '../../storage/newer_format.ts';

/** The `checksum` field of a JSON file such as node.json: a CRC-32 as eight hexadecimal digits. */
export const checksumSchema = lazy(() => z.string().regex(/^[0-9a-f]{8}$/));

export function checksumOf(document: object): string {
  return crc32(new TextEncoder().encode(JSON.stringify(document)))
    .toString(16)
    .padStart(8, '0');
}

const checksummedSchema = lazy(() => z.looseObject({ checksum: checksumSchema() }));

/**
 * Verifies the checksum of a parsed document, and validates the rest.
 * @throws Error if either fails
 */
export function verifyChecksummed<T>(parsed: unknown, schema: z.ZodType<T>): T {
  const { checksum, ...document } = checksummedSchema().parse(parsed);
  if (checksum !== checksumOf(document)) throw new Error('checksum mismatch');
  return schema.parse(document);
}

/**
 * The highest valid `formatVersion` of a JSON file. A larger number is not taken for the format of a later
 * release.
 */
const MAX_VERSION = 0xffff;
const versionSchema = lazy(() =>
  z.looseObject({
    formatVersion: z.number().int().min(1).max(MAX_VERSION),
    checksum: checksumSchema().optional(),
  }),
);

/**
 * @throws KvError UNSUPPORTED_VERSION if the format version shows that a later release wrote the document
 * (newer_format.ts)
 */
export function rejectNewerFormat(file: string, parsed: unknown, known: number): void {
  const { data } = versionSchema().safeParse(parsed);
  if (data === undefined) return;
  const { checksum, ...document } = data;
  const holdsWith = (formatVersion: number): boolean =>
    checksumOf({ ...document, formatVersion }) === checksum;
  const found = data.formatVersion;
  if (isNewer({ found, known, checksumMatches: holdsWith })) throw newerFormatError(file, 0, found, known);
}

/**
 * Atomically writes `document` and its checksum to `path`/`name`.
 * REQUIRES: the document has no `checksum` field.
 * @throws DiskError
 */
export function writeChecksummedJson(
  disk: Disk,
  path: string,
  name: string,
  document: object,
): Promise<void> {
  const text = JSON.stringify({ ...document, checksum: checksumOf(document) }, undefined, 2);
  return replaceFile(disk, path, name, new TextEncoder().encode(`${text}\n`));
}

/** Atomically writes `bytes` to `path`/`name`. @throws DiskError */
export async function replaceFile(disk: Disk, path: string, name: string, bytes: Uint8Array): Promise<void> {
  const temporary = `${path}/${name}.new`;
  if (await disk.exists(temporary)) await disk.remove(temporary);
  const file = await disk.open(temporary, 'create');
  try {
    await file.write([bytes], 0);
    await file.sync();
  } finally {
    await file.close();
  }
  await disk.rename(temporary, `${path}/${name}`);
  await disk.syncDirectory(path);
}
