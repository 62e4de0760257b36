/**
 * A node's lifecycle state, as the health probes report it (probe_pages.ts).
 *
 * Invariants: startup completes only once. A node that is stopping never becomes ready again.
 */
import type { Service } from '../../service/service.ts';

/** The startup steps in order, each with the message that probes show for it. */
export const START_STEPS = {
  membership: 'waiting to join the cluster',
  data_directory: 'opening the data directory and reading the log',
  log_replay: 'replaying the log',
  catch_up: 'catching up with the cluster',
} as const;
export type StartStep = keyof typeof START_STEPS;

export class NodeLifecycle {
  /** Set on a node that uses NATS. Tells why it does not serve its cluster name there. */
  natsName: { readonly problem: string | undefined } | undefined;
  #step: StartStep | undefined = 'data_directory';
  #service: Service | undefined;
  #isStopping = false;
  #failure: string | undefined;
  /** Says why the node is not in the cluster that its options name, if it is not. */
  membershipProblem: () => string | undefined = () => undefined;

  /** Creates the state for a node that has already started. */
  static of(service: Service): NodeLifecycle {
    const lifecycle = new NodeLifecycle();
    lifecycle.opened(service);
    lifecycle.started();
    return lifecycle;
  }

  /** The current startup step, or undefined once startup is complete. */
  get step(): StartStep | undefined {
    return this.#step;
  }

  /** undefined until the data directory is open. */
  get service(): Service | undefined {
    return this.#service;
  }

  get isStopping(): boolean {
    return this.#isStopping;
  }

  /** The reason for a fatal node failure, or undefined if there is none. */
  get failure(): string | undefined {
    return this.#failure;
  }

  /** Reports `step` while `work` runs, then restores the previous step. */
  async during<T>(step: StartStep, work: () => Promise<T>): Promise<T> {
    const before = this.#step;
    this.#step = step;
    try {
      return await work();
    } finally {
      this.#step = before;
    }
  }

  /**
   * Records that the service is available. The node may still need to replay its log or catch up with its
   * peers.
   */
  opened(service: Service): void {
    this.#service = service;
    this.#step = service.status().role === 'learner' ? 'catch_up' : 'log_replay';
  }

  started(): void {
    this.#step = undefined;
  }

  stopping(): void {
    this.#isStopping = true;
  }

  failed(reason: string): void {
    this.#failure = reason;
  }
}
