/**
 * A store over the service, for routes that run the client's own code.
 *
 * Invariant: every read and write is a service call in the caller's name, so rights on keys apply.
 */
import type { Channel } from '../../../client/types/channel.ts';
import type { Store } from '../../../client/types/store_types.ts';
import type { RoutedRequest } from './route.ts';

export async function storeAs(
  { api: { service, limits, ports }, options }: Pick<RoutedRequest, 'api' | 'options'>,
  wrap = (channel: Channel): Channel => channel,
): Promise<Store> {
  const [{ createStore }, { ServiceChannel }] = await Promise.all([
    import('../../../client/store.ts'),
    import('../../service_channel.ts'),
  ]);
  const channel = wrap(new ServiceChannel(service, { caller: { ...options, outlivesClient: true } }));
  return createStore({ channel, limits, ports, maxSessionResults: limits.maxSessionResults });
}
