/** A store for the queue's own code, which is loaded on first use (queue_view.ts). */
import type { Store } from '../../../client/types/store_types.ts';
import { storeAs } from './caller_store.ts';
import type { RoutedRequest } from './route.ts';

export async function storeOf(call: Pick<RoutedRequest, 'api' | 'options'>): Promise<Store> {
  const { queueView } = await import('../../queue_view.ts');
  return storeAs(call, (channel) => queueView(channel, call.api.ports));
}
