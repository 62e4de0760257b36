/**
 * Programmatic entry point of the linearizability checkers. The CLI equivalent is `kvorum check-history`.
 *
 * Invariants:
 * - The check is pure. It reads a clock only if the caller passes one for the time limit.
 * - The verdicts `linearizable` and `not linearizable` are definite. A search that hits a limit returns
 *   `undecided`, which callers treat as a failure.
 * - Partitions are checked independently. A violation in any one determines the verdict.
 */

import type { CheckResult, Undecided, Verdict } from './check_result.ts';
import { Budget, type Limits, reasonText } from './model/budget.ts';
import { compile } from './model/compiled.ts';
import { type HistoryEvent, isOperations, type Operation, operationsOf } from './model/history.ts';
import { detectModel, type Model, modelNamed, TXN } from './model/models.ts';
import { checkDistinct } from './search/distinct_values.ts';
import { searchFrontier } from './search/frontier.ts';
import { explainViolation } from './search/violation.ts';
import { checkTransactions } from './txn_check.ts';

/** The options of `checkHistory`. */
export interface CheckOptions {
  /**
   * A built-in model name (register, cas-register, kv, txn) or a custom model. Default: the narrowest model
   * that supports all operations.
   */
  readonly model?: string | Model | undefined;
  /** Search time limit in milliseconds, measured with `now`. Ignored without `now`. */
  readonly timeLimitMs?: number | undefined;
  readonly now?: (() => number) | undefined;
  /** Search limit in steps, which do not depend on the machine. Default 50 million. */
  readonly maxSteps?: number | undefined;
  /** Maximum number of configurations in memory at once. Default 2 million. */
  readonly maxConfigurations?: number | undefined;
}

const DEFAULT_MAX_STEPS = 50_000_000;
const DEFAULT_MAX_CONFIGURATIONS = 2_000_000;
/** Step budget per partition in the first round, so that a hard partition cannot starve the others. */
const FIRST_ROUND_STEPS = 200_000;

/**
 * Checks a history, given as events or as operations.
 * @throws KvError INVALID_ARGUMENT if the history is malformed or has operations that the model does not
 * support
 */
export function checkHistory(
  history: readonly HistoryEvent[] | readonly Operation[],
  options: CheckOptions = {},
): CheckResult {
  const operations = isOperations(history) ? history : operationsOf(history);
  const { model = detectModel(operations), now, timeLimitMs } = options;
  const limits: Limits = {
    maxSteps: options.maxSteps ?? DEFAULT_MAX_STEPS,
    maxConfigurations: options.maxConfigurations ?? DEFAULT_MAX_CONFIGURATIONS,
    now,
    endMs: now !== undefined && timeLimitMs !== undefined ? now() + timeLimitMs : undefined,
  };
  if (model === TXN) return checkTransactions(operations, limits);
  return checkModel(operations, typeof model === 'string' ? modelNamed(model) : model, limits);
}

/** Checks operations against a model, partition by partition. */
function checkModel(operations: readonly Operation[], model: Model, limits: Limits): CheckResult {
  for (const operation of operations) model.check?.(operation);
  const partitions = partitionsOf(operations, model);
  const base = { model: model.name, operations: operations.length, partitions: partitions.length };
  let steps = 0;
  let waiting = partitions;
  let undecided: Undecided[] = [];
  for (const roundSteps of [FIRST_ROUND_STEPS, limits.maxSteps]) {
    const hard: Operation[][] = [];
    undecided = [];
    for (const part of waiting) {
      const round = new Budget({
        ...limits,
        maxSteps: Math.max(1, Math.min(roundSteps, limits.maxSteps - steps)),
      });
      const verdict = checkPartition(part, model, round);
      steps += round.steps;
      if (verdict === 'not linearizable') {
        const violation = explainViolation(part, model, limits);
        return { ...base, verdict, steps, violation };
      }
      if (verdict === 'linearizable') continue;
      hard.push(part);
      undecided.push(undecidedOf(part, round, limits));
    }
    waiting = hard;
  }
  if (undecided.length === 0) return { ...base, verdict: 'linearizable', steps };
  return { ...base, verdict: 'undecided', steps, undecided };
}

/** Checks one partition. If the verdict is `undecided`, `budget.exhausted` holds the reason. */
function checkPartition(operations: readonly Operation[], model: Model, budget: Budget): Verdict {
  const compiled = compile(model, operations);
  const distinct = checkDistinct(compiled);
  budget.take(compiled.events.length >> 3);
  if (distinct !== 'does not apply') return distinct;
  return searchFrontier(compiled, budget).verdict;
}

function undecidedOf(part: readonly Operation[], budget: Budget, limits: Limits): Undecided {
  return {
    key: part[0]?.key,
    operations: part.length,
    unknown: part.filter(({ outcome }) => outcome === 'info').length,
    reason: reasonText(budget.exhausted, limits),
  };
}

/** Groups operations by partition. The smallest come first, because they tend to yield a verdict soonest. */
function partitionsOf(operations: readonly Operation[], model: Model): Operation[][] {
  const parts = new Map<string, Operation[]>();
  for (const operation of operations) {
    const name = model.partition?.(operation) ?? '';
    const part = parts.get(name);
    if (part === undefined) parts.set(name, [operation]);
    else part.push(operation);
  }
  return [...parts.values()].sort((x, y) => x.length - y.length);
}
