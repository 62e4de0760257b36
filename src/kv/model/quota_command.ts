/** Quota commands (see quotas.ts), encoded by wire/commands/quota_codec.ts. */

/** In each field, 0 means no limit. A quota without limits only tracks usage. */
export interface QuotaLimits {
  /** Maximum total size of keys and values. */
  readonly maxBytes: number;
  readonly maxKeys: number;
  /** Enforced by each node separately, not during apply. */
  readonly maxRequestsPerSecond: number;
}

export interface QuotaCommand {
  readonly type: 'quota';
  /** A stored key, including the keyspace byte. That byte by itself matches all user keys. */
  readonly prefix: Uint8Array;
  /** Undefined removes the quota, or fails with NOT_FOUND if it does not exist. */
  readonly limits: QuotaLimits | undefined;
}

/** Reports the usage under a prefix at a revision. The leader proposes it after counting for a new quota. */
export interface QuotaCountedCommand {
  readonly type: 'quotaCounted';
  readonly prefix: Uint8Array;
  readonly revision: number;
  readonly bytes: number;
  readonly keys: number;
}
