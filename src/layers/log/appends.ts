/**
 * Appends to a log, in the name of one retention. An append writes its entry and the log's count, and sets
 * the alarm that brings the leader (layer_rules/log/log_keys.ts).
 *
 * Invariant: appends keep the order of their calls, also while the first asks for the feature level.
 */
import { type AnyTransaction, internalsOf, transactionInternalsOf } from '../../client/internals.ts';
import { incrementOperation, valueBytes } from '../../client/requests/operations.ts';
import { NO_OPTIONS } from '../../client/store_core.ts';
import { deletion } from '../../client/transactions/write_buffer.ts';
import { PLAIN, type Scope } from '../../client/transactions/write_scope.ts';
import type { PutOp } from '../../kv/model/command.ts';
import { EMPTY_BYTES } from '../../kv/model/limits.ts';
import {
  afterRevisionPart,
  revisionPut,
  revisionSuffix,
  withRevisionPart,
} from '../../kv/model/revision_keys.ts';
import { plainPut } from '../../kv/model/steps.ts';
import { alarmMs, type Retention, UNLIMITED } from '../../layer_rules/log/log_head.ts';
import { alarm } from '../../layer_rules/log/log_keys.ts';
import { type CommonWrite, commonWrite, JoinedWrites, type Written } from '../joined_writes.ts';
import { LogLevel } from './level.ts';
import { COUNT_KEY, explained, type LogView, storedKeyIn } from './view.ts';

const indexText = (index: number): string => String(index).padStart(6, '0');

export class Appends {
  readonly #view: LogView;
  readonly #asked: Retention;
  readonly #level: LogLevel;
  /** What the keys of all entries begin with. */
  readonly #entryStart: Uint8Array;
  readonly #alarm: PutOp;
  readonly #count: CommonWrite;
  readonly #common: readonly CommonWrite[];
  readonly #scope: Scope;
  #asking: Promise<boolean> | undefined;

  constructor(view: LogView, asked: Retention) {
    const { core, limits } = internalsOf(view);
    this.#view = view;
    this.#asked = asked;
    this.#level = LogLevel.of(core);
    this.#entryStart = withRevisionPart(plainPut(storedKeyIn(view, ['entry']), EMPTY_BYTES)).key;
    this.#alarm = alarm(
      storedKeyIn(view, ['trim', `${asked.keepMs}`, `${asked.maxEntries}`]),
      alarmMs(asked),
    );
    this.#count = commonWrite(incrementOperation(COUNT_KEY, {}, limits));
    this.#common = [commonWrite(this.#alarm), this.#count];
    this.#scope = { keys: [this.#count.name], group: PLAIN };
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

  #entryAt(index: number, value: Uint8Array, ttlMs: number): PutOp {
    return revisionPut(this.#entryStart, afterRevisionPart([indexText(index)]), value, ttlMs);
  }

  /** Whether an append sets the alarm, or else gives its entry a TTL. It does while the level is unknown. */
  #setsAlarm(): boolean {
    if (this.#trims !== false) return true;
    this.#level.refresh(this.#alarm);
    return false;
  }

  /** A plain write, so that appends which nobody awaits keep their order. */
  async append(value: unknown): Promise<string> {
    const { core } = internalsOf(this.#view);
    core.checkOpen();
    const bytes = this.#bytesOf(value);
    const asking = this.#trims === undefined ? this.#askFirst() : undefined;
    const send = (): Promise<Written> => {
      const setsAlarm = this.#setsAlarm();
      return JoinedWrites.of(core).join({
        payloadBytes: bytes.length,
        name: undefined,
        isOrdered: true,
        common: setsAlarm ? this.#common : [this.#count],
        operations: (index) => [this.#entryAt(index, bytes, setsAlarm ? 0 : this.#ttlMs)],
      });
    };
    try {
      const { revision, index } = await core.order.run(this.#scope, NO_OPTIONS, () =>
        this.#trims === undefined ? asking!.then(send) : send(),
      );
      return `${revisionSuffix(revision)}-${indexText(index)}`;
    } catch (error) {
      throw explained(error);
    }
  }

  /** The ticket holds the log's later appends back. They begin when it has an answer or an error. */
  #askFirst(): Promise<boolean> {
    if (this.#asking !== undefined) return this.#asking;
    const { order } = internalsOf(this.#view).core;
    const ask = async (): Promise<boolean> => this.#level.trims ?? this.#level.ask(this.#alarm);
    const forget = (): void => (this.#asking = undefined);
    this.#asking = order.run({ keys: [this.#count.name] }, NO_OPTIONS, ask);
    this.#asking.then(forget, forget);
    return this.#asking;
  }

  appendIn(tx: AnyTransaction, value: unknown): void {
    const [attempt, joined] = [transactionInternalsOf(tx), tx.join(this.#view)];
    attempt.checkOpen();
    const index = attempt.writes.appendedCount;
    const bytes = this.#bytesOf(value);
    const puts = this.#setsAlarm()
      ? [this.#entryAt(index, bytes, 0), this.#alarm]
      : [this.#entryAt(index, bytes, this.#ttlMs)];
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
