/** Fills and inspects logs. */
import { stringCodec } from '../../../src/client/codecs.ts';
import type { AnyStore } from '../../../src/client/internals.ts';
import type { KvError } from '../../../src/foundation/errors.ts';
import type { Log, LogReadOptions } from '../../../src/layers/log.ts';
import { until } from '../../support/waiting.ts';

export const [MINUTE, HOUR, DAY] = [60_000, 3_600_000, 86_400_000];
export const upTo = (end: number): number[] => Array.from({ length: end }, (_, n) => n);

export const valuesIn = async <T>(events: Pick<Log<T>, 'read'>, options?: LogReadOptions): Promise<T[]> =>
  (await events.read({ limit: 1_000, ...options })).map(({ value }) => value);

export const fill = <T>(events: Log<T>, values: readonly T[]): Promise<string[]> =>
  Promise.all(values.map((value) => events.append(value)));

/** Returns the values after a position, or what the error tells. */
export const resumed = <T>(events: Log<T>, after: string | undefined): Promise<T[] | string> =>
  valuesIn(events, { after }).catch(
    ({ code, details }: KvError) => `${code}, ${details?.['isCertain'] ? 'certain' : 'uncertain'}`,
  );

/** Returns the sections in which a log has keys. */
export async function sectionsOf(store: AnyStore, name: string): Promise<unknown[]> {
  const { entries } = await store.withTupleKeys().range({ prefix: ['log', name], keysOnly: true });
  return [...new Set(entries.map(({ key }) => key[2]))];
}

/** Runs the consumer `c` until it has caught up. Returns its values, and the numbers that it has missed. */
export async function consumed<T>(events: Log<T>): Promise<{ values: T[]; missed: unknown[] }> {
  const [values, missed] = [[] as T[], [] as unknown[]];
  const consumer = events.consume('c', (entries) => values.push(...entries.map(({ value }) => value)), {
    onError: (error) => missed.push((error as KvError).details?.['missed'] ?? error),
  });
  await until(async () => (await events.lag('c')) === 0, 'the consumer');
  await consumer.close();
  return { values, missed };
}

/** Appends as a client below feature level 7 does. */
export async function appendWithTtl(store: AnyStore, name: string, value: number, ttlMs?: number) {
  const view = store.withPrefix(['log', name]).withTupleKeys().withCodec(stringCodec);
  const { revision } = await view.put(['scratch'], '0');
  const position = [String(revision + 1).padStart(16, '0'), '000000'];
  await view.transaction((tx) => {
    tx.delete(['scratch']);
    tx.put(['entry', ...position], String(value), { ttlMs });
    tx.add(['count']);
  });
  return position.join('-');
}
