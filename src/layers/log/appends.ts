/**
 * Appends to a log, in the name of one retention. An append writes its entry and the log's count, and sets
 * the alarm that brings the leader (wire/log/log_keys.ts).
 *
 * Invariant: appends keep the order of their calls, also while the first asks for the feature level.
 */
import { type AnyTransaction, internalsOf, transactionInternalsOf } from '../../client/internals.ts';
import { incrementOperation, valueBytes } from '../../client/requests/operations.ts';
import { NO_OPTIONS } from '../../client/store_core.ts';
import { deletion } from '../../client/transactions/write_buffer.ts';
import { PLAIN, type Scope, scopeOf } from '../../client/transactions/write_scope.ts';
import type { IncrementOp, PutOp } from '../../kv/model/command.ts';
import { EMPTY_BYTES } from '../../kv/model/limits.ts';
import { revisionSuffix, withRevisionPart } from '../../kv/model/revision_keys.ts';
import { plainPut } from '../../kv/model/steps.ts';
import { alarmMs, type Retention, UNLIMITED } from '../../wire/log/log_head.ts';
import { alarm } from '../../wire/log/log_keys.ts';
import { LogLevel } from './level.ts';
import { COUNT_KEY, type LogView, storedKeyIn, writeTo } from './view.ts';

const indexText = (index: number): string => String(index).padStart(6, '0');
const FIRST_INDEX = indexText(0);

export class Appends {
  readonly #view: LogView;
  readonly #asked: Retention;
  readonly #level: LogLevel;
  readonly #entry: PutOp;
  readonly #firstEntry: PutOp;
  readonly #alarm: PutOp;
  readonly #count: IncrementOp;
  readonly #scope: Scope;
  #asking: Promise<boolean> | undefined;

  constructor(view: LogView, asked: Retention) {
    const { core, limits } = internalsOf(view);
    this.#view = view;
    this.#asked = asked;
    this.#level = LogLevel.of(core);
    this.#entry = plainPut(storedKeyIn(view, ['entry']), EMPTY_BYTES);
    this.#firstEntry = withRevisionPart(this.#entry, [FIRST_INDEX]);
    this.#alarm = alarm(
      storedKeyIn(view, ['trim', `${asked.keepMs}`, `${asked.maxEntries}`]),
      alarmMs(asked),
    );
    this.#count = incrementOperation(COUNT_KEY, {}, limits);
    this.#scope = scopeOf([this.#count], PLAIN);
  }

  /** A length has no older form, so there the node's refusal is the answer. */
  get #trims(): boolean | undefined {
    return this.#asked.maxEntries < UNLIMITED || this.#level.trims;
  }

  #bytesOf(value: unknown): Uint8Array {
    const { form, limits } = internalsOf(this.#view);
    return valueBytes(value, form, limits);
  }

  get #ttlMs(): number {
    return this.#asked.keepMs < UNLIMITED ? this.#asked.keepMs : 0;
  }

  /** While the feature level is unknown, they have the new form. */
  #puts(value: Uint8Array, index: number): PutOp[] {
    const entry = index === 0 ? this.#firstEntry : withRevisionPart(this.#entry, [indexText(index)]);
    if (this.#trims !== false) return [{ ...entry, value }, this.#alarm];
    this.#level.refresh(this.#alarm);
    return [{ ...entry, value, ttlMs: this.#ttlMs }];
  }

  /** A plain write, so that appends which nobody awaits keep their order. */
  async append(value: unknown): Promise<string> {
    const { core } = internalsOf(this.#view);
    core.checkOpen();
    const bytes = this.#bytesOf(value);
    const asking = this.#trims === undefined ? this.#askFirst() : undefined;
    const revision = await core.order.run(this.#scope, NO_OPTIONS, async () => {
      if (this.#trims === undefined) await asking;
      return writeTo(this.#view, [...this.#puts(bytes, 0), this.#count]);
    });
    return `${revisionSuffix(revision)}-${FIRST_INDEX}`;
  }

  /** The ticket holds the log's later appends back. They begin when it has an answer or an error. */
  #askFirst(): Promise<boolean> {
    if (this.#asking !== undefined) return this.#asking;
    const { order } = internalsOf(this.#view).core;
    const ask = async (): Promise<boolean> => this.#level.trims ?? this.#level.ask(this.#alarm);
    const forget = (): void => (this.#asking = undefined);
    this.#asking = order.run(scopeOf([this.#count]), NO_OPTIONS, ask);
    this.#asking.then(forget, forget);
    return this.#asking;
  }

  appendIn(tx: AnyTransaction, value: unknown): void {
    const [attempt, joined] = [transactionInternalsOf(tx), tx.join(this.#view)];
    attempt.checkOpen();
    const index = attempt.writes.appendedCount;
    const puts = this.#puts(this.#bytesOf(value), index);
    // Take the counter's place first, so that no entry is buffered without it.
    joined.add(COUNT_KEY, { by: 0 });
    attempt.write(puts);
    if (this.#trims === undefined)
      attempt.beforeCommit(async () => {
        const trims = this.#trims ?? (await this.#level.ask(this.#alarm));
        return () => {
          if (trims) return;
          attempt.writes.setAppendedTtl(index, this.#ttlMs);
          attempt.write([deletion(this.#alarm.key)]);
        };
      });
    joined.add(COUNT_KEY);
  }
}
