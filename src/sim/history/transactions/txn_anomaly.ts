/** An isolation anomaly and the transactions that demonstrate it. */
import type { Operation } from '../model/history.ts';

export interface TxnAnomaly {
  /**
   * G0, G1a, G1b, G1c, G-single, G2, internal, incompatible-order, duplicate-element, unwritten-value or
   * order. The suffix `-realtime` means that a real-time edge closes the cycle.
   */
  readonly name: string;
  /** Human-readable description, with line numbers. */
  readonly text: string;
  /** The transactions involved, in cycle order if the anomaly is a cycle. */
  readonly operations: readonly Operation[];
  /** For a cycle: why each transaction precedes the next, and the last precedes the first. */
  readonly because?: readonly string[] | undefined;
}
