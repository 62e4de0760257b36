/** Result types of a linearizability check. */

import type { Violation } from './search/violation.ts';
import type { TxnAnomaly } from './transactions/txn_graph.ts';

/**
 * Whether a history is linearizable. `undecided` means that the check could not tell, as at a limit of the
 * search.
 */
export type Verdict = 'linearizable' | 'not linearizable' | 'undecided';

/** Why a partition was not decided. */
export interface Undecided {
  readonly key: string | number | undefined;
  readonly operations: number;
  /** The number of operations with an unknown outcome, which dominates the search time. */
  readonly unknown: number;
  readonly reason: string;
}

/** The result of `checkHistory`. */
export interface CheckResult {
  readonly verdict: Verdict;
  readonly model: string;
  readonly operations: number;
  /** How many keys (or other partitions) there are. */
  readonly partitions: number;
  /** The search steps taken, which `maxSteps` limits. */
  readonly steps: number;
  /** For a non-linearizable history, the shortest counterexample found. */
  readonly violation?: Violation | undefined;
  /** For a non-linearizable history of transactions, the anomalies found. */
  readonly anomalies?: readonly TxnAnomaly[] | undefined;
  readonly undecided?: readonly Undecided[] | undefined;
}
