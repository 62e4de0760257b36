/**
 * Holds the node's current facts, and the condition and policy that the pure functions in condition/ derive
 * from them. Every part of the node reports here and reads its decisions here, so all act on the same view.
 *
 * For example, a write that finds the disk full leads to `health.note({ hasRefusedWrite: true })`. That makes
 * `health.policy.expectsRoom` false, which turns off the synchronous fast path for writes.
 */
import type { KvError } from '../../foundation/errors.ts';
import type { Condition } from '../../service/condition.ts';
import { type Assessment, assess, UNASSESSED } from '../condition/assess.ts';
import type { Facts } from '../condition/facts.ts';
import { type Policy, policyOf } from '../condition/policy.ts';
import { failureReason, REMOVED, STOPPING, type StopReason } from '../stop_reason.ts';

export class Health {
  facts: Facts;
  assessment: Assessment = UNASSESSED;
  policy: Policy = policyOf(UNASSESSED);
  /**
   * Builds the error for the calls that the node aborts when it ends. The error says that the node is
   * stopping or was removed or, if the node has failed, names the failure.
   */
  endReason: StopReason = STOPPING;
  /**
   * Called each time `note` has recomputed the node's condition. `before` is the previous result, for
   * comparison.
   */
  onAssessed: ((before: Assessment) => void) | undefined;

  constructor(facts: Facts) {
    this.facts = facts;
  }

  get condition(): Condition {
    return this.assessment.condition;
  }

  note(news: Partial<Facts>): void {
    const before = this.assessment;
    this.facts = { ...this.facts, ...news };
    this.assessment = assess(this.facts, before);
    this.policy = policyOf(this.assessment);
    this.onAssessed?.(before);
  }

  noteFailure(error: KvError, isEmbedded: boolean): void {
    this.endReason = failureReason(error, isEmbedded);
    this.note({ failureCode: error.code });
  }

  noteRemoval(): void {
    if (this.facts.failureCode === undefined) this.endReason = REMOVED;
    this.note({ isRemoved: true });
  }

  /** Throws if the node is stopping, has failed or was removed. */
  readonly checkOpen = (): void => {
    const { life } = this.assessment.condition;
    if (life === 'running') return;
    throw this.facts.isStopping && life !== 'removed' ? STOPPING(false) : this.endReason(false);
  };
}
