/**
 * Creates the files of segments, and recycles obsolete ones. Overwriting a file allocates no blocks and no
 * pages, so appends and their syncs are cheaper. The benchmark case that it serves is `cluster put 256`.
 *
 * Invariants:
 * - Recovery ignores a recycled file's name. The file gets a segment's name only after its header is blank.
 * - Its stale records never validate, because the new name gives the checksums another seed.
 * - A file that is not reused within `KEEP_MS` is removed.
 */
import type { Ports, TimerHandle } from '../../../foundation/ports.ts';
import type { Disk } from '../../disk/disk.ts';
import { HEADER_BYTES, parseSegmentName, type SegmentName, segmentName } from '../segments/format.ts';
import { awaitSync, isNoSpace, Segment } from '../segments/segment.ts';

const RECYCLED = '.recycled';
const MAX_FILES = 4;
const KEEP_MS = 5_000;

interface SegmentFilesOptions {
  readonly disk: Disk;
  /** The log's directory. */
  readonly path: string;
  readonly ports: Ports;
}

export class SegmentFiles {
  readonly #options: SegmentFilesOptions;
  readonly #onFailure: (error: unknown) => void;
  readonly #kept: { readonly path: string; readonly expiry: TimerHandle }[] = [];
  #removals: Promise<void> = Promise.resolve();

  constructor(options: SegmentFilesOptions, onFailure: (error: unknown) => void) {
    this.#options = options;
    this.#onFailure = onFailure;
  }

  get canKeep(): boolean {
    return this.#kept.length < MAX_FILES;
  }

  /** Renames an obsolete segment and syncs the directory. `next` can then reuse the file. */
  async keep({ file }: Segment): Promise<void> {
    const { disk, path: directory, ports } = this.#options;
    const path = `${file.path}${RECYCLED}`;
    await file.close();
    await disk.rename(file.path, path);
    await awaitSync(disk.syncDirectory(directory));
    this.#kept.push({ path, expiry: ports.timers.after(KEEP_MS, () => this.#removeOldest()) });
  }

  /** Returns a segment with a blank header. The caller syncs the directory. */
  async next(sequence: number): Promise<Segment> {
    const { disk, path, ports } = this.#options;
    const kept = this.#kept.shift();
    if (kept === undefined) return createSegmentFile(disk, path, sequence, ports);
    kept.expiry.cancel();
    const name = saltedName(sequence, ports);
    try {
      await blankHeader(disk, kept.path);
      await disk.rename(kept.path, `${path}/${name.name}`);
    } catch (error) {
      if (isNoSpace(error)) this.#remove(kept.path);
      throw error;
    }
    const file = await disk.open(`${path}/${name.name}`, 'open');
    const segment = new Segment(name, file, 0, HEADER_BYTES, file.sizeBytes());
    segment.isRecycled = true;
    return segment;
  }

  /** Removes the kept files. */
  clear(): Promise<void> {
    while (this.#kept.length > 0) this.#removeOldest();
    return this.#removals;
  }

  /** Returns whether no segment before `sequence` has a file, also after a power loss. */
  async areGoneBefore(sequence: number): Promise<boolean> {
    const { disk, path } = this.#options;
    const segments = (await disk.list(path)).flatMap(
      (name) => parseSegmentName(name.replace(RECYCLED, '')) ?? [],
    );
    await awaitSync(disk.syncDirectory(path));
    return segments.every((segment) => segment.sequence >= sequence);
  }

  #removeOldest(): void {
    const { path, expiry } = this.#kept.shift()!;
    expiry.cancel();
    this.#remove(path);
  }

  #remove(path: string): void {
    this.#removals = this.#removals
      .then(() => this.#options.disk.remove(path))
      .catch((error: unknown) => {
        // A copy-on-write file system may lack the space for a removal. The next start removes the file.
        if (!isNoSpace(error)) this.#onFailure(error);
      });
  }
}

/** Removes the files that a crashed process had kept. */
export async function removeRecycledFiles(disk: Disk, path: string): Promise<void> {
  for (const name of await disk.list(path)) if (name.endsWith(RECYCLED)) await disk.remove(`${path}/${name}`);
}

/** Creates an empty segment file with a unique, randomly salted name. */
export async function createSegmentFile(
  disk: Disk,
  path: string,
  sequence: number,
  ports: Ports,
): Promise<Segment> {
  const name = saltedName(sequence, ports);
  return new Segment(name, await disk.open(`${path}/${name.name}`, 'create'));
}

function saltedName(sequence: number, ports: Ports): SegmentName {
  const salt = ports.random.bytes(4).reduce((sum, byte) => sum * 256 + byte, 0);
  return segmentName(sequence, salt);
}

async function blankHeader(disk: Disk, path: string): Promise<void> {
  const file = await disk.open(path, 'open');
  try {
    await file.write([new Uint8Array(HEADER_BYTES)], 0);
    await awaitSync(file.sync());
  } finally {
    await file.close();
  }
}
