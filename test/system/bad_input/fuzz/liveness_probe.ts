/** Asks `/livez` again and again from a thread of its own, which the fuzzer's work cannot delay. */
import { existsSync, readFileSync } from 'node:fs';
import { isMainThread, parentPort, Worker, workerData } from 'node:worker_threads';
import { sleep } from '../../../support/waiting.ts';
import { sendHttp } from '../clients/http.ts';

/** Without it, `busiestMs` is elapsed time. */
export const HAS_PROCESSOR_TIME = existsSync('/proc/self/schedstat');

export interface Liveness {
  probes: number;
  failures: string[];
  slowestMs: number;
  /** The most processor time that the node's main thread used during a probe, whatever else ran. */
  busiestMs: number;
}

/** Returns a function that stops the probe and resolves to what it saw. */
export function probeLiveness(address: string, pid: number): () => Promise<Liveness> {
  const worker = new Worker(new URL(import.meta.url), { workerData: { address, pid } }).on('online', () =>
    worker.unref(),
  );
  return () =>
    new Promise((resolve, reject) => {
      worker.ref();
      worker.once('message', resolve).once('error', reject).postMessage('stop');
    });
}

async function probe({ address, pid }: { address: string; pid: number }): Promise<Liveness> {
  const seen: Liveness = { probes: 0, failures: [], slowestMs: 0, busiestMs: 0 };
  const file = `/proc/${pid}/task/${pid}/schedstat`;
  const busyMs = HAS_PROCESSOR_TIME
    ? () => Number.parseInt(readFileSync(file, 'latin1'), 10) / 1e6
    : () => performance.now();
  let stopped = false;
  parentPort?.once('message', () => (stopped = true));
  while (!stopped && seen.failures.length === 0) {
    try {
      const [startedMs, startedBusyMs] = [performance.now(), busyMs()];
      const { status, text } = await sendHttp(address, '/livez');
      if (status !== 200) seen.failures.push(`${status} ${text}`);
      seen.slowestMs = Math.max(seen.slowestMs, performance.now() - startedMs);
      seen.busiestMs = Math.max(seen.busiestMs, busyMs() - startedBusyMs);
    } catch (error) {
      seen.failures.push(String(error));
    }
    seen.probes++;
    await sleep(50);
  }
  while (!stopped) await sleep(50);
  return seen;
}

if (!isMainThread) parentPort?.postMessage(await probe(workerData));
