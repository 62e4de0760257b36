/**
 * The data of a mirror: the decoded values of a prefix at one revision.
 *
 * Invariants:
 * - A list of writes is applied whole or, if the copy would exceed `maxBytes`, not at all.
 * - A key is either in `values` or, if its value cannot be decoded, in `errors`.
 */

import { KvError } from '../foundation/errors.ts';
import { ChurnMap } from '../foundation/maps/churn_map.ts';
import { LinkedMap } from '../foundation/maps/linked_map.ts';

/** Roughly what the maps need for a key, so that many tiny entries are bounded too. */
const ENTRY_OVERHEAD_BYTES = 128;

export interface CopyWrite {
  /** The key as a string: a text key itself, or an encoded tuple as Latin-1. */
  readonly id: string;
  readonly storedKey: Uint8Array;
  /** Undefined for a delete. */
  readonly bytes: Uint8Array | undefined;
  readonly revision: number;
}

export class MirrorCopy<V> {
  readonly values = new ChurnMap<string, V>();
  readonly errors = new LinkedMap<string, unknown>();
  readonly #versions = new ChurnMap<string, { readonly revision: number; readonly sizeBytes: number }>();
  readonly #decode: (bytes: Uint8Array, storedKey: Uint8Array) => V;
  readonly #maxBytes: number;
  #sizeBytes = 0;

  constructor(decode: (bytes: Uint8Array, storedKey: Uint8Array) => V, maxBytes: number) {
    this.#decode = decode;
    this.#maxBytes = maxBytes;
  }

  /**
   * @param writes Each for another key.
   * @throws KvError QUOTA_EXCEEDED
   */
  apply(writes: readonly CopyWrite[]): void {
    let sizeBytes = this.#sizeBytes;
    for (const write of writes) sizeBytes += sizeOf(write) - (this.#versions.get(write.id)?.sizeBytes ?? 0);
    if (sizeBytes > this.#maxBytes) {
      const problem = `the mirror needs at least ${sizeBytes} bytes, allowed: at most ${this.#maxBytes}`;
      throw new KvError('QUOTA_EXCEEDED', `${problem}; raise maxBytes or mirror a narrower prefix`, {
        details: { sizeBytes, limitBytes: this.#maxBytes },
      });
    }
    this.#sizeBytes = sizeBytes;
    for (const write of writes) this.#write(write);
  }

  /** Returns the ids of the keys that were written or deleted since an older copy. */
  changedSince(older: MirrorCopy<V>): string[] {
    const ids: string[] = [];
    older.#versions.forEach((_, id) => {
      if (!this.#versions.has(id)) ids.push(id);
    });
    this.#versions.forEach(({ revision }, id) => {
      if (older.#versions.get(id)?.revision !== revision) ids.push(id);
    });
    return ids;
  }

  #write(write: CopyWrite): void {
    const { id, storedKey, bytes, revision } = write;
    this.errors.delete(id);
    if (bytes === undefined) {
      this.values.delete(id);
      this.#versions.delete(id);
      return;
    }
    this.#versions.set(id, { revision, sizeBytes: sizeOf(write) });
    try {
      // A view would keep the whole buffer of its response alive.
      this.values.set(id, this.#decode(new Uint8Array(bytes), storedKey));
    } catch (error) {
      this.values.delete(id);
      this.errors.set(id, error);
    }
  }
}

const sizeOf = ({ storedKey, bytes }: CopyWrite): number =>
  bytes === undefined ? 0 : storedKey.length + bytes.length + ENTRY_OVERHEAD_BYTES;
