/**
 * The node's quota service: sets, removes and lists quotas.
 *
 * Invariants:
 * - Every call requires the `quotas` action.
 * - A listing sees everything that was committed before the call.
 */

import { KvError } from '../../foundation/errors.ts';
import type { QuotaLimits } from '../../kv/model/command.ts';
import type { QuotaState } from '../../kv/quotas.ts';
import type { StateMachine } from '../../kv/state_machine.ts';
import type { CallOptions, QuotaService } from '../../service/service.ts';
import { encodeCommand } from '../../wire/commands/command_codec.ts';
import type { QuotasResponse } from '../../wire/messages/maintenance_messages.ts';
import type { AuthGate } from './auth/auth_gate.ts';
import type { CommandSubmitter } from './command_submitter.ts';

export interface QuotaServiceOptions {
  readonly stateMachine: StateMachine;
  readonly gate: AuthGate;
  /** Read barrier: resolves when this node has applied everything committed before the call. */
  readonly barrier: (options: CallOptions | undefined) => Promise<void>;
  readonly submitter: CommandSubmitter;
}

export class NodeQuotaService implements QuotaService {
  readonly #options: QuotaServiceOptions;

  constructor(options: QuotaServiceOptions) {
    this.#options = options;
  }

  inForce(): readonly QuotaState[] {
    return this.#options.stateMachine.quotas.list;
  }

  set(prefix: Uint8Array, limits: QuotaLimits, options?: CallOptions): Promise<number> {
    return this.#change(prefix, limits, options);
  }

  remove(prefix: Uint8Array, options?: CallOptions): Promise<number> {
    return this.#change(prefix, undefined, options);
  }

  async list(options?: CallOptions): Promise<QuotasResponse> {
    const { stateMachine, gate, barrier } = this.#options;
    await barrier(options);
    gate.checkCall(options?.identity, 'quotas.list');
    const quotas = stateMachine.quotas.list.map(({ countingFrom, bytes, keys, ...quota }) => {
      const { prefix, maxBytes, maxKeys, maxRequestsPerSecond } = quota;
      const counted = countingFrom === 0;
      const usage = counted ? { bytes, keys } : { bytes: 0, keys: 0 };
      return { prefix, maxBytes, maxKeys, maxRequestsPerSecond, counted, ...usage };
    });
    return { revision: stateMachine.revision, quotas };
  }

  async #change(
    prefix: Uint8Array,
    limits: QuotaLimits | undefined,
    options: CallOptions | undefined,
  ): Promise<number> {
    const command = encodeCommand({ type: 'quota', prefix, limits });
    const result = await this.#options.submitter.submit(command, options);
    if (result.type === 'failed') throw new KvError(result.code, result.message);
    return result.revision;
  }
}
