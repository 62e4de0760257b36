/**
 * The log and the snapshots of a cluster, over the client protocol.
 *
 * Invariant: a snapshot comes from the cluster that the last page came from: one client knows one cluster, and where another answers at its addresses (after a restore), a new client is made with the next page.
 */

import type { ClusterClient } from '../../client/cluster/cluster_client.ts';
import { snapshotOfCluster } from '../../client/cluster/cluster_snapshot.ts';
import { plainCall } from '../../client/cluster/plain_call.ts';
import type { StoreSnapshot } from '../../client/types/snapshot_types.ts';
import { KvError } from '../../errors.ts';
import { OPCODE } from '../../wire/client/client_frames.ts';
import {
  type LogPage,
  type LogPageRequest,
  readLogPage,
  writeLogPageRequest,
} from '../../wire/client/log_page_codec.ts';
import type { LogSource } from './log_source.ts';

/** For an answer, beside the time that it may wait for an entry. */
const ANSWER_MS = 10_000;
const CHANGED: ReadonlySet<string> = new Set(['CLUSTER_MISMATCH', 'CLOSED']);

export class ClusterLogSource implements LogSource {
  readonly #connect: () => ClusterClient;
  readonly #reader: string;
  #client: ClusterClient | undefined;

  /** @param reader the same for all archivers of one archive: what one has archived, the others need not */
  constructor(connect: () => ClusterClient, reader: string) {
    this.#connect = connect;
    this.#reader = reader;
  }

  async page(request: Omit<LogPageRequest, 'reader'>, signal: AbortSignal): Promise<LogPage> {
    this.#client ??= this.#connect();
    const attemptTimeoutMs = request.waitMs + ANSWER_MS;
    const call = plainCall({
      ...{ opcode: OPCODE.ARCHIVE_LOG, attemptTimeoutMs },
      write: (writer) => writeLogPageRequest(writer, { ...request, reader: this.#reader }),
      read: (reader) => readLogPage(reader, request.from),
    });
    try {
      return await this.#client.call(call, { signal, timeoutMs: attemptTimeoutMs });
    } catch (error) {
      if (!(error instanceof KvError)) throw error;
      if (CHANGED.has(error.code)) this.close();
      if (error.code !== 'UNSUPPORTED') throw error;
      const message = 'a node is of a release that knows no continuous backup: upgrade the cluster';
      throw new KvError('UNSUPPORTED', message, { cause: error });
    }
  }

  async snapshot(signal: AbortSignal): Promise<StoreSnapshot> {
    if (this.#client === undefined) throw new KvError('UNAVAILABLE', 'the cluster is not known yet');
    return snapshotOfCluster(this.#client, { signal });
  }

  close(): void {
    this.#client?.close();
    this.#client = undefined;
  }
}
