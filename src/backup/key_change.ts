/** How a key differs from its state at a restore point (restore_prefix.ts). */
import type { KeyEntry } from '../client/types/store_types.ts';

export type PastEntry = Pick<KeyEntry, 'key' | 'value' | 'lease' | 'expiresAtMs'>;

export type ChangeKind =
  /** The key was deleted after the restore point. */
  | 'missing'
  /** The key now has a different value, TTL or lease. */
  | 'changed'
  /** The key did not exist at the restore point. */
  | 'added'
  /** The key is gone, and its TTL or lease has ended anyway. */
  | 'ended'
  /** The key was rewritten, and its old TTL or lease has ended. */
  | 'outlived'
  /** The key belongs to a lock, also a log consumer's, or to an election. Only its contender may write it. */
  | 'contender'
  | 'same';

export interface KeyChange {
  readonly kind: ChangeKind;
  readonly key: Uint8Array;
  readonly past: PastEntry | undefined;
  readonly present: KeyEntry | undefined;
}
