/**
 * The log writer's inputs: batches of entries and control records, and the options and state that it shares
 * with the log.
 */
import type { Ports } from '../../../foundation/ports.ts';
import type { Entry, HardState } from '../../../raft/types.ts';
import type { Disk } from '../../disk/disk.ts';
import type { EntryPositions } from '../segments/entry_positions.ts';
import { recordBytes } from '../segments/format.ts';

/**
 * When an append is acknowledged: after fsync, after the write to the OS, or once it is buffered in memory.
 */
export type Durability = 'fsync' | 'os' | 'relaxed';

/** The data of a hard state record is the vote. */
export const HARD_STATE_BYTES = recordBytes(8);

/** A control record, as opposed to a Raft entry. */
export interface ControlRecord {
  readonly kind: number;
  readonly index: number;
  readonly term: number;
  readonly data: Uint8Array;
}

/** The log starts after this entry. Segments below `lowestSequence` are obsolete. */
export interface LogStart {
  index: number;
  term: number;
  lowestSequence: number;
}

/** A group of records that goes to disk in a single write. */
export interface Batch {
  /** Whether to write the current hard state before the entries. */
  readonly hardState: boolean;
  readonly entries: readonly Entry[];
  readonly mark: ControlRecord | undefined;
  bytes: number;
  /** Whether the batch must be durable before its waiter resolves. */
  readonly sync: boolean;
  readonly waiter: { resolve(): void; reject(error: unknown): void } | undefined;
}

export interface WriterOptions {
  readonly disk: Disk;
  readonly path: string;
  readonly durability: Durability;
  readonly relaxedFlushMs: number;
  readonly segmentSizeBytes: number;
  readonly preallocateBytes: number;
  readonly ports: Ports;
}

export interface WriterState {
  hardState: HardState;
  readonly start: LogStart;
  readonly positions: EntryPositions;
  /** The last entry that is written (not only queued). */
  readonly written: { index: number; term: number };
}

/** Returns the encoded size of a batch. */
export function sizeOf(
  hardState: boolean,
  entries: readonly Entry[],
  mark: ControlRecord | undefined,
): number {
  let bytes = hardState ? HARD_STATE_BYTES : 0;
  for (let i = 0; i < entries.length; i++) bytes += recordBytes(entries[i]!.data.length);
  if (mark !== undefined) bytes += recordBytes(mark.data.length);
  return bytes;
}

/** Records the positions of entries that were written one after another from `firstPosition`. */
export function recordWritten(
  { positions, written }: WriterState,
  entries: readonly Entry[],
  firstPosition: number,
): void {
  let position = firstPosition;
  for (let i = 0; i < entries.length; i++) {
    const { index, term, data } = entries[i]!;
    if (index !== positions.next) positions.truncate(index);
    positions.push(position, data.length);
    position += recordBytes(data.length);
    written.index = index;
    written.term = term;
  }
}
