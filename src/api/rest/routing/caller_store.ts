/**
 * A store over the service, for routes that run the client's own code.
 *
 * Invariant: every read and write is a service call in the caller's name, so rights on keys apply.
 */
import type { Store } from '../../../client/types/store_types.ts';
import type { MaybePromise, StoredRecord } from '../../../foundation/record.ts';
import type { RoutedRequest } from './route.ts';

/** What the store sees in place of the records that it reads. */
interface Views {
  ofGet(record: StoredRecord): StoredRecord;
  ofScan(record: StoredRecord): StoredRecord;
}

export async function storeAs(
  { api: { service, limits, ports }, options }: Pick<RoutedRequest, 'api' | 'options'>,
  views?: Views,
): Promise<Store> {
  const [{ createStore }, { wrapChannel }, { ServiceChannel }] = await Promise.all([
    import('../../../client/store.ts'),
    import('../../../client/channel_wrappers.ts'),
    import('../../service_channel.ts'),
  ]);
  const plain = new ServiceChannel(service, { caller: options });
  const channel =
    views === undefined
      ? plain
      : wrapChannel(plain, {
          get: (...call) =>
            changed(plain.get(...call), ({ record }) => ({ record: record && views.ofGet(record) })),
          scan: (...call) =>
            changed(plain.scan(...call), ({ records }) => ({ records: records.map(views.ofScan) })),
        });
  return createStore({ channel, limits, ports, maxSessionResults: limits.maxSessionResults });
}

/** Maps a synchronous response synchronously, so that concurrent reads do not all retain large values. */
function changed<T>(response: MaybePromise<T>, changes: (response: T) => Partial<T>): MaybePromise<T> {
  const change = (one: T): T => ({ ...one, ...changes(one) });
  return response instanceof Promise ? response.then(change) : change(response);
}
