/**
 * Ends streams that require a leader (`hasleader`) once the node has had none for a while, so that the client
 * fails over. The delay lets streams survive a normal election.
 */
import type { Ports, TimerHandle } from '../../../../foundation/ports.ts';
import { etcdError } from '../../etcd_errors.ts';
import type { CallContext } from '../../method.ts';
import type { GrpcError } from '../../status.ts';
import type { ResponseHeaders } from './etcd_context.ts';

const CHECK_INTERVAL_MS = 1_000;

export class LeaderCheck {
  readonly #timer: TimerHandle | undefined;

  /** @throws GrpcError NoLeader if the client requires a leader and the node is cut off */
  constructor(
    headers: ResponseHeaders,
    context: CallContext,
    ports: Ports,
    onLeaderLost: (error: GrpcError) => void,
  ) {
    if (context.metadata('hasleader') !== 'true') return;
    headers.requireLeader(context);
    this.#timer = ports.timers.every(CHECK_INTERVAL_MS, () => {
      if (headers.isCutOff) onLeaderLost(etcdError('NoLeader'));
    });
  }

  /** Stops the check. Call it when the stream ends. */
  end(): void {
    this.#timer?.cancel();
  }
}
