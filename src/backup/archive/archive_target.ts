/**
 * The port to the place where an archive lies: a directory or an object store. Names are those of archive_format.ts, below the archive's own root.
 *
 * Invariants: an object is whole or not there, whatever happens while it is written; `put` has made it durable when it resolves. Implementations retry what may pass
 * and reject with a KvError that names the object: UNAVAILABLE or TIMEOUT (later it may work), NO_SPACE, PERMISSION_DENIED, INVALID_ARGUMENT, CANCELLED.
 */
export interface ArchiveObject {
  readonly name: string;
  readonly sizeBytes: number;
  /** When it was written, by the clock of the place. */
  readonly modifiedMs: number;
}

export interface ArchiveTarget {
  /** What people call it: a path or an URL, without credentials. */
  readonly shownName: string;
  /** Objects whose name begins with `prefix`, in any order: stores differ in it. */
  list(prefix: string): AsyncIterable<ArchiveObject>;
  /** undefined: there is no such object. */
  get(name: string, range?: ObjectRange): Promise<Uint8Array | undefined>;
  /** Writes or replaces an object. */
  put(name: string, bytes: Uint8Array): Promise<void>;
  /** False: the object is there already, and stays as it is. */
  putIfAbsent(name: string, bytes: Uint8Array): Promise<boolean>;
  /** Fine when it is missing. */
  delete(name: string): Promise<void>;
  /** Rejects everything under way, and all calls from now on, with CANCELLED. */
  close(): void;
}

/** Fewer bytes come where the object ends before. */
export interface ObjectRange {
  readonly offset: number;
  readonly length: number;
}
