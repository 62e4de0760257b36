/**
 * Verifies an archived snapshot by reading it as a restore would: the state in its header, and every part,
 * block and record.
 */
import { decodeNodeState } from '../../node/node_state.ts';
import { decodeFooter, FOOTER_BYTES } from '../../storage/snapshot/snapshot_format.ts';
import { type SnapshotFile, SnapshotReader } from '../../storage/snapshot/snapshot_reader.ts';
import { type ArchivedSnapshot, damagedObject, snapshotName } from './archive_format.ts';
import type { SnapshotParts } from './snapshot_parts.ts';

/** Bytes of the snapshot file that may follow its footer (docs/formats/snapshot.md). */
const MAX_TRAILER_BYTES = 512 + 32;

/** Fetches a part. The result must have the listed size. */
export type FetchPart = (part: SnapshotParts['parts'][number]) => Promise<Uint8Array>;

/**
 * Returns the number of records.
 * @throws KvError CORRUPT, NOT_FOUND
 */
export async function checkSnapshot(
  snapshot: ArchivedSnapshot,
  parts: SnapshotParts,
  fetchPart: FetchPart,
): Promise<number> {
  const name = snapshotName(snapshot);
  const file = new PartsFile(name, parts, fetchPart);
  const reader = await SnapshotReader.start(file, await contentBytes(file));
  const { index, term, state } = reader.applied;
  const { revision, timeMs } = decodeNodeState(state).kv;
  if (index !== parts.index || term !== parts.term || revision !== parts.revision || timeMs !== parts.timeMs)
    throw damagedObject(name, `it holds revision ${revision} at entry ${index}, not what its name says`);
  while ((await reader.nextBlock()) !== undefined);
  return reader.recordCount;
}

/** Returns the snapshot's size without its trailer, by searching backwards for the footer that records it. */
async function contentBytes(file: PartsFile): Promise<number> {
  const total = file.sizeBytes();
  const from = Math.max(0, total - MAX_TRAILER_BYTES - FOOTER_BYTES);
  const tail = new Uint8Array(total - from);
  await file.read(tail, from);
  for (let at = tail.length - FOOTER_BYTES; at >= 0; at--) {
    const footer = decodeFooter(tail.subarray(at, at + FOOTER_BYTES));
    if (footer.ok && footer.value.sizeBytes === from + at + FOOTER_BYTES) return footer.value.sizeBytes;
  }
  throw damagedObject(file.path, 'the snapshot has no end');
}

/** Presents a snapshot's parts as a single file for sequential reading. */
class PartsFile implements SnapshotFile {
  readonly path: string;
  readonly #parts: readonly { readonly start: number; readonly part: SnapshotParts['parts'][number] }[];
  readonly #sizeBytes: number;
  readonly #fetch: FetchPart;
  /** The index of the cached, most recently read part. A block may span two parts. */
  #cachedPartIndex = -1;
  #content: Uint8Array = new Uint8Array(0);

  constructor(path: string, { parts, sizeBytes }: SnapshotParts, fetchPart: FetchPart) {
    this.path = path;
    this.#sizeBytes = sizeBytes;
    this.#fetch = fetchPart;
    let start = 0;
    this.#parts = parts.map((part) => {
      const placed = { start, part };
      start += part.sizeBytes;
      return placed;
    });
  }

  sizeBytes(): number {
    return this.#sizeBytes;
  }

  async read(target: Uint8Array, offset: number): Promise<number> {
    const end = Math.min(offset + target.length, this.#sizeBytes);
    for (let at = offset; at < end; ) {
      const number = this.#parts.findLastIndex(({ start }) => start <= at);
      const { start, part } = this.#parts[number]!;
      if (number !== this.#cachedPartIndex) {
        this.#content = await this.#fetch(part);
        this.#cachedPartIndex = number;
      }
      const piece = this.#content.subarray(at - start, end - start);
      target.set(piece, at - offset);
      at += piece.length;
    }
    return Math.max(0, end - offset);
  }

  async close(): Promise<void> {
    this.#content = new Uint8Array(0);
  }
}
