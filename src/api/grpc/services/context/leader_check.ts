/**
 * Streams whose client has asked for a member that knows a leader (`hasleader`): where there is none for a while they end, so that the client goes to another member.
 * For an election they stay.
 */
import type { Ports, TimerHandle } from '../../../../ports.ts';
import { etcdError } from '../../etcd_errors.ts';
import type { CallContext } from '../../method.ts';
import type { GrpcError } from '../../status.ts';
import type { Headers } from './etcd_context.ts';

const CHECK_MS = 1_000;
const MAX_MISSES = 3;

export class LeaderCheck {
  readonly #timer: TimerHandle | undefined;
  #misses = 0;

  /** @throws GrpcError NoLeader when there is none now */
  constructor(headers: Headers, context: CallContext, ports: Ports, lost: (error: GrpcError) => void) {
    if (context.metadata('hasleader') !== 'true') return;
    headers.requireLeader(context);
    this.#timer = ports.timers.every(CHECK_MS, () => {
      this.#misses = headers.hasLeader ? 0 : this.#misses + 1;
      if (this.#misses >= MAX_MISSES) lost(etcdError('NoLeader'));
    });
  }

  /** To be called when the stream is over. */
  end(): void {
    this.#timer?.cancel();
  }
}
