/** Describes a violated invariant. The message states what was observed, where, and what was expected. */
import type { NodeId } from '../../../../src/raft/types.ts';

/** A broken invariant of a simulated cluster, as `InvariantViolated` carries it. */
export interface Violation {
  readonly invariant: string;
  readonly message: string;
  /** Virtual time. */
  readonly atMs: number;
  /** The node where the violation was observed, or undefined if it involves no single node. */
  readonly node: NodeId | undefined;
  /** Structured values for the timeline and for tests. */
  readonly details: Readonly<Record<string, unknown>>;
}

/** A violation without its time and node. */
export type Breach = Pick<Violation, 'invariant' | 'message' | 'details'>;

/** Records a violation. The first one ends the run. */
export type Report = (
  invariant: string,
  node: NodeId | undefined,
  message: string,
  details?: Readonly<Record<string, unknown>>,
) => void;
