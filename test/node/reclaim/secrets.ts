/** Writes and removes marked keys and values in every way, and searches all files for the mark. */

import { randomBytes } from 'node:crypto';
import * as assert from 'uvu/assert';
import type { Store } from '../../../src/client/types/store_types.ts';
import { type Disk, DiskError } from '../../../src/storage/disk/disk.ts';
import { decodeFooter, FOOTER_BYTES } from '../../../src/storage/tables/format/format.ts';
import { decodeIndex } from '../../../src/storage/tables/format/index_section.ts';
import { decodedOrThrow } from '../../../src/storage/tables/format/table_file.ts';
import { BlockChecker } from '../../../src/storage/tables/verify_table.ts';
import { until } from '../../support/waiting.ts';

export const SECRET = 'SECRET';
export const PLAIN = { compression: 'none' } as const;
const SIZES = [20, 3_000];
const MAX_BLOCK_BYTES = 1024 * 1024;
let checker: BlockChecker | undefined;

/** The random part keeps a block from sharing the mark with the key before it. */
export const secretKey = (): string => `k/${randomBytes(6).toString('hex')}${SECRET}`;
export const secretValue = (bytes = 20): string => SECRET.padEnd(bytes, SECRET);

/** @param between Runs when all is written and nothing is removed yet. */
export async function writeAndRemove(store: Store, between?: () => Promise<unknown>): Promise<void> {
  const lease = await store.leases.grant({ ttlMs: 600_000 });
  const removals: (() => Promise<unknown>)[] = [() => store.leases.revoke(lease.id)];
  for (const bytes of SIZES) {
    const value = secretValue(bytes);
    const [deleted, returned, read, expired] = [secretKey(), secretKey(), secretKey(), secretKey()];
    await store.put(`kept/${bytes}`, 'k'.repeat(bytes));
    for (const key of [deleted, returned, read, `changed/${bytes}`, `~${SECRET}`, `!${SECRET}`])
      await store.put(key, value);
    await store.put(secretKey(), value, { lease: lease.id });
    await store.put(expired, value, { ttlMs: 20 });
    removals.push(
      () => until(async () => (await store.get(expired)) === undefined),
      ...[deleted, `~${SECRET}`, `!${SECRET}`].map((key) => () => store.delete(key)),
      () => store.txn({ then: [{ type: 'put', key: `changed/${bytes}`, value: 'new', prevKv: true }] }),
      () =>
        store.txn({
          then: [
            { type: 'get', key: read },
            { type: 'delete', key: read },
          ],
        }),
      () => store.txn({ then: [{ type: 'delete', key: returned, prevKv: true }] }),
    );
  }
  await between?.();
  for (const remove of removals) await remove();
}

export async function assertLiveKeys(store: Store): Promise<void> {
  for (const bytes of SIZES) {
    assert.is((await store.get(`kept/${bytes}`))?.length, bytes);
    assert.is((await store.get(`changed/${bytes}`))?.length, 3);
  }
  assert.is(await store.count({ prefix: 'k/' }), 0);
}

/** Returns the files under `path` that hold the mark. */
export async function holders(disk: Disk, path: string): Promise<string[]> {
  const names = await disk.list(path).catch(ifDiskError);
  if (names !== undefined)
    return (await Promise.all(names.map((name) => holders(disk, `${path}/${name}`)))).flat();
  const bytes = await disk.readFile(path).catch(ifDiskError);
  if (bytes === undefined) return [];
  return textsOf(bytes).some((text) => text.includes(SECRET)) ? [path] : [];
}

/** Returns all that a search of a file must cover. */
export const textsOf = (file: Uint8Array): string[] =>
  [file, ...keysAndValuesOf(file)].map((part) => Buffer.from(part).toString('latin1'));

/**
 * Decodes a table, whatever its name. Its file may not show the mark: a key omits what it shares with the key
 * before it, and a reclaim may compress blocks even in a store that does not.
 */
function keysAndValuesOf(file: Uint8Array): Uint8Array[] {
  const footer = decodeFooter(file.subarray(-FOOTER_BYTES), file.length);
  if (!footer.ok) return [];
  const { indexOffset, indexLength, filterOffset } = footer.value;
  const section = file.subarray(indexOffset, indexOffset + indexLength);
  const index = decodedOrThrow('table', indexOffset, decodeIndex(section, filterOffset));
  checker ??= new BlockChecker(
    { windowBytes: MAX_BLOCK_BYTES, payloadBytes: MAX_BLOCK_BYTES },
    undefined,
    'release',
  );
  const parts: Uint8Array[] = [];
  for (let at = 0; at < index.count; at++) {
    const block = file.subarray(index.offset(at), index.offset(at) + index.length(at));
    const records = checker.recordsOf(block, index.blockCrc(at));
    assert.ok(records, 'cannot search a damaged block');
    for (const { key, value } of records) parts.push(key, value);
  }
  return parts;
}

/** A file cannot be listed, and a socket cannot be read. */
function ifDiskError(error: unknown): undefined {
  if (!(error instanceof DiskError)) throw error;
}
