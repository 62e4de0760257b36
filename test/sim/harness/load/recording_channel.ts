/** Wraps a Store's channel so that the client's recorder sees details that the Store does not expose. */

import { type Interceptor, interceptChannel, type KeyCall } from '../../../../src/client/channel_wrappers.ts';
import type { Channel } from '../../../../src/client/types/channel.ts';
import { isBytes } from '../../../../src/foundation/is_object.ts';
import type { AnswerOf } from '../../../../src/service/calls.ts';
import type { WatchBatch } from '../../../../src/wire/messages/messages.ts';
import type { OperationRecord, StepResult, WatcherRecord } from '../events/observations.ts';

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
export function recordingChannel(channel: Channel, client: ChannelObserver): Channel {
  const record: Interceptor = async (name, request, options, proceed) => {
    const operation = isBytes(request) ? client.sent(request) : client.reading();
    const answer = await proceed(options);
    const seen: AnswerOf<KeyCall> = answer;
    if (operation !== undefined) operation.revision = seen.revision;
    if (name !== 'write') client.saw(seen.revision);
    else if (operation?.kind === 'batch' && 'type' in seen && seen.type === 'txn')
      operation.results = seen.results.flatMap(batchResult);
    return answer;
  };
  return interceptChannel(channel, record, {
    // `openingWatch` pairs a watch with its record, so the watch must reach this channel without a wait.
    startRevision: undefined,
    async *watch(request, options) {
      const watcher = client.openingWatch();
      // Add the filters here, because the recorder does not pass them through the Store.
      const filtered = watcher?.filters === undefined ? request : { ...request, filters: watcher.filters };
      for await (const batch of channel.watch(filtered, options)) {
        if (watcher !== undefined) client.batch(watcher, batch);
        yield batch;
      }
    },
  });
}

function batchResult(result: { type: string; deleted?: number }): StepResult[] {
  if (result.type === 'put') return [{ type: 'put' }];
  return result.type === 'delete' ? [{ type: 'delete', deleted: result.deleted ?? 0 }] : [];
}
