/**
 * An application that calls the cluster at the end of a run (outage.ts, slowdown.ts), and the account of what
 * has been done to the cluster, which a violation quotes.
 */
import { connectAdmin } from '../../../../src/client/cluster/admin.ts';
import type { ReadRouting } from '../../../../src/client/cluster/read_router.ts';
import { KvError } from '../../../../src/foundation/errors.ts';
import type { SimClient } from '../../../../src/sim/world.ts';
import type { Call, CallContext } from '../load/every_call.ts';
import type { Login } from '../load/permissions_load.ts';
import { describeError, type Hazards, statusOf } from './hazards.ts';

/** The time allowed for one kind of call, with its retries. A hung flush is noticed only after half of it. */
const CALL_WITHIN_MS = 60_000;
const RETRY_MS = 100;

export class Account {
  readonly hazards: Hazards;
  readonly phase: string;
  readonly #events: string[] = [];

  constructor(hazards: Hazards, phase: string) {
    this.hazards = hazards;
    this.phase = phase;
  }

  note(event: string): void {
    const { phase } = this;
    this.#events.push(event);
    this.hazards.world.trace.add('fault', 'faults', phase, 0, undefined, 0, `${phase}: ${event}`);
  }

  /** Fails the run. */
  report(invariant: string, what: string, details: Record<string, unknown> = {}): void {
    const { checks, world } = this.hazards;
    const state = this.#events.join(', ') || 'all is healed';
    checks.report(invariant, undefined, `${what} after ${state}. ${statusOf(world)}`, { state, ...details });
  }
}

export class Caller {
  readonly client: SimClient;
  readonly #account: Account;
  readonly #clients: Omit<CallContext, 'name'>;
  #attempts = 0;

  constructor(account: Account, name: string, reads: ReadRouting, login: Login | undefined) {
    const { world } = account.hazards;
    this.#account = account;
    this.client = world.client(name, { reads, ...login });
    const { store, ports, process } = this.client;
    const dial = world.streams.dialFrom(process);
    this.#clients = { store, admin: connectAdmin({ endpoints: world.addresses(), ports, dial, ...login }) };
  }

  /**
   * Retries a call as an application would, and returns the time that it took. No application retries
   * UNSUPPORTED. Reports a 'liveness' violation if the call does not succeed.
   */
  async expect(kind: string, call: Call): Promise<number> {
    const { world } = this.#account.hazards;
    const beganMs = world.nowMs;
    let outcome = 'no answer';
    const report = (): void => {
      const what = `${kind} does not succeed in ${Math.round(world.nowMs - beganMs)} ms (${outcome})`;
      this.#account.report('liveness', what, { call: kind });
    };
    const timer = this.client.ports.timers.after(CALL_WITHIN_MS, report);
    for (;;) {
      try {
        await call({ ...this.#clients, name: `${this.client.name}-${++this.#attempts}` });
        timer.cancel();
        return world.nowMs - beganMs;
      } catch (error) {
        if (!(error instanceof KvError)) throw error;
        outcome = describeError(error);
        if (error.code === 'UNSUPPORTED') report();
        await this.client.process.sleep(RETRY_MS);
      }
    }
  }
}
