/** Writes small snapshots in etcd's format, with content that the installed etcd cannot produce. */
import { createHash } from 'node:crypto';
import type { ReadableFile } from '../../../src/transfer/etcd/bolt_file.ts';

export type Entries = readonly (readonly [string | Uint8Array, string | Uint8Array])[];

export const sealed = (pages: Uint8Array): Buffer =>
  Buffer.concat([pages, createHash('sha256').update(pages).digest()]);

export function fileOf(bytes: Buffer): ReadableFile {
  return {
    path: 'etcd.db',
    sizeBytes: () => bytes.length,
    read: async (into, at) => bytes.subarray(at).copy(into),
  };
}

export function revisionKey(revision: number, sub = 0, mark = ''): Buffer {
  const key = Buffer.from(`${'_'.repeat(17)}${mark}`);
  key.writeBigUInt64BE(BigInt(revision), 0);
  key.writeBigUInt64BE(BigInt(sub), 9);
  return key;
}

function leaf(id: number, entries: Entries): Buffer {
  const head = Buffer.alloc(16 + 16 * entries.length);
  head.writeUInt32LE(id, 0);
  head.writeUInt16LE(2, 8);
  head.writeUInt16LE(entries.length, 10);
  const parts = entries.map((entry) => entry.map((part) => Buffer.from(part)));
  let end = head.length;
  for (const [i, [key, value]] of parts.entries()) {
    const at = 16 + 16 * i;
    for (const [field, number] of [end - at, key!.length, value!.length].entries())
      head.writeUInt32LE(number, at + 4 + 4 * field);
    end += key!.length + value!.length;
  }
  return Buffer.concat([head, ...parts.flat()]);
}

/** All buckets are inline, in a root that fills page 2. */
export function boltSnapshot(buckets: Readonly<Record<string, Entries>>, pageBytes = 16_384): Buffer {
  const pages = Buffer.alloc(3 * pageBytes);
  for (const [i, number] of [0xed0cdaed, 2, pageBytes, 0, 2].entries())
    pages.writeUInt32LE(number, 16 + 4 * i);
  const inline = Object.entries(buckets).map(
    ([name, entries]) => [name, Buffer.concat([Buffer.alloc(16), leaf(0, entries)])] as const,
  );
  leaf(2, inline).copy(pages, 2 * pageBytes);
  return sealed(pages);
}
