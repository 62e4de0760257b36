/** Changes a table's bytes and keeps its checksums valid. */
import { crc32 } from '../../../src/storage/crc32.ts';
import {
  decodeFooter,
  encodeFooter,
  FOOTER_BYTES,
  footerVersion,
  sealSection,
  sectionCrc,
  sectionsCrc,
  type TableFooter,
} from '../../../src/storage/tables/format/format.ts';
import { unwrap } from './table_kit.ts';

export const INDEX_HEADER_BYTES = 8;
export const INDEX_ENTRY_BYTES = 40;

export interface ForgedTable {
  readonly file: Uint8Array;
  readonly footer: TableFooter;
  /** A writable view of the index section. */
  readonly index: DataView;
  readonly count: number;
}

/** Recomputes the checksums after a change. */
export function fixChecksums({ file, footer, index, count }: ForgedTable, blocks: boolean): Uint8Array {
  const section = (at: number, length: number): Uint8Array => file.subarray(at, at + length);
  if (blocks) {
    for (let block = 0; block < count; block++) {
      const at = INDEX_HEADER_BYTES + block * INDEX_ENTRY_BYTES;
      const offset = index.getUint32(at + 8, true);
      const end = offset + index.getUint32(at + 12, true) - 4;
      const crc = crc32(file.subarray(offset, end));
      new DataView(file.buffer, file.byteOffset).setUint32(end, crc, true);
      index.setUint32(at + 24, crc, true);
    }
  }
  const crcs = [
    sectionCrc(sealSection(section(footer.filterOffset, footer.filterLength))),
    sectionCrc(sealSection(section(footer.indexOffset, footer.indexLength))),
    sectionCrc(sealSection(section(footer.propertiesOffset, footer.propertiesLength))),
  ] as const;
  const version = footerVersion(file.subarray(-FOOTER_BYTES));
  file.set(
    encodeFooter({ ...footer, sectionsCrc: sectionsCrc(...crcs) }, version),
    file.length - FOOTER_BYTES,
  );
  return file;
}

export function forgedTable(file: Uint8Array): ForgedTable {
  const footer = unwrap(decodeFooter(file.subarray(file.length - FOOTER_BYTES), file.length));
  const index = new DataView(file.buffer, file.byteOffset + footer.indexOffset, footer.indexLength);
  return { file, footer, index, count: index.getUint32(0, true) };
}
