/** Simulates processes and message brokers in virtual time, without a cluster. */
import { Scheduler } from '../../src/sim/core/scheduler.ts';
import { SeededRandom } from '../../src/sim/core/seeded_random.ts';
import { MachineClock, SimProcess } from '../../src/sim/core/sim_process.ts';
import { Trace } from '../../src/sim/core/trace.ts';
import { type BrokerLimits, MessageBroker } from './harness/machines/message_broker.ts';

export class BrokerLab {
  readonly scheduler = new Scheduler();
  readonly random: SeededRandom;
  readonly #testProcess: SimProcess;
  #forkCount = 0;

  constructor(seed: number) {
    this.random = new SeededRandom(seed);
    this.#testProcess = this.process('test');
  }

  broker(limits: BrokerLimits): MessageBroker {
    const trace = new Trace(false, () => this.scheduler.nowMs);
    return new MessageBroker(this.scheduler, trace, this.#nextRandom(), limits);
  }

  process(lane: string): SimProcess {
    return new SimProcess(lane, this.scheduler, new MachineClock(this.scheduler, 0), this.#nextRandom());
  }

  sleep(ms: number): Promise<void> {
    return this.#testProcess.sleep(ms);
  }

  #nextRandom(): SeededRandom {
    return this.random.fork(String(++this.#forkCount));
  }
}
