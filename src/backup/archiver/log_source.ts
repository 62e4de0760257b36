/** The port to the cluster that is archived. */
import type { StoreSnapshot } from '../../client/types/snapshot_types.ts';
import type { LogPage, LogPageRequest } from '../../wire/client/log_page_codec.ts';

export interface LogSource {
  /** Asks the members in turn. @throws KvError: asking again may help, unless it is UNSUPPORTED (nodes of an earlier release) or PERMISSION_DENIED */
  page(request: Omit<LogPageRequest, 'reader'>, signal: AbortSignal): Promise<LogPage>;
  /** Of the same cluster that the last page came from. */
  snapshot(signal: AbortSignal): Promise<StoreSnapshot>;
}
