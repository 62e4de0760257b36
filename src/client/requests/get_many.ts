/** Reads several keys through any channel: in one call if it has one, or else by concurrent gets. */
import type { GetManyRequest, GetRequest, GetResponse, ReadOptions } from '../../wire/messages/messages.ts';
import type { Channel, ChannelOptions } from '../types/channel.ts';

const MAX_GETS_IN_FLIGHT = 512;

/** Returns a response for each key. Their revisions may differ, as those of concurrent gets do. */
export function getMany(
  channel: Pick<Channel, 'get' | 'getMany'>,
  request: GetManyRequest,
  options: ChannelOptions,
): Promise<GetResponse[]> {
  return channel.getMany?.(request, options) ?? getEach(channel, request, options);
}

export async function getEach(
  channel: Pick<Channel, 'get'>,
  request: GetManyRequest,
  options: ChannelOptions,
): Promise<GetResponse[]> {
  const { keys } = request;
  const responses: GetResponse[] = [];
  for (let from = 0; from < keys.length; from += MAX_GETS_IN_FLIGHT) {
    const some = keys.slice(from, from + MAX_GETS_IN_FLIGHT).map((key) => {
      try {
        return channel.get(new KeyRequest(key, request), options);
      } catch (error) {
        // The earlier gets may fail too, and need their handler.
        return Promise.reject(error);
      }
    });
    const isPending = some.some((response) => response instanceof Promise);
    responses.push(...(isPending ? await Promise.all(some) : (some as GetResponse[])));
  }
  return responses;
}

/**
 * The request of a get.
 *
 * It is a class because V8 may decide, after a burst of calls in flight, to allocate all later objects of a
 * literal in the old generation. Their garbage then causes several full collections a second.
 */
export class KeyRequest implements GetRequest {
  readonly key: Uint8Array;
  readonly level: ReadOptions['level'];
  readonly minRevision: number;
  readonly revision: number;
  readonly atTimeMs: number | undefined;

  constructor(key: Uint8Array, options: ReadOptions) {
    this.key = key;
    this.level = options.level;
    this.minRevision = options.minRevision;
    this.revision = options.revision;
    this.atTimeMs = options.atTimeMs;
  }
}
