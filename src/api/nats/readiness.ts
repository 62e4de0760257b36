/**
 * Tracks whether this node is ready: it can reach the leader and has applied all committed entries. NATS
 * routes a request to any member of a queue group, so a node that is not ready must leave the group.
 */
import { KvError } from '../../foundation/errors.ts';
import type { Ports, TimerHandle } from '../../foundation/ports.ts';
import { storedKey } from '../../kv/model/keyspace.ts';
import { INTERNAL_IDENTITY } from '../../service/identity.ts';
import type { Service } from '../../service/service.ts';

const CHECK_INTERVAL_MS = 500;
const PROBE_TIMEOUT_MS = 1_000;

/**
 * The key is arbitrary. Any linearizable read contacts the leader and waits until committed entries are
 * applied.
 */
const PROBE_READ = {
  key: storedKey(Uint8Array.of(0)),
  level: 'linearizable',
  minRevision: 0,
  revision: 0,
} as const;

export class Readiness {
  readonly #service: Service;
  readonly #timer: TimerHandle;
  readonly #onChange: (ready: boolean) => void;
  #ready = false;
  #checking = false;
  #stopped = false;

  /** Calls `onChange` on every transition. The initial state is not ready. */
  constructor(service: Service, ports: Ports, onChange: (ready: boolean) => void) {
    this.#service = service;
    this.#onChange = onChange;
    this.#timer = ports.timers.every(CHECK_INTERVAL_MS, () => this.#check());
    ports.timers.soon(() => this.#check());
  }

  stop(): void {
    this.#stopped = true;
    this.#timer.cancel();
  }

  async #check(): Promise<void> {
    if (this.#checking) return;
    this.#checking = true;
    const ready = await this.#canRead().finally(() => {
      this.#checking = false;
    });
    if (this.#stopped || ready === this.#ready) return;
    this.#ready = ready;
    this.#onChange(ready);
  }

  async #canRead(): Promise<boolean> {
    try {
      await this.#service.get(PROBE_READ, { identity: INTERNAL_IDENTITY, timeoutMs: PROBE_TIMEOUT_MS });
      return true;
    } catch (error) {
      if (error instanceof KvError) return false;
      throw error;
    }
  }
}
