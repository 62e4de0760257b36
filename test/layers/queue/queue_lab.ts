/** Runs queues in virtual time, with separate clients of one node and injected faults. */

import * as assert from 'uvu/assert';
import { internalsOf } from '../../../src/client/internals.ts';
import { createStore } from '../../../src/client/store.ts';
import type { Store } from '../../../src/client/types/store_types.ts';
import { EmbeddedChannel } from '../../../src/embedded/embedded_channel.ts';
import { KvError } from '../../../src/foundation/errors.ts';
import type { Ports } from '../../../src/foundation/ports.ts';
import type { Job, Queue } from '../../../src/layers/queue.ts';
import { withLab } from '../../node/cluster_lab.ts';
import { test } from '../../support/suite.ts';
import { testPorts } from '../../support/virtual_time.ts';

export const EMPTY = { ready: 0, delayed: 0, active: 0, dead: 0 };
export const now = (): number => testPorts.clock.wallMs();
export const quiet = { onError: () => undefined };

export function scenario(
  title: string,
  run: (store: Store, client: (ports?: Ports) => Store) => Promise<void>,
): void {
  test(title, () =>
    withLab(1, async (lab) => {
      const { node, store } = await lab.leader();
      const { limits } = internalsOf(store).core;
      const clients: Store[] = [];
      const client = (ports = testPorts): Store => {
        const channel = new EmbeddedChannel(node.service, async () => undefined);
        clients.push(createStore({ channel, limits, ports, maxSessionResults: 100 }));
        return clients.at(-1)!;
      };
      await run(client(), client).finally(() => Promise.all(clients.map((one) => one.close())));
    }),
  );
}

/** Passes a client's writes and calls through `around`, until the returned function is called. */
export function intercept(
  store: Store,
  around: (send: () => unknown, args: readonly unknown[]) => unknown,
): () => void {
  const { channel } = internalsOf(store).core;
  const { write, call } = channel;
  const wrap =
    (method: unknown) =>
    async (...args: unknown[]) =>
      around(() => Reflect.apply(method as () => unknown, channel, args), args);
  Object.assign(channel, { write: wrap(write), call: wrap(call) });
  return () => void Object.assign(channel, { write, call });
}

/** Makes the next write or call of a client fail, before or after it is applied. */
export function failNext(store: Store, when: 'before' | 'after'): void {
  const restore = intercept(store, async (send) => {
    restore();
    if (when === 'after') await send();
    throw new KvError('TIMEOUT', 'injected', { maybeApplied: true });
  });
}

export async function claimed<T>(jobs: Queue<T>): Promise<Job<T>> {
  const job = await jobs.claim({ waitMs: 2_000 });
  assert.ok(job);
  return job;
}

/** Claims and acknowledges what is ready, and returns the payloads. */
export async function drain<T>(jobs: Queue<T>): Promise<T[]> {
  const payloads: T[] = [];
  for (let job = await jobs.claim(); job !== undefined; job = await jobs.claim()) {
    payloads.push(job.payload);
    await job.ack();
  }
  return payloads;
}
