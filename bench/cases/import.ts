/**
 * Measures `kvorum import` against a loop of `batch` calls, each into a new node, and the command's peak
 * memory for a quarter of the records and for all. The command's time includes its start.
 */
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { appendFileSync, mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { median } from '../harness/latency.ts';
import { cpuTimeMs } from '../harness/processes.ts';
import type { BenchOptions, Emit } from '../harness/result.ts';
import { type KvorumCluster, startKvorum } from '../peers/kvorum_cluster.ts';

const COMMAND = fileURLToPath(new URL('../../esm/cli/main.js', import.meta.url));
const REPORT_USAGE =
  'data:text/javascript,process.on("exit",()=>console.log(JSON.stringify(process.resourceUsage())))';
const BATCH_RECORDS = 1_000;
/** Values are slices of 100 B. */
const TEXT = randomBytes(3 << 20).toString('base64');

type Usage = Pick<NodeJS.ResourceUsage, 'userCPUTime' | 'systemCPUTime'> & { readonly maxRSS?: number };

function* batchesOf(count: number): Iterable<{ type: 'put'; key: string; value: string }[]> {
  for (let from = 0; from < count; from += BATCH_RECORDS)
    yield Array.from({ length: Math.min(BATCH_RECORDS, count - from) }, (_, i) => {
      const at = ((from + i) * 100) % (TEXT.length - 100);
      return {
        type: 'put',
        key: `user/${String(from + i).padStart(10, '0')}`,
        value: TEXT.slice(at, at + 100),
      };
    });
}

function importOf(file: string, count: number): (node: KvorumCluster) => Usage {
  const isTable = file.endsWith('.csv');
  writeFileSync(file, isTable ? 'key,value\n' : '');
  for (const batch of batchesOf(count)) {
    const lines = batch.map(({ key, value }) =>
      isTable ? `${key},${value}` : JSON.stringify({ key, value }),
    );
    appendFileSync(file, `${lines.join('\n')}\n`);
  }
  return ({ options: { endpoints } }) => {
    const args = [
      '--import',
      REPORT_USAGE,
      COMMAND,
      '--endpoints',
      endpoints.join(),
      '--json',
      'import',
      file,
    ];
    return JSON.parse(execFileSync(process.execPath, args, { env: {}, encoding: 'utf8' }).split('\n')[1]!);
  };
}

export async function run(emit: Emit, options: BenchOptions): Promise<void> {
  const all = options.largeKeys;
  const quarter = Math.ceil(all / 4);
  const batches = async ({ store }: KvorumCluster): Promise<Usage> => {
    const before = process.cpuUsage();
    for (const batch of batchesOf(all)) await store.batch(batch);
    const { user, system } = process.cpuUsage(before);
    return { userCPUTime: user, systemCPUTime: system };
  };
  const fileCase = (name: string, file: string, count: number) => ({
    name,
    count,
    load: importOf(join(options.directory, file), count),
  });
  const cases = [
    { name: 'load by batch', count: all, load: batches },
    fileCase('import JSON lines', 'all.jsonl', all),
    fileCase('import JSON lines, a quarter', 'quarter.jsonl', quarter),
    fileCase('import CSV', 'all.csv', all),
  ].map((one) => ({ ...one, rounds: [] as { rate: number; cpuUs: number; rssKb: number | undefined }[] }));
  for (let round = 0; round < options.rounds; round++) {
    for (const { count, load, rounds } of cases) {
      const directory = join(options.directory, 'node');
      mkdirSync(directory);
      const node = await startKvorum({ ...options, directory }, { count: 1 });
      try {
        const [startedMs, nodeMs] = [performance.now(), cpuTimeMs(node.pids[0]!)];
        const { userCPUTime, systemCPUTime, maxRSS } = await load(node);
        const rate = (1_000 * count) / (performance.now() - startedMs);
        const cpuUs = userCPUTime + systemCPUTime + 1_000 * (cpuTimeMs(node.pids[0]!) - nodeMs);
        rounds.push({ rate, cpuUs: cpuUs / count, rssKb: maxRSS });
        if ((await node.store.count('user/')) !== count) throw new Error('records are missing');
      } finally {
        await node.stop();
        rmSync(directory, { recursive: true });
      }
    }
  }
  for (const { name, count, rounds } of cases)
    emit({
      peer: 'kvorum',
      case: name,
      opsPerSecond: median(rounds.map(({ rate }) => rate)),
      rssMb: Math.max(...rounds.map(({ rssKb = 0 }) => rssKb)) / 1024 || undefined,
      note: `${count} records of 100 B; ${median(rounds.map(({ cpuUs }) => cpuUs)).toFixed(1)} us of processor time each, with the node`,
    });
}
