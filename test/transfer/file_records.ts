/** Reads files that a test holds in memory. */
import { type FileOptions, fileSource } from '../../src/transfer/files/file_source.ts';
import type { RecordSource, TransferRecord } from '../../src/transfer/records.ts';

export function sourceOf(
  file: string | Uint8Array,
  options: FileOptions = {},
  chunkBytes = 1 << 16,
): RecordSource {
  const bytes = Buffer.from(file);
  async function* chunks(): AsyncIterable<Uint8Array> {
    for (let at = 0; at < bytes.length; at += chunkBytes) yield bytes.subarray(at, at + chunkBytes);
  }
  return fileSource('file', chunks, options);
}

export const groupsOf = (source: RecordSource): AsyncIterable<readonly TransferRecord[]> =>
  source.read(new AbortController().signal);

/** Returns each record's key and value. */
export async function pairsOf(source: RecordSource): Promise<string[][]> {
  const pairs: string[][] = [];
  for await (const group of groupsOf(source))
    for (const { key, value } of group) pairs.push([key, value].map((part) => Buffer.from(part).toString()));
  return pairs;
}
