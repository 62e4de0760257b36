/** Runs rounds one after another on the same nodes, and says how to repeat one that fails. */
import { describeRound, drawRound } from './draw.ts';
import { type ClusterOptions, LimitedCluster } from './limited_cluster.ts';
import type { Load } from './load.ts';
import { runRound } from './round.ts';

export interface Draw {
  readonly seed: number;
  readonly given?: Partial<Load>;
  readonly seconds: number;
}

function commandOf({ members, limitMib }: ClusterOptions, { seed, given = {}, seconds }: Draw): string {
  const options = Object.entries({ members, limit: limitMib, seed, seconds, ...given });
  return `npm run harness -- loads --count 1 ${options.map(([name, value]) => `--${name} ${value}`).join(' ')}`;
}

/** Returns a description of each round that has failed. New nodes take over after such a round. */
export async function runRounds(
  options: ClusterOptions,
  draws: Iterable<Draw>,
  print: (line: string) => void = () => undefined,
): Promise<string[]> {
  const failures: string[] = [];
  let cluster: LimitedCluster | undefined;
  let earlier: number[] = [];
  try {
    for (const draw of draws) {
      const round = drawRound(draw.seed, draw.given);
      if (cluster === undefined) {
        cluster = new LimitedCluster(options);
        await cluster.start();
      }
      const startMs = performance.now();
      const { peakMib, answers, refusals, problems } = await runRound(cluster, round, draw.seconds);
      const took = `${((performance.now() - startMs) / 1_000).toFixed(1)} s`;
      const lines = [
        `seed ${draw.seed}: ${describeRound(round)}: ${took}, peak ${peakMib} MiB, answers ${answers.join(' + ')}`,
        ...[...refusals].map(([error, count]) => `  ${count} × ${error}`),
        ...problems.map((problem) => `  FAILED: ${problem}`),
      ];
      if (problems.length > 0) {
        const history = earlier.length === 0 ? '' : ` (the nodes had run the seeds ${earlier.join(', ')})`;
        lines.push(`  repeat: ${commandOf(options, draw)}${history}`);
        failures.push(lines.join('\n'));
        await cluster.stop();
        [cluster, earlier] = [undefined, []];
      } else earlier.push(draw.seed);
      print(lines.join('\n'));
    }
  } finally {
    await cluster?.stop();
  }
  return failures;
}
