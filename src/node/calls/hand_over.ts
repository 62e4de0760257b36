/** Graceful shutdown step: transfers leadership and drains pending writes, both within a deadline. */
import { KvError } from '../../foundation/errors.ts';
import type { Logger } from '../../foundation/observability/logger.ts';
import type { Waiters } from '../waiters.ts';
import type { Membership } from './membership.ts';

interface HandOverOptions {
  readonly membership: Membership;
  readonly waiters: Waiters;
  readonly deadlineMs: number;
  /** Whether this node is the leader of a multi-node cluster. */
  readonly leads: boolean;
  /** Whether any writes are still pending. */
  readonly pending: () => boolean;
  readonly logger: Logger;
}

/** Logs failures instead of rejecting, so that shutdown always continues. */
export async function handOver(options: HandOverOptions): Promise<void> {
  const { membership, waiters, deadlineMs, leads, pending, logger } = options;
  if (leads) {
    try {
      await membership.moveLeader(0, deadlineMs);
    } catch (error) {
      logger.warn('leadership was not handed over', { error });
    }
  }
  try {
    await waiters.until(
      () => !pending(),
      deadlineMs,
      () => new KvError('TIMEOUT', 'writes were still under way'),
    );
  } catch (error) {
    logger.warn('stopping with writes under way', { error });
  }
}
