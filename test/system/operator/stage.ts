/** What all parts of one run share: virtual time, the network, the oracle, and the record of steps. */
import { KvError } from '../../../src/foundation/errors.ts';
import { Scheduler } from '../../../src/sim/core/scheduler.ts';
import { SeededRandom } from '../../../src/sim/core/seeded_random.ts';
import { MachineClock, SimProcess } from '../../../src/sim/core/sim_process.ts';
import { Trace } from '../../../src/sim/core/trace.ts';
import { StreamNetwork } from '../../../src/sim/machines/streams.ts';
import { Ledger, Violation } from './ledger.ts';

const POLL_MS = 50;

export class Stage {
  readonly scheduler = new Scheduler();
  readonly ledger = new Ledger();
  readonly trace: Trace;
  readonly streams: StreamNetwork;
  /** The operator's choices. */
  readonly random: SeededRandom;
  /** The operator's own process. Its clock is right. */
  readonly process: SimProcess;
  readonly steps: string[] = [];
  /** How often each fault and each check occurred. */
  readonly counts = new Map<string, number>();
  /** Ends what the run started. */
  readonly cleanups: (() => void)[] = [];
  #serial = 0;

  constructor(seed: number, record: boolean) {
    this.random = new SeededRandom(`operator ${seed}`);
    this.trace = new Trace(record, () => this.nowMs);
    this.scheduler.trace = this.trace;
    this.streams = new StreamNetwork(this.scheduler, this.trace, this.random.fork('streams'));
    this.process = this.newProcess('operator');
  }

  get nowMs(): number {
    return this.scheduler.nowMs;
  }

  /** Returns a number that this run has not used. */
  serial(): number {
    return ++this.#serial;
  }

  newProcess(name: string, clockOffsetMs = 0): SimProcess {
    const lane = `${name}-${this.serial()}`;
    const clock = new MachineClock(this.scheduler, 1_000);
    clock.set({ offsetMs: clockOffsetMs });
    return new SimProcess(lane, this.scheduler, clock, this.random.fork(lane));
  }

  kill(process: SimProcess): void {
    process.kill();
    this.streams.processEnded(process, false);
  }

  note(text: string): void {
    this.trace.add('fault', 'operator', text);
    this.steps.push(`${(this.nowMs / 1_000).toFixed(3).padStart(8)} s  ${text}`);
  }

  count(what: string): void {
    this.counts.set(what, (this.counts.get(what) ?? 0) + 1);
  }

  sleep(delayMs: number): Promise<void> {
    return this.process.sleep(delayMs);
  }

  /** Returns whether the condition came to hold in time. */
  async until(condition: () => boolean | Promise<boolean>, withinMs: number, everyMs = POLL_MS) {
    const deadlineMs = this.nowMs + withinMs;
    while (!(await condition())) {
      if (this.nowMs >= deadlineMs) return false;
      await this.sleep(everyMs);
    }
    return true;
  }
}

/** Returns the result, or the refusal. Anything but a proper refusal fails the run. */
export async function attempt<T>(call: Promise<T>): Promise<T | KvError> {
  try {
    return await call;
  } catch (error) {
    if (!(error instanceof KvError)) throw error;
    if (error.code === 'INTERNAL') throw new Violation('proper-errors', `INTERNAL: ${error.message}`);
    return error;
  }
}
