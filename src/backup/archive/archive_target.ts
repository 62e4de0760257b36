/**
 * The storage interface for an archive, implemented by directories and object stores. Names follow
 * archive_format.ts and are relative to the archive root.
 *
 * Invariants:
 * - Objects are written atomically and are durable when `put` resolves.
 * - Implementations retry transient failures.
 * - Calls reject with a KvError that names the object: UNAVAILABLE or TIMEOUT (both retryable), NO_SPACE,
 *   PERMISSION_DENIED, INVALID_ARGUMENT, CANCELLED, or CORRUPT if the disk cannot read it.
 */

import { createHash } from 'node:crypto';
import type * as z from 'zod';
import { KvError } from '../../foundation/errors.ts';

export interface ArchiveObject {
  readonly name: string;
  readonly sizeBytes: number;
  /** The modification time on the storage system's clock. */
  readonly modifiedMs: number;
}

export interface ArchiveTarget {
  /** The path or URL for display, without credentials. */
  readonly displayName: string;
  /** Lists the objects whose names start with `prefix`. The order depends on the store. */
  list(prefix: string): AsyncIterable<ArchiveObject>;
  /** Returns undefined if the object does not exist. */
  get(name: string, range?: ObjectRange): Promise<Uint8Array | undefined>;
  /** Writes or replaces an object. */
  put(name: string, bytes: Uint8Array): Promise<void>;
  /**
   * Returns false and writes nothing if the object already exists. An object store without conditional
   * writes overwrites it, or rejects the call with INVALID_ARGUMENT.
   */
  putIfAbsent(name: string, bytes: Uint8Array): Promise<boolean>;
  /** Succeeds even if the object does not exist. */
  delete(name: string): Promise<void>;
  /** Rejects all pending and future calls with CANCELLED. */
  close(): void;
}

/** A byte range to read. The result is shorter if the object ends within the range. */
export interface ObjectRange {
  readonly offset: number;
  readonly length: number;
}

/** The details of a target's errors, which tell them from a node's errors with the same code. */
export const OF_TARGET = { source: 'archive' } as const;

export const isOfTarget = (error: unknown): boolean =>
  error instanceof KvError && error.details['source'] === OF_TARGET.source;

/** Deletes an object. Returns the reason if the target forbids that, as a write-once bucket does. */
export async function deleteIfAllowed(target: ArchiveTarget, name: string): Promise<string | undefined> {
  try {
    await target.delete(name);
    return undefined;
  } catch (error) {
    if (!(error instanceof KvError) || error.code !== 'PERMISSION_DENIED') throw error;
    return error.message;
  }
}

const digestOf = (value: object): string => createHash('sha256').update(JSON.stringify(value)).digest('hex');

/**
 * Encodes JSON with a checksum, for the parts of an archive that are read without its key. The property
 * `sha256` covers the JSON text of all others. An archive of release 0.2.0 lacks it.
 */
export const encodeChecked = (value: object): Uint8Array =>
  Buffer.from(`${JSON.stringify({ ...value, sha256: digestOf(value) })}\n`);

export async function readChecked<T extends object>(
  target: ArchiveTarget,
  name: string,
  schema: z.ZodType<T>,
): Promise<T | 'missing' | 'damaged'> {
  try {
    const bytes = await target.get(name);
    if (bytes === undefined) return 'missing';
    const { sha256, ...value } = { ...JSON.parse(Buffer.from(bytes).toString()) } as Record<string, unknown>;
    if (sha256 !== undefined && sha256 !== digestOf(value)) return 'damaged';
    return schema.safeParse(value).data ?? 'damaged';
  } catch (error) {
    if (error instanceof SyntaxError || (error instanceof KvError && error.code === 'CORRUPT'))
      return 'damaged';
    throw error;
  }
}
