/**
 * Small JSON files of the data directory that carry a checksum.
 *
 *     file := document with `checksum`: the CRC-32, in hexadecimal, of the document without it as JSON without spaces
 *
 * Invariants: a file is replaced whole (written under a temporary name, synced, renamed, directory synced), so that after a crash the old one or the new one is there.
 */
import * as z from 'zod';
import { crc32 } from '../../storage/crc32.ts';
import type { Disk } from '../../storage/disk/disk.ts';
import { isNewer, newerFormat } from '../../storage/newer_format.ts';

/** For the schemas of such files. */
export const checksumSchema = z.string().regex(/^[0-9a-f]{8}$/);

export function checksumOf(document: object): string {
  return crc32(new TextEncoder().encode(JSON.stringify(document)))
    .toString(16)
    .padStart(8, '0');
}

/** Above it, a number is no version. */
const MAX_VERSION = 0xffff;
const versionSchema = z.looseObject({
  formatVersion: z.number().int().min(1).max(MAX_VERSION),
  checksum: checksumSchema.optional(),
});

/** @throws KvError UNSUPPORTED_VERSION for a document of a later release, where only its format version tells: newer_format.ts */
export function refuseNewer(file: string, given: unknown, known: number): void {
  const { data } = versionSchema.safeParse(given);
  if (data === undefined) return;
  const { checksum, ...document } = data;
  const holdsWith = (formatVersion: number): boolean =>
    checksumOf({ ...document, formatVersion }) === checksum;
  const found = data.formatVersion;
  if (isNewer({ found, known, holdsWith })) throw newerFormat(file, 0, found, known);
}

/** Replaces `path`/`name`. REQUIRES: the document has no `checksum`. @throws DiskError */
export async function writeSealedJson(
  disk: Disk,
  path: string,
  name: string,
  document: object,
): Promise<void> {
  const temporary = `${path}/${name}.new`;
  if (await disk.exists(temporary)) await disk.remove(temporary);
  const file = await disk.open(temporary, 'create');
  try {
    const sealed = { ...document, checksum: checksumOf(document) };
    await file.write([new TextEncoder().encode(`${JSON.stringify(sealed, undefined, 2)}\n`)], 0);
    await file.sync();
  } finally {
    await file.close();
  }
  await disk.rename(temporary, `${path}/${name}`);
  await disk.syncDirectory(path);
}
