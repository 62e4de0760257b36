/**
 * Makes the small calls beside a round of loads. They have a thread of their own, because the thread that
 * plays thousands of clients can take a minute to get to one of their responses.
 */
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { MessageChannel, type MessagePort, parentPort, Worker, workerData } from 'node:worker_threads';
import { describeError, openStore, type Target } from './loads/clients.ts';
import { OWN_PREFIX } from './loads/load.ts';

const THREAD = 'probes';

type Address = Pick<Target, 'endpoint' | 'nats' | 'token'>;

interface Order {
  readonly addresses: readonly Address[];
  readonly pauseMs: number;
  /** Gets the reports. Closing it ends the probes. */
  readonly port: MessagePort;
  readonly counts: Int32Array;
}

interface Report {
  readonly session?: number;
  readonly problem?: string;
}

export class Probes {
  readonly #worker = new Worker(new URL(import.meta.url), { workerData: THREAD });

  /** Connects to each node. Returns how often a put and a get have succeeded on each, which keeps growing. */
  async start(
    addresses: readonly Address[],
    pauseMs: number,
    signal: AbortSignal,
    report: (one: Report) => void,
  ): Promise<Int32Array> {
    const { port1, port2: port } = new MessageChannel();
    const counts = new Int32Array(new SharedArrayBuffer(4 * addresses.length));
    signal.addEventListener('abort', () => port1.close());
    port1.on('message', report);
    this.#worker.postMessage({ addresses, pauseMs, port, counts } satisfies Order, [port]);
    await once(port1, 'message');
    return counts;
  }

  async stop(): Promise<void> {
    await this.#worker.terminate();
  }
}

async function probe({ addresses, pauseMs, port, counts }: Order): Promise<void> {
  const end = new AbortController();
  const { signal } = end;
  // Without a listener for messages, a port does not learn that the other end has closed.
  port.on('message', () => undefined).on('close', () => end.abort());
  const report = (one: Report): void => port.postMessage(one);
  const failed = (node: number) => (error: unknown) =>
    report({ problem: `the small calls on node ${node + 1} failed with ${describeError(error)}` });
  const sessions = { add: (session: number) => report({ session }) };
  const clients = await Promise.all(
    addresses.map((address, node) => openStore({ ...address, sessions, signal }).catch(failed(node))),
  );
  report({});
  for (const [node, client] of clients.entries())
    void (async () => {
      while (client !== undefined && !signal.aborted) {
        await client.store.put(`${OWN_PREFIX}probe`, 'small');
        await client.store.get(`${OWN_PREFIX}probe`);
        Atomics.add(counts, node, 1);
        await sleep(pauseMs);
      }
    })().catch(failed(node));
}

if (workerData === THREAD) parentPort?.on('message', probe);
