/** Measures what an embedded store costs when it has little to do. Each case runs in a new process. */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { median } from '../harness/latency.ts';
import { directoryBytes } from '../harness/processes.ts';
import type { BenchOptions, Emit } from '../harness/result.ts';

const PACKAGE = new URL('../../esm/index.js', import.meta.url).href;
const STARTS_PER_ROUND = 3;
const CPU_MS = 'const cpuMs = () => (process.cpuUsage().user + process.cpuUsage().system) / 1000;';
const KVORUM = `const { open } = await import('${PACKAGE}');`;

/** Runs a program that has `path` and `cpuMs`, and returns the number that it prints. */
function numberFrom(program: string, path = ''): number {
  const code = `${CPU_MS} const path = process.argv[1]; ${program}`;
  // An empty environment: NODE_OPTIONS or NODE_EXTRA_CA_CERTS would add their own start-up time.
  const options = { env: { PATH: process.env['PATH'] }, encoding: 'utf8' } as const;
  return Number(execFileSync(process.execPath, ['--input-type=module', '--eval', code, path], options));
}

export async function run(emit: Emit, { directory, rounds, seconds, keys }: BenchOptions): Promise<void> {
  const use = `const store = await open({ path }); await store.put('a', 'x'); await store.close(); console.log(cpuMs());`;
  const firstRead = `${KVORUM} const store = await open({ path }); await store.get('count/0'); console.log(cpuMs()); await store.close();`;
  const counted = join(directory, 'counted');
  numberFrom(
    `${KVORUM} const store = await open({ path, config: { storage: { durability: 'os' } } });
    for (let n = 0; n < ${keys}; n++) await store.increment('count/' + (n % 4));
    await store.close();`,
    counted,
  );
  const inMemory = `${KVORUM} const cycle = async (times) => { while (times--) await (await open({ memory: true })).close(); };
    await cycle(20); const before = cpuMs(); await cycle(50); console.log((cpuMs() - before) / 50);`;
  const cases = [
    { peer: 'kvorum', name: 'small put and close', program: `${KVORUM} ${use}`, showsDisk: true },
    {
      peer: 'lmdb',
      name: 'small put and close',
      program: `import { open } from '${import.meta.resolve('lmdb')}'; ${use}`,
      showsDisk: true,
    },
    { peer: 'kvorum', name: 'small open, new', program: firstRead },
    { peer: 'kvorum', name: 'small open, after increments', program: firstRead, path: counted },
    { peer: 'kvorum', name: 'small open in memory', program: inMemory },
  ];
  const timesMs = cases.map((): number[] => []);
  for (let start = 0; start < rounds * STARTS_PER_ROUND; start++)
    for (const [at, { program, path }] of cases.entries())
      timesMs[at]!.push(numberFrom(program, path ?? join(directory, `small-${at}-${start}`)));
  for (const [at, { peer, name, showsDisk }] of cases.entries()) {
    const cpuMs = median(timesMs[at]!);
    const note = showsDisk
      ? `${directoryBytes(join(directory, `small-${at}-0`)) / 1024} KiB on disk`
      : undefined;
    emit({ peer, case: name, opsPerSecond: 1_000 / cpuMs, cpuMs, note });
  }

  const idleSeconds = 10 * seconds;
  const callbacks = numberFrom(
    `${KVORUM} const { createHook } = await import('node:async_hooks');
    const wait = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
    const timers = new Set(); let calls = 0;
    createHook({ init: (id, type) => type === 'Timeout' && timers.add(id), before: (id) => { if (timers.has(id)) calls++; } }).enable();
    const store = await open({ path }); await store.put('a', 'x'); await wait(3000);
    calls = -1; await wait(${idleSeconds * 1_000}); console.log(calls); await store.close();`,
    join(directory, 'idle'),
  );
  emit({ peer: 'kvorum', case: 'small idle', note: `${callbacks} timer callbacks in ${idleSeconds} s` });
}
