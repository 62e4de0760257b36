/**
 * Asks nodes again and again whether they still serve, while a case runs. The probe has a thread of its own,
 * because a thread that plays thousands of clients can take a minute to get to one response.
 */
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { MessageChannel, type MessagePort, parentPort, Worker, workerData } from 'node:worker_threads';
import { messageOf } from '../../../src/foundation/errors.ts';
import { propertyOf } from '../../../src/foundation/is_object.ts';
import { busyMsOf } from './busy_time.ts';
import { sendHttp } from './clients/http.ts';
import { openStore } from './clients/store.ts';

const THREAD = 'liveness probe';

export interface ProbeOptions {
  readonly nodes: readonly { readonly endpoint: string; readonly pid: number }[];
  readonly pauseMs: number;
  /** The probe puts and gets this key. Without one it asks `/livez`, which changes nothing. */
  readonly key?: string;
  readonly token?: string | undefined;
}

/** Each array has a number for each node, which the thread keeps updating. */
export interface Liveness {
  /** The probes that have succeeded. */
  readonly counts: Int32Array;
  readonly slowestMs: Int32Array;
  /** The most processor time that the node's main thread used during a probe, whatever else ran. */
  readonly busiestMs: Int32Array;
}

interface Order extends ProbeOptions, Liveness {
  /** Gets the reports. Closing it ends the probes. */
  readonly port: MessagePort;
}

interface Report {
  /** A write session that the probe has opened, which outlives it. */
  readonly session?: number;
  /** The probes of a node end at their first problem. */
  readonly problem?: string;
}

export class LivenessProbe {
  readonly #worker = new Worker(new URL(import.meta.url), { workerData: THREAD });

  /** Connects to each node, and probes until `signal` aborts. */
  async start(options: ProbeOptions, signal: AbortSignal, report: (one: Report) => void): Promise<Liveness> {
    const { port1, port2: port } = new MessageChannel();
    const shared = (): Int32Array => new Int32Array(new SharedArrayBuffer(4 * options.nodes.length));
    const seen = { counts: shared(), slowestMs: shared(), busiestMs: shared() };
    signal.addEventListener('abort', () => port1.close());
    port1.on('message', report);
    this.#worker.postMessage({ ...options, ...seen, port } satisfies Order, [port]);
    await once(port1, 'message');
    return seen;
  }

  async stop(): Promise<void> {
    await this.#worker.terminate();
  }
}

/** Returns the function that probes a node once. */
async function connect({ key, token, port }: Order, endpoint: string, signal: AbortSignal) {
  if (key === undefined)
    return async (): Promise<void> => {
      const { status, text } = await sendHttp(endpoint, '/livez');
      if (status !== 200) throw new Error(`${status} ${text}`);
    };
  const sessions = { add: (session: number) => port.postMessage({ session }) };
  const { store } = await openStore({ endpoint, nats: '', token, sessions, signal });
  return async (): Promise<void> => {
    await store.put(key, 'small');
    await store.get(key);
  };
}

async function probe(order: Order): Promise<void> {
  const { nodes, pauseMs, port, counts, slowestMs, busiestMs } = order;
  const end = new AbortController();
  // Without a listener for messages, a port does not learn that the other end has closed.
  port.on('message', () => undefined).on('close', () => end.abort());
  const failed = (node: number) => (error: unknown) => {
    const code = propertyOf(error, 'code') ?? 'ERROR';
    port.postMessage({ problem: `the probe of node ${node + 1} failed with ${code}: ${messageOf(error)}` });
  };
  const asks = await Promise.all(
    nodes.map(({ endpoint }, node) => connect(order, endpoint, end.signal).catch(failed(node))),
  );
  port.postMessage({});
  for (const [node, ask] of asks.entries())
    void (async () => {
      const { pid } = nodes[node]!;
      while (ask !== undefined && !end.signal.aborted) {
        const [fromMs, fromBusyMs] = [performance.now(), busyMsOf(pid)];
        await ask();
        slowestMs[node] = Math.max(slowestMs[node]!, performance.now() - fromMs);
        busiestMs[node] = Math.max(busiestMs[node]!, busyMsOf(pid) - fromBusyMs);
        Atomics.add(counts, node, 1);
        await sleep(pauseMs);
      }
    })().catch(failed(node));
}

if (workerData === THREAD) parentPort?.on('message', probe);
