/** Public API types for snapshots. */

/**
 * A streamed snapshot of the whole store at one revision. Save it to a file for `kvorum restore`
 * (docs/formats/snapshot.md).
 */
export interface StoreSnapshot {
  readonly revision: number;
  /** The total size of all chunks. */
  readonly sizeBytes: number;
  /** Must be iterated once, to the end. Throws if the snapshot is incomplete. */
  readonly chunks: AsyncIterable<Uint8Array>;
}
