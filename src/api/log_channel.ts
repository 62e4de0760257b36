/**
 * A channel for the log's own code inside a node. Anybody may have written to a log's keys, so what that code
 * parses is charged first. It parses no entry.
 */
import { wrapChannel } from '../client/channel_wrappers.ts';
import type { Channel } from '../client/types/channel.ts';
import type { TurnShare } from '../foundation/pacing/turns.ts';
import type { MaybePromise, StoredRecord } from '../foundation/record.ts';
import { LOG_ENTRIES, logOf } from '../layer_rules/log/log_keys.ts';

/** @param charge Is told of each value before it is parsed. It may throw. */
export function logChannel(channel: Channel, share: TurnShare, charge: (value: Uint8Array) => void): Channel {
  const read = async <T>(
    call: () => MaybePromise<T>,
    recordsOf: (response: T) => readonly StoredRecord[],
  ): Promise<T> => {
    const response: T = await share.run(call);
    for (const { key, value } of recordsOf(response))
      if (logOf(key, LOG_ENTRIES) === undefined) charge(value);
    return response;
  };
  return wrapChannel(channel, {
    get: (...call) =>
      read(
        () => channel.get(...call),
        ({ record }) => (record ? [record] : []),
      ),
    scan: (...call) =>
      read(
        () => channel.scan(...call),
        ({ records }) => records,
      ),
    range: (...call) =>
      read(
        () => channel.range(...call),
        ({ records }) => records,
      ),
  });
}
