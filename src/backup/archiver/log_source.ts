/** The interface through which the archiver reads from a cluster. */
import type { StoreSnapshot } from '../../client/types/maintenance_types.ts';
import type { LogPage, LogPageRequest } from '../../wire/client/log_page_codec.ts';
import type { NodeStatus } from '../../wire/messages/messages.ts';

export interface LogSource {
  /**
   * Fetches a page of log entries, rotating through the members.
   * @throws KvError Retrying may help, except for UNSUPPORTED (nodes of an older release) and
   * PERMISSION_DENIED.
   */
  page(request: Omit<LogPageRequest, 'reader'>, signal: AbortSignal): Promise<LogPage>;
  /** Fetches a snapshot from the cluster that served the last page. */
  snapshot(signal: AbortSignal): Promise<StoreSnapshot>;
  /** Fetches the status of every reachable member. Without it, the archive records no wrong clock. */
  statuses?(signal: AbortSignal): Promise<readonly NodeStatus[]>;
}
