/**
 * Measures the disk that an embedded store takes for a little data that is overwritten, and then left alone.
 */
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { open } from 'kvorum';
import { directoryBytes } from '../../harness/processes.ts';
import type { BenchOptions, Emit } from '../../harness/result.ts';

const KEYS = 1_000;
const VALUE_BYTES = 300;
const PUTS_PER_SECOND = [400, 2_000];
const STEP_MS = 50;
const SAMPLE_STEPS = 20;
/** History is kept for five minutes, and the store is quiet ten seconds after its last compaction. */
const QUIET_MS = 330_000;
const MB = 1e6;

export async function run(emit: Emit, options: BenchOptions): Promise<void> {
  await Promise.all(PUTS_PER_SECOND.map((rate) => runAt(rate, emit, options)));
}

async function runAt(rate: number, emit: Emit, { directory, seconds }: BenchOptions): Promise<void> {
  const path = join(directory, `overwritten-${rate}`);
  const perStep = (rate * STEP_MS) / 1_000;
  await using store = await open({ path });
  const keyOf = (n: number): string => `key/${String(n % KEYS).padStart(4, '0')}`;
  /** A read at the first revision fails with the oldest one that is retained. */
  const sample = async (): Promise<{ diskMb: number; historyMb: number }> => {
    const { revision } = await store.range({ limit: 1 });
    const oldest = await store.get(keyOf(0), { revision: 1 }).then(
      () => 0,
      ({ details }) => Number(details.compactRevision),
    );
    const historyMb = ((revision - oldest) * (keyOf(0).length + VALUE_BYTES)) / MB;
    return { diskMb: directoryBytes(path) / MB, historyMb };
  };
  const report = (name: string, { diskMb, historyMb }: Awaited<ReturnType<typeof sample>>): void =>
    emit({
      peer: 'kvorum',
      case: `${rate} ${name}`,
      note: `${diskMb.toFixed(0)} MB for ${historyMb.toFixed(0)} MB of history`,
    });

  let worst = await sample();
  const startedMs = performance.now();
  for (let step = 0; step * STEP_MS < seconds * 1_000; step++) {
    const puts = Array.from({ length: perStep }, (_, n) =>
      store.put(keyOf(step * perStep + n), crypto.getRandomValues(new Uint8Array(VALUE_BYTES))),
    );
    await Promise.all([...puts, sleep(Math.max(0, startedMs + (step + 1) * STEP_MS - performance.now()))]);
    const now = step % SAMPLE_STEPS === 0 ? await sample() : worst;
    if (now.diskMb - now.historyMb > worst.diskMb - worst.historyMb) worst = now;
  }
  report('puts/s, at worst', worst);
  report('puts/s, at the end', await sample());
  await sleep(QUIET_MS);
  report('puts/s, when quiet', await sample());
}
