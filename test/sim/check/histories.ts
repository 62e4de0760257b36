/**
 * Generates histories for the checker tests: random, from a correct store, or hand-written. Also provides a
 * brute-force reference checker.
 */
import type { HistoryEvent, Operation } from '../../../src/sim/history/model/history.ts';
import type { JsonValue } from '../../../src/sim/history/model/json_value.ts';
import type { Model } from '../../../src/sim/history/model/models.ts';

/**
 * Tries every order of every subset of the operations, without memoisation or shortcuts. Practical for up to
 * about eight operations.
 */
export function bruteForce(operations: readonly Operation[], model: Model): boolean {
  const happened = operations.filter(({ outcome }) => outcome !== 'fail');
  const isRead = (operation: Operation): boolean => ['read', 'get'].includes(operation.f);
  const search = (left: readonly Operation[], state: JsonValue): boolean => {
    if (left.every(({ outcome }) => outcome === 'info')) return true;
    return left.some((operation) => {
      if (left.some((other) => other.outcome === 'ok' && other.returnedAt < operation.invokedAt))
        return false;
      if (operation.outcome === 'info' && isRead(operation)) return false;
      const next = model.step(state, operation);
      return (
        next !== undefined &&
        search(
          left.filter((other) => other !== operation),
          next,
        )
      );
    });
  };
  return search(happened, model.init);
}

export interface HistoryPlan {
  readonly operations: number;
  readonly processes: number;
  readonly keys: number;
  /** Number of distinct values. 0 means that each write has a unique value. */
  readonly values: number;
  /** Fractions of writes, compare-and-sets and deletes. The remaining operations are reads. */
  readonly writes: number;
  readonly cas: number;
  readonly deletes?: number;
  /** Maximum number of operations with an unknown outcome. */
  readonly unknown?: number;
  /**
   * If true, a failed comparison completes as `ok` with `succeeded: false`. Otherwise it completes as `fail`.
   */
  readonly tellsOfComparisons?: boolean;
  /** Probability that a read returns a random value instead of the correct one. */
  readonly lies?: number;
}

interface PendingOperation {
  readonly event: HistoryEvent;
  /** Undefined until the operation takes effect. */
  answer?: HistoryEvent | undefined;
  lost: boolean;
}

/**
 * Generates the client history of a correct store. Each operation takes effect atomically between its
 * invocation and its completion.
 */
export function simulate(plan: HistoryPlan, random: () => number): HistoryEvent[] {
  const events: HistoryEvent[] = [];
  const state = new Map<string, JsonValue>();
  const doing = new Map<number, PendingOperation>();
  const idle = Array.from({ length: plan.processes }, (_, i) => i);
  let nextProcess = plan.processes;
  let unknown = 0;
  let begun = 0;
  let fresh = 0;
  const whole = (below: number): number => Math.floor(random() * below);
  const value = (): JsonValue => (plan.values === 0 ? ++fresh : whole(plan.values));
  const begin = (): void => {
    const process = idle.splice(whole(idle.length), 1)[0]!;
    const key = `k${whole(plan.keys)}`;
    const dice = random();
    const kind =
      dice < plan.writes
        ? { f: 'write', value: value() }
        : dice < plan.writes + plan.cas
          ? {
              f: 'cas',
              value: [random() < 0.8 ? (state.get(key) ?? null) : value(), value()],
            }
          : dice < plan.writes + plan.cas + (plan.deletes ?? 0)
            ? { f: 'delete' }
            : { f: 'read' };
    const event: HistoryEvent = { process, type: 'invoke', key, ...kind };
    events.push(event);
    begun++;
    const lost = unknown < (plan.unknown ?? 0) && random() < 0.1;
    if (lost) unknown++;
    doing.set(process, { event, lost });
  };
  const takeEffect = (one: PendingOperation): void => {
    const { event } = one;
    const key = String(event.key);
    const held = state.get(key) ?? null;
    const ended = { process: event.process, f: event.f, key: event.key };
    if (event.f === 'read') one.answer = { ...ended, type: 'ok', value: held };
    else if (event.f === 'write') {
      state.set(key, event.value ?? null);
      one.answer = { ...ended, type: 'ok', value: event.value };
    } else if (event.f === 'delete') {
      state.set(key, null);
      one.answer = { ...ended, type: 'ok' };
    } else {
      const [from, to] = Array.isArray(event.value) ? event.value : [];
      const holds = from === held;
      if (holds) state.set(key, to);
      if (holds) one.answer = { ...ended, type: 'ok', value: event.value };
      else if (plan.tellsOfComparisons) one.answer = { ...ended, type: 'ok', succeeded: false };
      else one.answer = { ...ended, type: 'fail', value: event.value };
    }
  };
  const end = (process: number, one: PendingOperation): void => {
    doing.delete(process);
    if (one.lost) {
      events.push({ process, type: 'info', f: one.event.f });
      // A new client replaces the old one, as after a crash.
      idle.push(nextProcess++);
      // The operation may take effect later, or never.
      if (one.answer === undefined && random() < 0.6) late.push(one);
      return;
    }
    let answer = one.answer!;
    if (answer.f === 'read' && answer.type === 'ok' && random() < (plan.lies ?? 0))
      answer = { ...answer, value: plan.values === 0 ? 1 + whole(Math.max(1, fresh)) : whole(plan.values) };
    events.push(answer);
    idle.push(process);
  };
  const late: PendingOperation[] = [];
  while (begun < plan.operations || doing.size > 0) {
    if (late.length > 0 && random() < 0.05) takeEffect(late.pop()!);
    if (begun < plan.operations && idle.length > 0 && random() < 0.5) {
      begin();
      continue;
    }
    const open = [...doing];
    if (open.length === 0) continue;
    const [process, one] = open[whole(open.length)]!;
    if (one.answer === undefined && !(one.lost && random() < 0.5)) takeEffect(one);
    else end(process, one);
  }
  return events;
}
