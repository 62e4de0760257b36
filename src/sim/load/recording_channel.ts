/** Wraps a Store's channel so that the client's recorder sees details that the Store does not expose. */
import type { Channel, ChannelOptions } from '../../client/types/channel.ts';
import type { MaybePromise } from '../../foundation/record.ts';
import type { CommandResult } from '../../kv/model/command.ts';
import type {
  GetRequest,
  GetResponse,
  RangeRequest,
  RangeResponse,
  ScanPageRequest,
  ScanPageResponse,
  WatchBatch,
  WatchRequest,
} from '../../wire/messages/messages.ts';
import type { OperationRecord, StepResult, WatcherRecord } from '../history/events/observations.ts';

/** Observes the traffic on a channel. */
export interface ChannelObserver {
  /** Called when a command is sent. Returns the operation it belongs to, if any. */
  sent(command: Uint8Array): OperationRecord | undefined;
  /** Returns the operation that the current read belongs to. */
  reading(): OperationRecord | undefined;
  /** Returns the watcher that is being opened. */
  openingWatch(): WatcherRecord | undefined;
  batch(record: WatcherRecord, batch: WatchBatch): void;
  saw(revision: number): void;
}

/** Forwards every call and reports the traffic to the recorder. */
export class RecordingChannel implements Channel {
  readonly needsSession: boolean;
  readonly #channel: Channel;
  readonly #client: ChannelObserver;

  constructor(channel: Channel, client: ChannelObserver) {
    this.#channel = channel;
    this.#client = client;
    this.needsSession = channel.needsSession;
  }

  async write(command: Uint8Array, options: ChannelOptions): Promise<CommandResult> {
    const operation = this.#client.sent(command);
    const result = await this.#channel.write(command, options);
    if (operation !== undefined) {
      operation.revision = result.revision;
      if (operation.kind === 'batch' && result.type === 'txn')
        operation.results = result.results.flatMap(batchResult);
    }
    return result;
  }

  get(request: GetRequest, options: ChannelOptions): MaybePromise<GetResponse> {
    return this.#read(this.#channel.get(request, options));
  }

  scan(request: ScanPageRequest, options: ChannelOptions): MaybePromise<ScanPageResponse> {
    return this.#read(this.#channel.scan(request, options));
  }

  range(request: RangeRequest, options: ChannelOptions): Promise<RangeResponse> {
    return this.#read(this.#channel.range(request, options));
  }

  async *watch(request: WatchRequest, options: ChannelOptions): AsyncGenerator<WatchBatch, void, undefined> {
    const record = this.#client.openingWatch();
    // Add the filters here, because the recorder does not pass them through the Store.
    const filteredRequest = record?.filters === undefined ? request : { ...request, filters: record.filters };
    for await (const batch of this.#channel.watch(filteredRequest, options)) {
      if (record !== undefined) this.#client.batch(record, batch);
      yield batch;
    }
  }

  close(): Promise<void> {
    return this.#channel.close();
  }

  async #read<T extends { readonly revision: number }>(response: MaybePromise<T>): Promise<T> {
    const operation = this.#client.reading();
    const answer = await response;
    if (operation !== undefined) operation.revision = answer.revision;
    this.#client.saw(answer.revision);
    return answer;
  }
}

function batchResult(result: { type: string; deleted?: number }): StepResult[] {
  if (result.type === 'put') return [{ type: 'put' }];
  return result.type === 'delete' ? [{ type: 'delete', deleted: result.deleted ?? 0 }] : [];
}
