/**
 * Reads the buckets of a bbolt database as etcd saves it in a snapshot: pages, then their SHA-256. Integers
 * are little-endian.
 *
 *     page    := id:u64 flags:u16 count:u16 overflow:u32 element*      takes 1 + overflow pages
 *     meta    := magic:u32 version:u32 pageSize:u32 flags:u32 root:u64 ...       the content of page 0
 *     branch  := at:u32 keyBytes:u32 child:u64                         flags 1; `at` counts from the element
 *     leaf    := flags:u32 at:u32 keyBytes:u32 valueBytes:u32          flags 2; the value follows the key
 *     bucket  := root:u64 sequence:u64 [page]                          a value of the root; root 0: inline
 *
 * Invariants:
 * - Nothing is returned from a file whose checksum is wrong.
 * - A walk holds one page per level, and reads no more bytes than the file has, whatever its pointers say.
 */
import { bufferOf } from '../../foundation/encoding/byte_views.ts';
import { corruptFile, type KvError } from '../../foundation/errors.ts';
import type { DiskFile } from '../../storage/disk/disk.ts';
import { verifyDigest } from '../../storage/snapshot/portable_file.ts';
import { readBytes } from '../../storage/snapshot/snapshot_reader.ts';
import { ALIGNMENT_BYTES, DIGEST_BYTES } from '../../storage/snapshot/trailer.ts';

export type ReadableFile = Pick<DiskFile, 'path' | 'read' | 'sizeBytes'>;

export interface BoltEntry {
  readonly key: Buffer;
  readonly value: Buffer;
}

const MAGIC = 0xed0cdaed;
const FORMAT_VERSION = 2;
const HEADER_BYTES = 16;
const ELEMENT_BYTES = 16;
const META_BYTES = 80;
const [BRANCH, LEAF] = [1, 2];
/** A leaf holds a few values, each of at most etcd's request size. */
const MAX_NODE_BYTES = 128 * 1024 * 1024;
const MAX_DEPTH = 32;

export async function isBoltFile(file: ReadableFile): Promise<boolean> {
  const head = bufferOf(await readBytes(file, 0, HEADER_BYTES + 4));
  return head.length === HEADER_BYTES + 4 && head.readUInt32LE(HEADER_BYTES) === MAGIC;
}

export class BoltFile {
  /** The SHA-256 of the pages. */
  readonly digest: Uint8Array;
  readonly #file: ReadableFile;
  readonly #pageBytes: number;
  readonly #buckets = new Map<string, Buffer>();

  private constructor(file: ReadableFile, digest: Uint8Array, pageBytes: number) {
    this.#file = file;
    this.digest = digest;
    this.#pageBytes = pageBytes;
  }

  /**
   * Verifies the whole file, and finds the named buckets.
   * @throws KvError CORRUPT
   */
  static async open(file: ReadableFile, bucketNames: readonly string[]): Promise<BoltFile> {
    const digest = await verifiedDigest(file);
    // A snapshot has the same root in both meta pages.
    const meta = bufferOf(await readBytes(file, 0, META_BYTES));
    const [version, pageBytes] = [meta.readUInt32LE(20), meta.readUInt32LE(24)];
    if (version !== FORMAT_VERSION || pageBytes === 0 || pageBytes % ALIGNMENT_BYTES !== 0)
      throw corruptFile(file.path, 20, `unknown bbolt format: version ${version}, page size ${pageBytes}`);
    const bolt = new BoltFile(file, digest, pageBytes);
    const budget = { bytes: file.sizeBytes() };
    const root = await bolt.#readNode(meta.readBigUInt64LE(32), budget);
    for await (const entries of bolt.#walk(root, false, budget, 0))
      for (const { key, value } of entries)
        if (bucketNames.includes(key.toString())) bolt.#buckets.set(key.toString(), value);
    return bolt;
  }

  has(bucket: string): boolean {
    return this.#buckets.has(bucket);
  }

  /**
   * Yields a bucket's entries in key order, leaf by leaf. A missing bucket has none.
   * @param reverse Reverses the order of the leaves, but not of their entries.
   * @throws KvError CORRUPT
   */
  async *leaves(bucket: string, reverse = false): AsyncGenerator<BoltEntry[], void, void> {
    const value = this.#buckets.get(bucket);
    if (value === undefined) return;
    if (value.length < HEADER_BYTES) throw this.damaged(`the bucket ${bucket} has no header`);
    const budget = { bytes: this.#file.sizeBytes() };
    const root = value.readBigUInt64LE(0);
    const node = root === 0n ? value.subarray(HEADER_BYTES) : await this.#readNode(root, budget);
    yield* this.#walk(node, reverse, budget, 0);
  }

  damaged(what: string, offset = 0): KvError {
    return corruptFile(this.#file.path, offset, `invalid snapshot of etcd: ${what}`);
  }

  async *#walk(
    node: Buffer,
    reverse: boolean,
    budget: { bytes: number },
    depth: number,
  ): AsyncGenerator<BoltEntry[], void, void> {
    const [flags, count] =
      node.length < HEADER_BYTES ? [0, 0] : [node.readUInt16LE(8), node.readUInt16LE(10)];
    if ((flags !== BRANCH && flags !== LEAF) || HEADER_BYTES + count * ELEMENT_BYTES > node.length)
      throw this.damaged('a page is neither a branch nor a leaf');
    if (depth > MAX_DEPTH) throw this.damaged('the pages form a cycle');
    const elements = Array.from({ length: count }, (_, i) => HEADER_BYTES + i * ELEMENT_BYTES);
    if (flags === BRANCH) {
      for (const at of reverse ? elements.reverse() : elements)
        yield* this.#walk(
          await this.#readNode(node.readBigUInt64LE(at + 8), budget),
          reverse,
          budget,
          depth + 1,
        );
      return;
    }
    let end = 0;
    yield elements.map((at) => {
      const keyAt = at + node.readUInt32LE(at + 4);
      const valueAt = keyAt + node.readUInt32LE(at + 8);
      const overlaps = keyAt < end;
      end = valueAt + node.readUInt32LE(at + 12);
      if (overlaps || end > node.length) throw this.damaged('an entry is outside its place in the page');
      return { key: node.subarray(keyAt, valueAt), value: node.subarray(valueAt, end) };
    });
  }

  async #readNode(id: bigint, budget: { bytes: number }): Promise<Buffer> {
    const offset = Number(id) * this.#pageBytes;
    const read = async (length: number): Promise<Buffer> => {
      if (offset + length > this.#file.sizeBytes() || length > Math.min(budget.bytes, MAX_NODE_BYTES))
        throw this.damaged(`page ${id} is outside the file, too large, or used twice`);
      return bufferOf(await readBytes(this.#file, offset, length));
    };
    let node = await read(this.#pageBytes);
    if (node.readBigUInt64LE(0) !== id) throw this.damaged(`page ${id} has another number`, offset);
    const overflow = node.readUInt32LE(12);
    if (overflow > 0) node = await read((1 + overflow) * this.#pageBytes);
    budget.bytes -= node.length;
    return node;
  }
}

async function verifiedDigest(file: ReadableFile): Promise<Uint8Array> {
  const end = file.sizeBytes() - DIGEST_BYTES;
  if (end <= 0 || end % ALIGNMENT_BYTES !== 0)
    throw corruptFile(
      file.path,
      file.sizeBytes(),
      'this file of etcd ends without a checksum: it is cut short, or is a copy of member/snap/db. Save one with "etcdctl snapshot save"',
    );
  return verifyDigest(file, 'the snapshot of etcd does not match its SHA-256: save or copy it again');
}
