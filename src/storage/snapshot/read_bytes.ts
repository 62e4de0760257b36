/** Reads a range of a file. The result is shorter if the file ends first. */
import type { DiskFile } from '../disk/disk.ts';

export async function readBytes(
  file: Pick<DiskFile, 'read'>,
  offset: number,
  length: number,
): Promise<Uint8Array> {
  const bytes = new Uint8Array(length);
  return bytes.subarray(0, await file.read(bytes, offset));
}
