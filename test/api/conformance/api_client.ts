/**
 * The adapter interface of the conformance suite. Each `ApiClient` implementation maps one door to common
 * request and response types.
 *
 * The types follow the public store API, limited to the features that all doors support. Keys and values are
 * strings.
 */

import type { Quota, QuotaSettings } from '../../../src/client/types/maintenance_types.ts';
import type { KeySelection, RangeView } from '../../../src/client/types/store_types.ts';
import type { ErrorCode } from '../../../src/foundation/errors.ts';

export type Relation = '=' | '!=' | '>' | '<';
interface CompareKeys {
  readonly key?: string;
  readonly end?: string;
  readonly prefix?: string;
}
export type ApiCompare = CompareKeys &
  (
    | { readonly value: string; readonly op?: Relation }
    | { readonly version: number; readonly op?: Relation }
    | { readonly modRevision: number; readonly op?: Relation }
    | { readonly createRevision: number; readonly op?: Relation }
    | { readonly lease: bigint; readonly op?: Relation }
  );
export interface ApiPut {
  readonly type: 'put';
  readonly key: string;
  /** If omitted, the put keeps the current value. */
  readonly value?: string;
  readonly lease?: bigint;
  readonly ignoreLease?: boolean;
  readonly prevKv?: boolean;
}
export interface ApiDelete {
  readonly type: 'delete';
  readonly keys: KeySelection;
  readonly prevKv?: boolean;
}
export interface ApiRange {
  readonly type: 'range';
  readonly keys: KeySelection;
  readonly view?: RangeView;
  readonly revision?: number;
  /** Applies only outside transactions. */
  readonly level?: 'linearizable' | 'sequential';
}
export interface ApiTxn {
  readonly type: 'txn';
  readonly compare: readonly ApiCompare[];
  readonly then: readonly ApiOperation[];
  readonly else: readonly ApiOperation[];
}
export type ApiOperation = ApiPut | ApiDelete | ApiRange | ApiTxn;

export interface ApiEntry {
  readonly key: string;
  readonly value: string;
  readonly createRevision: number;
  readonly modRevision: number;
  readonly version: number;
  readonly lease: bigint;
}
export type ApiResult =
  | { readonly type: 'put'; readonly previous: ApiEntry | undefined }
  | { readonly type: 'delete'; readonly deleted: number; readonly previous: readonly ApiEntry[] }
  | {
      readonly type: 'range';
      readonly entries: readonly ApiEntry[];
      readonly more: boolean;
      readonly count: number;
    }
  | { readonly type: 'txn'; readonly succeeded: boolean; readonly results: readonly ApiResult[] };
export interface ApiResponse {
  /** The store's revision. */
  readonly revision: number;
  readonly result: ApiResult;
}
export interface ApiEvent {
  readonly type: 'put' | 'delete';
  /** For a delete, the value is empty and the revisions and version describe the deletion. */
  readonly entry: Omit<ApiEntry, 'lease'>;
  readonly previous: ApiEntry | undefined;
}
export interface ApiWatch {
  readonly keys: KeySelection;
  readonly fromRevision: number;
  readonly prevKv: boolean;
  /** The number of events to collect. */
  readonly events: number;
}

/** Every method throws a `ConformanceError` if the store rejects the request. */
export interface ApiClient {
  readonly name: string;
  /** Returns the error code that this door reports for `code`. Some doors map several codes to one. */
  reportedCode(code: ErrorCode): ErrorCode;
  run(operation: ApiOperation): Promise<ApiResponse>;
  compact(revision: number): Promise<void>;
  /** Present if the door can manage quotas. Every door enforces them. */
  readonly quotas?: {
    set(prefix: string, settings: QuotaSettings): Promise<void>;
    remove(prefix: string): Promise<void>;
    list(): Promise<readonly (Omit<Quota, 'prefix'> & { readonly prefix: string })[]>;
  };
  /** Returns the granted TTL. */
  grant(id: bigint, ttlMs: number): Promise<number>;
  revoke(id: bigint): Promise<void>;
  /** Returns undefined if the lease does not exist. */
  lease(id: bigint): Promise<{ readonly ttlMs: number; readonly keys: readonly string[] } | undefined>;
  leases(): Promise<readonly bigint[]>;
  /** Renews a lease once. */
  keepAlive(id: bigint): Promise<void>;
  /** Returns the first `request.events` events. */
  watch(request: ApiWatch): Promise<readonly ApiEvent[]>;
  close(): Promise<void>;
}

export class ConformanceError extends Error {
  readonly code: ErrorCode;

  constructor(code: ErrorCode, message: string) {
    super(message);
    this.code = code;
  }
}
