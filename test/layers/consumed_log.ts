/** Makes a log whose consumer has a known lag. */
import type { AnyStore } from '../../src/client/internals.ts';
import { log } from '../../src/layers/log.ts';
import { until } from '../support/waiting.ts';

/** Appends `{ n }` for each n from 1 to `appended`, of which the consumer `mailer` handles the first ones. */
export async function consumedLog(store: AnyStore, name: string, appended: number, handled: number) {
  const events = log(store, name, { keepMs: 3_600_000 });
  const append = (from: number, to: number): Promise<string[]> =>
    Promise.all(Array.from({ length: to - from }, (_, at) => events.append({ n: from + at + 1 })));
  const first = await append(0, handled);
  {
    await using _consumer = events.consume('mailer', () => undefined);
    await until(async () => (await events.lag('mailer')) === 0);
  }
  return { events, positions: [...first, ...(await append(handled, appended))] };
}
