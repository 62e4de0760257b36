/**
 * Jobs, the log and the rate limiter beside BullMQ and one Redis server. All systems sync every write.
 *
 * Callers add one job or entry at a time, while the workers run the jobs. Each system has a client process
 * and servers of its own, and the systems take turns round by round. A round lasts a third of `--seconds`.
 */
import { mkdtempSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { BenchOptions, Emit } from '../../../harness/result.ts';
import { EARLIER_RELEASE, programOf } from '../../../harness/versions.ts';
import { startKvorum } from '../../../peers/kvorum_cluster.ts';
import { startRedis } from '../../../peers/redis.ts';
import { type Entrant, runInTurns } from '../../engine/in_turns.ts';
import { NODES, type Place, rowsOf } from './rows.ts';
import type { Task } from './task.ts';

const CHILD = fileURLToPath(new URL('./child.js', import.meta.url));
const USUAL_SYSTEMS = ['kvorum', 'redis'];
export const LAYER_SYSTEMS: readonly string[] = ['kvorum', EARLIER_RELEASE, 'redis'];

/** Returns undefined if the system is not installed. */
async function startSystem(
  peer: string,
  place: Place,
  options: BenchOptions,
  servers: AsyncDisposableStack,
): Promise<Pick<Task, 'system' | 'serverPids'> | undefined> {
  if (peer === 'redis') {
    const redis = await startRedis(options, 'fsync');
    if (redis === undefined) return undefined;
    servers.defer(() => redis.stop());
    return { system: { redisPort: redis.port }, serverPids: [redis.pid] };
  }
  const { main, index: library } = await programOf(peer, options.checkout);
  const directory = mkdtempSync(join(options.directory, 'layers-'));
  const system = { library, directory, agingJobs: options.largeKeys };
  if (place === 'embedded') return { system, serverPids: [] };
  const cluster = await startKvorum(options, { count: NODES[place], command: main });
  servers.defer(() => cluster.stop());
  return { system: { ...system, endpoints: cluster.options.endpoints }, serverPids: cluster.pids };
}

export async function measureBesideRedis(emit: Emit, options: BenchOptions): Promise<void> {
  const { sections, rowWords, systems, rounds } = options;
  const peers = systems.length === 0 ? USUAL_SYSTEMS : LAYER_SYSTEMS.filter((peer) => systems.includes(peer));
  for (const place of Object.keys(NODES) as Place[]) {
    const titles = [...rowsOf(place)]
      .filter(([, { section }]) => sections.length === 0 || sections.includes(section))
      .map(([title]) => title)
      .filter((title) => rowWords.length === 0 || rowWords.some((word) => title.includes(word)));
    if (titles.length === 0) continue;
    await using servers = new AsyncDisposableStack();
    const entrants: Entrant[] = [];
    for (const peer of peers) {
      const started = await startSystem(peer, place, options, servers);
      if (started === undefined) continue;
      const task: Task = { ...started, peer, place, titles, rounds, seconds: options.seconds / 3 };
      entrants.push({ peer, program: CHILD, task });
    }
    const { rows, failures } = await runInTurns(place, entrants, options);
    for (const row of rows) emit(row);
    if (failures.length > 0) throw new Error(failures.join('\n'));
  }
}
