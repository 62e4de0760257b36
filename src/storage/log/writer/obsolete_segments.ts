/**
 * Deletes or recycles segments that are no longer part of the log.
 *
 * Invariants:
 * - Segments are removed oldest first, and each removal is durable before the next, so a crash leaves no gap.
 * - A removal that fails with NO_SPACE is retried with the next removal or at the next start.
 */
import type { Disk } from '../../disk/disk.ts';
import { removeFile } from '../recovery/recovery.ts';
import type { Segment } from '../segments/segment.ts';
import { isNoSpace } from '../segments/storage_failure.ts';
import type { SegmentSpace } from './segment_space.ts';

export class ObsoleteSegments {
  readonly #disk: Disk;
  readonly #path: string;
  readonly #space: SegmentSpace;
  readonly #segments: Segment[] = [];

  /** @param path the log's directory */
  constructor(disk: Disk, path: string, space: SegmentSpace) {
    this.#disk = disk;
    this.#path = path;
    this.#space = space;
  }

  /**
   * REQUIRES: the record or header that makes these segments obsolete is durable.
   * @throws DiskError
   */
  async remove(segments: readonly Segment[]): Promise<void> {
    this.#segments.push(...segments);
    try {
      for (let segment = this.#segments[0]; segment !== undefined; segment = this.#segments[0]) {
        await this.#space.release(segment);
        if (this.#space.recycles) await this.#space.files.keep(segment);
        else await removeFile(this.#disk, this.#path, segment.file.path, segment.file);
        this.#segments.shift();
      }
    } catch (error) {
      if (!isNoSpace(error)) throw error;
    }
  }

  async close(): Promise<void> {
    for (const segment of this.#segments) await segment.file.close();
    await this.#space.files.clear();
  }
}
