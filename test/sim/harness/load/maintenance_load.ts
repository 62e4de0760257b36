/**
 * Simulates an operator who sets and removes quotas, and raises and clears alarms, while clients run.
 * `checkMaintenance` and invariants/quota_rules.ts check the results.
 *
 * Invariants:
 * - Changes run one at a time.
 * - An alarm that may have been raised is cleared before the next one is raised.
 * - No quota limits the simulator's own final writes.
 */
import type { StoreMaintenance } from '../../../../src/client/types/maintenance_types.ts';
import type { SeededRandom } from '../../../../src/sim/core/seeded_random.ts';
import { QUEUES_PREFIX } from '../events/observations.ts';
import type { MaintenanceChange, MaintenanceRecord } from '../guarantees/maintenance_check.ts';
import { ignoreKvError, pendingChange, recordOutcome } from './changes.ts';

/** Workload key prefixes, some of them nested. The empty prefix tracks usage but gets no limit. */
const PREFIXES = ['', 'k/', 'k/0', 'k/1', 't/', 'l/', 'n/', 'n/0'] as const;
const WITH_QUEUES = [...PREFIXES, QUEUES_PREFIX, QUEUES_PREFIX];
const CHANGE_TIMEOUT_MS = 2_000;
const CLEAR_RETRY_MS = 50;
const ALARM_SWEEP_INTERVAL_MS = 500;

export class MaintenanceLoad {
  readonly record: MaintenanceRecord & { readonly changes: MaintenanceChange[] } = { changes: [] };
  readonly #random: SeededRandom;
  readonly #nowMs: () => number;
  readonly #sleep: (delayMs: number) => Promise<void>;
  readonly #maintenance: StoreMaintenance;

  constructor(
    random: SeededRandom,
    nowMs: () => number,
    sleep: (delayMs: number) => Promise<void>,
    maintenance: StoreMaintenance,
  ) {
    this.#random = random;
    this.#nowMs = nowMs;
    this.#sleep = sleep;
    this.#maintenance = maintenance;
  }

  /** Makes random changes until `isRunning` returns false. */
  async run(isRunning: () => boolean, hasQueues = false): Promise<void> {
    const prefixes = hasQueues ? WITH_QUEUES : PREFIXES;
    const random = this.#random;
    while (isRunning()) {
      await this.#sleep(random.between(10, 200));
      const chance = random.next();
      if (chance < 0.6) await this.#setQuota(random.pick(prefixes));
      else if (chance < 0.72) await this.#removeQuota(random.pick(prefixes));
      else if (chance < 0.85) await this.#listQuotas();
      else await this.#alarm(random.chance(0.8) ? 'nospace' : 'corrupt');
    }
  }

  async #setQuota(prefix: string): Promise<void> {
    const random = this.#random;
    const maxBytes = random.chance(0.5) ? random.int(100, 10_000) : 0;
    const maxKeys = random.chance(0.5) ? random.int(1, 15) : 0;
    const limits = prefix === '' ? {} : { maxBytes, maxKeys };
    await this.#recordChange({ about: { prefix }, to: 'on' }, async () => {
      await this.#maintenance.setQuota(prefix, limits, { timeoutMs: CHANGE_TIMEOUT_MS });
    });
  }

  async #removeQuota(prefix: string): Promise<void> {
    await this.#recordChange({ about: { prefix }, to: 'off' }, async () => {
      await this.#maintenance.removeQuota(prefix, { timeoutMs: CHANGE_TIMEOUT_MS });
    });
  }

  #listQuotas(): Promise<void> {
    return ignoreKvError(async () => {
      await this.#maintenance.quotas({ timeoutMs: CHANGE_TIMEOUT_MS });
    });
  }

  async #alarm(type: 'nospace' | 'corrupt'): Promise<void> {
    const alarm = { type, member: 0 };
    const options = { timeoutMs: CHANGE_TIMEOUT_MS };
    const raised = await this.#recordChange({ about: { alarm: type }, to: 'on' }, async () => {
      await this.#maintenance.changeAlarm('raise', alarm, options);
    });
    if (raised === 'fail') return;
    await this.#sleep(this.#random.between(5, 150));
    for (;;) {
      const cleared = await this.#recordChange({ about: { alarm: type }, to: 'off' }, async () => {
        await this.#maintenance.changeAlarm('clear', alarm, options);
      });
      if (cleared === 'ok') return;
      await this.#sleep(CLEAR_RETRY_MS);
    }
  }

  /**
   * Clears alarms until `isRunning` returns false, because a call that timed out may raise its alarm late.
   */
  async sweepAlarms(isRunning: () => boolean): Promise<void> {
    while (isRunning()) {
      for (const type of ['nospace', 'corrupt'] as const) {
        await ignoreKvError(async () => {
          await this.#maintenance.changeAlarm('clear', { type, member: 0 }, { timeoutMs: CHANGE_TIMEOUT_MS });
        });
      }
      await this.#sleep(ALARM_SWEEP_INTERVAL_MS);
    }
  }

  #recordChange(
    what: Pick<MaintenanceChange, 'about' | 'to'>,
    run: () => Promise<void>,
  ): Promise<MaintenanceChange['outcome']> {
    const change: MaintenanceChange = { ...what, ...pendingChange(this.#nowMs()) };
    this.record.changes.push(change);
    return recordOutcome(change, this.#nowMs, run);
  }
}
