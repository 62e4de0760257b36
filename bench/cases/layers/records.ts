/** Runs records_process.ts with a Node that has SQLite. */
import { execFileSync } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import type { BenchOptions, Emit } from '../../harness/result.ts';
import { newestProgram } from '../../peers/peer_programs.ts';

const MAX_RECORDS = 100_000;

export async function measureRecords(emit: Emit, options: BenchOptions): Promise<void> {
  const node = newestProgram(['node24'], options);
  if (node === undefined) return;
  const program = fileURLToPath(new URL('./records_process.js', import.meta.url));
  const numbers = [Math.min(MAX_RECORDS, options.keys), options.seconds, options.rounds].map(String);
  const printed = execFileSync(node, ['--no-warnings', program, options.directory, ...numbers], {
    encoding: 'utf8',
  });
  for (const line of printed.trim().split('\n')) emit(JSON.parse(line));
}
