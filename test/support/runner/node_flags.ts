/** Flags of `node` for the processes that tests start. */

/**
 * These processes live for seconds, so V8 optimizes much code that they hardly use again. Waiting four times
 * as long saves a sixth of their processor time. Later versions of Node lack the flag.
 */
export const OPTIMIZE_LATER: readonly string[] = process.version.startsWith('v20.')
  ? ['--interrupt-budget=500000']
  : [];
