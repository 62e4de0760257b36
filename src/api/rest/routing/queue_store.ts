/** Stores for the queue's own code, which is loaded on first use (queue_view.ts). */
import type { Store } from '../../../client/types/store_types.ts';
import { TurnShare } from '../../../foundation/pacing/turns.ts';
import { storeAs } from './caller_store.ts';
import { type Hold, parsedBytesOf, withHeapShare } from './heap_share.ts';
import type { RoutedRequest } from './route.ts';

type Request = Pick<RoutedRequest, 'api' | 'options'>;

/** For a route that reads a few records. */
export async function storeOf(call: Request): Promise<Store> {
  const { queueView } = await import('../../../layers/queue/reports/queue_view.ts');
  return storeAs(call, (channel) => queueView(channel, new TurnShare(call.api.ports)));
}

interface ChargedStore {
  readonly store: Store;
  readonly hold: Hold;
  /** Says that the records read so far are no longer needed. A write says so too. */
  forget(): void;
}

/** For a route that reads many records. Each is charged to the caller's share before it is parsed. */
export function withChargedStore<T>(
  call: Request,
  remedy: string,
  work: (charged: ChargedStore) => Promise<T>,
): Promise<T> {
  return withHeapShare(call, remedy, async (hold, turns) => {
    const { queueView } = await import('../../../layers/queue/reports/queue_view.ts');
    let readBytes = 0;
    const forget = (): void => {
      readBytes = 0;
    };
    const charge = (value: Uint8Array): void => {
      readBytes += parsedBytesOf(value);
      hold('records', readBytes);
    };
    const store = await storeAs(call, (channel) => ({
      ...queueView(channel, turns, charge),
      write(...command) {
        forget();
        return channel.write(...command);
      },
    }));
    return work({ store, hold, forget });
  });
}
