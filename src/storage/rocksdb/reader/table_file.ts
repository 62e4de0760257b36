/**
 * Reads one of RocksDB's block-based tables, in format 4, from start to end.
 *
 *     table       := stored* footer
 *     footer      := checksumType:u8 metaindex:handle index:handle padding format:u32 magic:u64
 *     stored      := block compression:u8 crc:u32
 *     block       := entry* restart:u32* restartCount:u32
 *     entry       := sharedLength restLength valueLength restOfKey value
 *     index entry := 0 keyLength key handle
 *     handle      := offset size
 *     data key    := key type:u8 sequence:u56
 *
 * Numbers without a type are varints. The metaindex names the filter, which is unused, and the properties.
 *
 * Invariant: a block is used only after its checksum is verified.
 */
import type { Disk, DiskFile } from '../../disk/disk.ts';
import {
  compareWrites,
  corruptFileError,
  Fields,
  maskedCrc,
  openRequired,
  uncompress,
  type Write,
} from './encoding.ts';

const FOOTER_BYTES = 53;
const FORMAT_AND_MAGIC = Buffer.from('04000000f7cff485b741e288', 'hex');
const CRC32C = 1;
const SNAPPY = 1;
const TRAILER_BYTES = 5;
const READ_AHEAD_BYTES = 256 * 1024;
const KEY_SUFFIX_BYTES = 8;

/** A table as the manifest describes it. */
export interface TableFile {
  readonly path: string;
  readonly level: number;
  readonly sizeBytes: number;
  readonly smallest: Write;
}

/** Yields the writes of each data block. @throws KvError CORRUPT; DiskError */
export async function* readTable(disk: Disk, table: TableFile): AsyncGenerator<Write[], void, void> {
  const file = await openRequired(disk, table.path);
  try {
    if (file.sizeBytes() !== table.sizeBytes)
      throw corruptFileError(table.path, 0, `${file.sizeBytes()} bytes, expected ${table.sizeBytes}`);
    const read = rangeReader(file);
    const footer = await read(Math.max(0, table.sizeBytes - FOOTER_BYTES), FOOTER_BYTES);
    if (
      footer.fixed(1) !== CRC32C ||
      !footer.bytes.subarray(-FORMAT_AND_MAGIC.length).equals(FORMAT_AND_MAGIC)
    )
      throw footer.corrupt('damaged footer, or unsupported table format');
    const expected = await readWriteCount(read, await readBlock(read, footer));
    const index = await readBlock(read, footer);
    let count = 0;
    while (index.hasMore) {
      if (index.varint() !== 0) throw index.corrupt('unsupported index encoding');
      index.lengthPrefixed();
      const block = await readBlock(read, index);
      const writes = entriesOf(block).map(([key, value]) => parseWrite(block, key, value));
      if (writes.length === 0) throw block.corrupt('empty data block');
      if (count === 0 && compareWrites(writes[0]!, table.smallest) !== 0)
        throw block.corrupt('the first key differs from the manifest');
      count += writes.length;
      yield writes;
    }
    if (count !== expected) throw index.corrupt(`${count} entries, expected ${expected}`);
  } finally {
    await file.close();
  }
}

export function parseWrite(source: Fields, dataKey: Buffer, value: Buffer | undefined): Write {
  const fields = source.over(dataKey);
  const key = fields.take(Math.max(0, dataKey.length - KEY_SUFFIX_BYTES));
  const isPut = fields.isPut();
  return { key, sequence: fields.fixed(KEY_SUFFIX_BYTES - 1), value: isPut ? value : undefined };
}

/** Also rejects meta blocks that would change the meaning of the data, such as range deletions. */
async function readWriteCount(read: ReadRange, metaindex: Fields): Promise<number> {
  let count: Buffer | undefined;
  for (const [key, handle] of entriesOf(metaindex)) {
    const name = String(key);
    if (name.startsWith('fullfilter.')) continue;
    if (name !== 'rocksdb.properties') throw metaindex.corrupt(`unsupported block ${JSON.stringify(name)}`);
    const properties = entriesOf(await readBlock(read, metaindex.over(handle)));
    count = properties.find(([property]) => String(property) === 'rocksdb.num.entries')?.[1];
  }
  if (count === undefined) throw metaindex.corrupt('missing table properties');
  return metaindex.over(count).varint();
}

type ReadRange = (offset: number, length: number) => Promise<Fields>;

/** Reads ahead, because data blocks follow each other. Bytes that it has returned stay valid. */
function rangeReader(file: DiskFile): ReadRange {
  let ahead = Buffer.alloc(0);
  let start = 0;
  return async (offset, length) => {
    const left = file.sizeBytes() - offset;
    if (length > left) throw corruptFileError(file.path, offset, 'a block extends past the end of the file');
    if (offset < start || offset + length > start + ahead.length) {
      const bytes = Buffer.allocUnsafe(Math.min(left, Math.max(length, READ_AHEAD_BYTES)));
      ahead = bytes.subarray(0, await file.read(bytes, offset));
      start = offset;
    }
    return new Fields(ahead.subarray(offset - start, offset - start + length), file.path, offset);
  };
}

/** Consumes a handle, and returns the entries of its block. */
async function readBlock(read: ReadRange, handle: Fields): Promise<Fields> {
  const offset = handle.varint();
  const size = handle.varint();
  const stored = await read(offset, size + TRAILER_BYTES);
  const body = stored.take(size);
  const compression = stored.fixed(1);
  if (stored.fixed(4) !== maskedCrc(stored.bytes.subarray(0, size + 1)))
    throw stored.corrupt('block checksum mismatch');
  if (compression > SNAPPY) throw stored.corrupt(`unsupported compression ${compression}`);
  const block = compression === SNAPPY ? uncompress(stored.over(body)) : body;
  const end = block.length - 4 * (stored.over(block.subarray(-4)).fixed(4) + 1);
  if (end < 0) throw stored.corrupt('invalid restart count');
  return stored.over(block.subarray(0, end));
}

function entriesOf(block: Fields): [key: Buffer, value: Buffer][] {
  const entries: [Buffer, Buffer][] = [];
  for (let key = Buffer.alloc(0); block.hasMore;) {
    const sharedLength = block.varint();
    const restLength = block.varint();
    const valueLength = block.varint();
    if (sharedLength > key.length) throw block.corrupt('invalid key prefix');
    key = Buffer.concat([key.subarray(0, sharedLength), block.take(restLength)]);
    entries.push([key, block.take(valueLength)]);
  }
  return entries;
}
