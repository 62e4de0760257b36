/**
 * The `aged` group: a large store that has been used (phases.ts), beside LMDB.
 *
 * One caller works without fsync, and a smaller store gets fewer reads in proportion. Batches, scans and
 * counts give their rate and processor time for a key, and their percentiles for a call. Processor time
 * covers all threads. Memory is the resident size at the end of a phase; on Linux it excludes mapped files,
 * so neither system is charged for the page cache.
 *
 * Invariant: one system at a time has a process and data. If they took turns at the phases, Kvorum would
 * merge in its peer's time, and they would compete for the page cache.
 */
import { mkdtempSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { median } from '../../harness/latency.ts';
import { removeDirectory } from '../../harness/processes.ts';
import type { BenchOptions, BenchResult, Emit } from '../../harness/result.ts';
import { EARLIER_RELEASE, programOf } from '../../harness/versions.ts';
import { runInTurns } from '../engine/in_turns.ts';
import { type Task, USUAL_KEYS } from './phases.ts';

const CHILD = fileURLToPath(new URL('./child.js', import.meta.url));
const USUAL_SYSTEMS = ['kvorum', 'lmdb'];
export const AGED_SYSTEMS: readonly string[] = [...USUAL_SYSTEMS, EARLIER_RELEASE];
const VALUE_BYTES = { aged1024: 1024, aged100: 100 };
export const AGED_SECTIONS = Object.keys(VALUE_BYTES);

/** Returns the round with the median rate for each case and peer, ordered by case. */
export function medianRounds(rows: readonly BenchResult[]): BenchResult[] {
  const distinct = (field: 'case' | 'peer'): string[] => [...new Set(rows.map((row) => row[field]))];
  return distinct('case').flatMap((name) =>
    distinct('peer').flatMap((peer) => {
      const rounds = rows.filter((row) => row.case === name && row.peer === peer);
      const rate = median(rounds.flatMap((row) => row.opsPerSecond ?? []));
      return rounds.find((row) => row.opsPerSecond === rate) ?? [];
    }),
  );
}

export async function run(emit: Emit, options: BenchOptions): Promise<void> {
  const { sections, systems, loadedKeys: keys = USUAL_KEYS } = options;
  const peers = systems.length === 0 ? USUAL_SYSTEMS : AGED_SYSTEMS.filter((peer) => systems.includes(peer));
  const failures: string[] = [];
  for (const [section, valueBytes] of Object.entries(VALUE_BYTES)) {
    if (sections.length > 0 && !sections.includes(section)) continue;
    const rows: BenchResult[] = [];
    for (let round = 0; round < options.rounds; round++)
      for (const peer of peers) {
        const library = peer === 'lmdb' ? undefined : (await programOf(peer, options.checkout)).index;
        const directory = mkdtempSync(join(options.directory, 'aged-'));
        const task: Task = { peer, library, directory, keys, valueBytes };
        const done = await runInTurns(section, [{ peer, program: CHILD, task }], options);
        removeDirectory(directory);
        rows.push(...done.rows);
        failures.push(...done.failures);
      }
    for (const row of medianRounds(rows)) emit(row);
  }
  if (failures.length > 0) throw new Error(failures.join('\n'));
}
