/** The options that every public call takes. */

/** The options that cancel a call and limit its time. */
export interface CallOptions {
  /** Aborting it fails the call with CANCELLED. A write may still take effect. */
  readonly signal?: AbortSignal | undefined;
  /** Limits the call with its retries. Defaults to the store's timeout, which is 5 seconds unless set. */
  readonly timeoutMs?: number | undefined;
}
