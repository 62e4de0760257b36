/**
 * Builds the store that `open` returns over a channel: tracing, key form, codec, and a `getMany` that uses
 * the reader threads.
 *
 * Invariant: a `getMany` that is divided among threads reads every key at one revision.
 */

import { tracedChannel } from '../client/channel_wrappers.ts';
import { checkedCodec } from '../client/codecs.ts';
import { internalsOf } from '../client/internals.ts';
import { withSignalAndTimeout } from '../client/requests/call_options.ts';
import { flatKey, storedKeyOf } from '../client/requests/key_range.ts';
import { OPTIONS } from '../client/requests/option_names.ts';
import { readOptionsOf } from '../client/requests/ranges.ts';
import { createStore } from '../client/store.ts';
import type { Channel } from '../client/types/channel.ts';
import type { AnyKey, ReadCallOptions, Store } from '../client/types/store_types.ts';
import { realPorts } from '../foundation/real_ports.ts';
import { USER_SPACE_END, USER_SPACE_START } from '../kv/model/keyspace.ts';
import type { AnyStore, OpenSettings } from './open_options.ts';
import { refuseAdvance } from './test_time.ts';
import { getMany } from './threads/get_many.ts';
import type { StoreReaders } from './threads/store_readers.ts';

const FIRST_KEY = {
  start: USER_SPACE_START,
  end: USER_SPACE_END,
  reverse: false,
  keysOnly: true,
  limit: 1,
  maxBytes: 1,
};

export function storeView(
  settings: OpenSettings,
  channel: Channel,
  readers?: StoreReaders,
  clock = realPorts().clock,
): AnyStore {
  const { config, withKeyForm } = settings;
  const { codec, strict, tracer } = settings.options;
  // Calls use referenced timers, so that a pending call keeps the process alive.
  const ports = { ...realPorts(), clock };
  const store = createStore({
    channel: tracedChannel(channel, tracer),
    limits: { ...config.limits, strict },
    ports,
    maxSessionResults: config.limits.maxSessionResults,
  });
  const withKeys = withKeyForm(store);
  const view: Store<unknown, unknown, unknown> = codec === undefined ? withKeys : withKeys.withCodec(codec);
  if (readers === undefined) return Object.assign(view, { readers: [], advanceTime: refuseAdvance });
  const getManyHere = view.getMany.bind(view);
  return Object.assign(view, {
    readers: readers.threads,
    advanceTime: refuseAdvance,
    async getMany(keys: readonly AnyKey[], input: ReadCallOptions = {}, extra?: unknown): Promise<unknown[]> {
      const call = OPTIONS.getMany.check(input, strict, extra);
      const running = readers.threads.filter((reader) => reader.running);
      const isLatest = call.revision === undefined && call.atTimeMs === undefined;
      if (running.length === 0 || !isLatest || !Array.isArray(keys)) return getManyHere(keys, call);
      // A scan tells the revision that the call's level requires, and deletes the expired keys first.
      const { core } = internalsOf(store);
      const { revision } = await channel.scan({ ...FIRST_KEY, ...readOptionsOf(call, core.seen) }, call);
      core.observeRevision(revision);
      const values = await withSignalAndTimeout(call, false, ports.timers, () =>
        getMany(keys.map(flatKey), revision, running, (key) => store.get(key, { revision })),
      );
      if (codec === undefined) return values;
      const { decode } = checkedCodec(codec);
      return values.map((bytes, i) => bytes && decode(bytes, storedKeyOf(keys[i]!, config.limits)));
    },
  });
}
