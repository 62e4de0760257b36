/**
 * Where quotas are set, removed and looked at, at this node.
 *
 * Invariants: only who has the action `quotas` does any of it; a list shows at least what was decided before it was asked for.
 */

import { KvError } from '../../errors.ts';
import type { QuotaLimits } from '../../kv/model/quota_command.ts';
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
  /** Resolves when this node has applied what was decided before the call. */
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
