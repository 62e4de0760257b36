/**
 * The store's `Channel` on a reader thread. Point reads run locally. Writes and scans go through the mailbox.
 */
import { cancelled, withSignalAndTimeout } from '../../client/requests/call_options.ts';
import type { Channel, ChannelOptions } from '../../client/types/channel.ts';
import { KvError } from '../../foundation/errors.ts';
import type { MaybePromise } from '../../foundation/record.ts';
import type { CommandResult } from '../../kv/model/command.ts';
import { ByteWriter } from '../../wire/bytes/varint.ts';
import { readGetResponse, readPage, writeGet, writeScan } from '../../wire/client/client_codec.ts';
import { decodeResult } from '../../wire/commands/result_codec.ts';
import type {
  GetRequest,
  GetResponse,
  RangeResponse,
  ScanPageRequest,
  ScanPageResponse,
  WatchBatch,
} from '../../wire/messages/messages.ts';
import { REQUEST } from './mailbox.ts';
import type { MailboxClient } from './mailbox_client.ts';

export class MailboxChannel implements Channel {
  readonly needsSession = false;
  readonly #client: MailboxClient;
  readonly #read: (storedKey: Uint8Array, revision: number) => GetResponse;
  readonly #close: () => void;
  readonly #isReplica: () => boolean;

  constructor(
    client: MailboxClient,
    read: (storedKey: Uint8Array, revision: number) => GetResponse,
    close: () => void,
    isReplica: () => boolean,
  ) {
    this.#isReplica = isReplica;
    this.#client = client;
    this.#read = read;
    this.#close = close;
  }

  write(command: Uint8Array, options: ChannelOptions): Promise<CommandResult> {
    const send = (): Promise<CommandResult> =>
      this.#client.call(REQUEST.WRITE, command, decodeResult, options.timeoutMs);
    return options.signal === undefined ? send() : this.#call(options, true, send);
  }

  /** This thread sees every acknowledged write, unless the store is a replica, which may have to catch up. */
  get(request: GetRequest, options: ChannelOptions): MaybePromise<GetResponse> {
    if (options.signal?.aborted) throw cancelled(false);
    if (request.atTimeMs !== undefined)
      throw new KvError('UNSUPPORTED', 'a reader thread cannot get a key by timestamp: use revision or scan');
    if (request.level !== 'linearizable' || !this.#isReplica())
      return this.#read(request.key, request.revision);
    const writer = new ByteWriter();
    writeGet(writer, request);
    return this.#call(options, false, () =>
      this.#client.call(REQUEST.GET, writer.finish(), readGetResponse, options.timeoutMs),
    );
  }

  scan(request: ScanPageRequest, options: ChannelOptions): Promise<ScanPageResponse> {
    const writer = new ByteWriter();
    writeScan(writer, request);
    return this.#call(options, false, () =>
      this.#client.call(REQUEST.SCAN, writer.finish(), readPage, options.timeoutMs),
    );
  }

  /** Adds abort signal support. The mailbox itself handles only timeouts. */
  async #call<T>(options: ChannelOptions, isWrite: boolean, call: () => Promise<T>): Promise<T> {
    return withSignalAndTimeout(options, isWrite, undefined, call);
  }

  range(): Promise<RangeResponse> {
    const message =
      'a reader thread does not support range: use scan, or call range in the thread that opened the store';
    return Promise.reject(new KvError('UNSUPPORTED', message));
  }

  watch(): AsyncIterable<WatchBatch> {
    throw new KvError(
      'UNSUPPORTED',
      'a reader thread cannot watch: watch in the thread that opened the store',
    );
  }

  async close(): Promise<void> {
    this.#close();
  }
}
