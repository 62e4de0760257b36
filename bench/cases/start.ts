/**
 * Measures process startup time for importing the package and for one `kvorum get`, against an empty program.
 */
import { execFileSync } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { median } from '../harness/latency.ts';
import type { BenchOptions, Emit } from '../harness/result.ts';
import { startKvorum } from '../peers/kvorum_cluster.ts';

const PACKAGE = new URL('../../esm/index.js', import.meta.url).href;
const COMMAND = fileURLToPath(new URL('../../esm/cli/main.js', import.meta.url));
const STARTS_PER_ROUND = 5;

export async function run(emit: Emit, options: BenchOptions): Promise<void> {
  const node = await startKvorum(options, { count: 1 });
  const program = (code: string): string[] => ['--input-type=module', '--eval', code];
  const openScript = `const { open } = await import('${PACKAGE}'); await (await open({ memory: true })).close();`;
  const { endpoints } = node.options;
  const connectScript = `const { connect } = await import('${PACKAGE}'); await (await connect(${JSON.stringify({ endpoints })})).close();`;
  const cases = [
    { peer: 'floor', name: 'start import', args: program('0') },
    { peer: 'kvorum', name: 'start import', args: program(`import '${PACKAGE}';`) },
    { peer: 'kvorum', name: 'start import and connect', args: program(connectScript) },
    { peer: 'kvorum', name: 'start import and open', args: program(openScript) },
    {
      peer: 'kvorum',
      name: 'start command',
      args: [COMMAND, '--endpoints', endpoints.join(), 'get', 'ready'],
    },
  ];
  try {
    const timesMs = cases.map((): number[] => []);
    for (let start = 0; start < options.rounds * STARTS_PER_ROUND; start++) {
      for (const [i, { args }] of cases.entries()) {
        const startedMs = performance.now();
        // An empty environment: NODE_OPTIONS or NODE_EXTRA_CA_CERTS would add their own start-up time.
        execFileSync(process.execPath, args, { env: {} });
        timesMs[i]!.push(performance.now() - startedMs);
      }
    }
    for (const [i, { peer, name }] of cases.entries()) {
      const medianMs = median(timesMs[i]!);
      emit({
        peer,
        case: name,
        opsPerSecond: 1_000 / medianMs,
        p50Us: medianMs * 1_000,
        note: 'whole process',
      });
    }
  } finally {
    await node.stop();
  }
}
