/** The options that every public call takes. */

/** The options that cancel a call and limit its time. */
export interface CallOptions {
  /** Aborting it fails the call with CANCELLED. A write may still take effect. */
  readonly signal?: AbortSignal | undefined;
  /**
   * Limits the call with its retries. Defaults to the store's timeout, which is 5 seconds unless set. With 0
   * or less, only a call that need not wait succeeds. A wait for earlier writes of the same keys counts too.
   * By default that wait fails only once a single earlier call has taken the store's timeout. Neither this
   * nor `signal` ends a call while its own function runs.
   */
  readonly timeoutMs?: number | undefined;
}
