/**
 * An input table of a compaction. It is open only while the merge reads it.
 *
 * Invariants:
 * - A file that does not match its `TableInfo` is reported as corrupt.
 * - The index is validated before any block is read.
 */
import { corruptFile } from '../../../foundation/errors.ts';
import type { Disk } from '../../disk/disk.ts';
import { type Decoded, decodeFooter, FOOTER_BYTES, type TableInfo, tablePath } from '../format/format.ts';
import { decodeIndex } from '../format/index_section.ts';
import { decodedOrThrow } from '../format/table_damage.ts';
import { type ReadableFile, TableFile } from '../format/table_file.ts';
import type { ReadableTable, TableSource } from './merge_input.ts';

export class InputTable implements TableSource {
  readonly info: TableInfo;
  readonly #disk: Disk;
  readonly #path: string;
  readonly #sync: boolean;
  #file: ReadableFile | undefined;

  constructor(disk: Disk, directory: string, info: TableInfo, sync: boolean) {
    this.info = info;
    this.#disk = disk;
    this.#path = tablePath(directory, info.fileNumber);
    this.#sync = sync;
  }

  /** @throws KvError CORRUPT; DiskError when the file cannot be opened */
  async open(): Promise<ReadableTable> {
    const file = new TableFile(await this.#disk.open(this.#path, 'read'));
    this.#file = file;
    const { fileBytes, fileNumber } = this.info;
    const sizeBytes = file.sizeBytes();
    const footerAt = sizeBytes - FOOTER_BYTES;
    if (sizeBytes !== fileBytes || footerAt < 0)
      throw corruptFile(this.#path, sizeBytes, `the file has ${sizeBytes} B instead of ${fileBytes} B`);
    const footer = this.#unwrap(
      decodeFooter(await this.#read(file, footerAt, FOOTER_BYTES), sizeBytes),
      footerAt,
    );
    if (footer.fileNumber !== fileNumber)
      throw corruptFile(this.#path, footerAt, `the file is table ${footer.fileNumber}`);
    const section = await this.#read(file, footer.indexOffset, footer.indexLength);
    const index = this.#unwrap(decodeIndex(section, footer.filterOffset), footer.indexOffset);
    return { file, index };
  }

  close(): void {
    const file = this.#file;
    this.#file = undefined;
    // Ignore close errors: the file is read-only, and the descriptor is released either way.
    file?.close().then(undefined, () => undefined);
  }

  async #read(file: ReadableFile, offset: number, length: number): Promise<Uint8Array> {
    const bytes = new Uint8Array(length);
    const count = this.#sync ? file.readSync(bytes, offset) : await file.read(bytes, offset);
    if (count < length) throw corruptFile(this.#path, offset + count, 'the file ends too early');
    return bytes;
  }

  #unwrap<T>(decoded: Decoded<T>, offset: number): T {
    return decodedOrThrow(this.#path, offset, decoded);
  }
}
