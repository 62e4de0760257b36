/**
 * Injects faults into the message broker and its links to machines.
 *
 * Invariant: a machine's broker link has the combined effect of all steps active on it.
 */
import type { AccessFault, MessageBroker } from '../machines/message_broker.ts';
import type { FaultKind, FaultStep } from './fault_plan.ts';
import { combineFaults } from './link_effects.ts';

/** A fault on the link between the broker and one machine. */
export type AccessStep = Extract<FaultStep, { kind: 'brokerCut' | 'brokerSlow' | 'brokerReset' }>;

/** The fault kinds that apply only to runs with a broker. */
export const BROKER_KINDS: readonly FaultKind[] = ['brokerCut', 'brokerSlow', 'brokerReset', 'brokerRestart'];

interface Effect {
  readonly lane: string;
  readonly fault: AccessFault;
}

export class BrokerFaults {
  readonly #broker: MessageBroker;
  readonly #effects = new Set<Effect>();
  #stops = 0;

  constructor(broker: MessageBroker) {
    this.#broker = broker;
  }

  /** Starts a broker link fault. Returns a function that ends it, or undefined for an instantaneous fault. */
  beginAccess(step: AccessStep, lane: string): (() => void) | undefined {
    if (step.kind === 'brokerReset') {
      this.#broker.reset(lane);
      return undefined;
    }
    const effect = { lane, fault: step.kind === 'brokerCut' ? { blocked: true } : { delayMs: step.delayMs } };
    this.#effects.add(effect);
    this.#refresh(lane);
    return () => {
      this.#effects.delete(effect);
      this.#refresh(lane);
    };
  }

  /** Stops the broker and returns a function that restarts it. */
  beginRestart(): () => void {
    this.#stops++;
    this.#broker.stop();
    return () => {
      if (--this.#stops === 0) this.#broker.start();
    };
  }

  #refresh(lane: string): void {
    const faults = [...this.#effects].filter((effect) => effect.lane === lane).map(({ fault }) => fault);
    this.#broker.setAccess(
      lane,
      faults.reduce((sum, fault) => combineFaults(sum, fault), {}),
    );
  }
}
