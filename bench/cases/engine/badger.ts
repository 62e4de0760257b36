/** Builds and runs peers/badger.go, which benchmarks the Go storage engine Badger on disk and in memory. */
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { z } from 'zod';
import { median } from '../../harness/latency.ts';
import type { BenchOptions, BenchResult } from '../../harness/result.ts';

const SOURCE = fileURLToPath(new URL('../../../../bench/peers/engines/badger.go', import.meta.url));
/** Where Debian installs Go libraries. */
const GOPATH = '/usr/share/gocode';
const ratesSchema = z.record(z.string(), z.number());
const run = promisify(execFile);

export async function measureBadger({ directory, keys, rounds, log }: BenchOptions): Promise<BenchResult[]> {
  if (!existsSync(join(GOPATH, 'src/github.com/dgraph-io/badger'))) {
    log('badger is left out: apt-get install golang-go golang-github-dgraph-io-badger-dev');
    return [];
  }
  const program = join(directory, 'badger');
  await run('go', ['build', '-o', program, SOURCE], { env: { ...process.env, GO111MODULE: 'off', GOPATH } });
  const rows: BenchResult[] = [];
  for (const peer of ['badger', 'badger memory']) {
    const measured: Record<string, number>[] = [];
    for (let round = 0; round < rounds; round++) {
      const data = peer === 'badger' ? join(directory, `badger-${round}`) : '';
      measured.push(ratesSchema.parse(JSON.parse((await run(program, [String(keys), data])).stdout)));
    }
    for (const name of Object.keys(measured[0]!)) {
      const opsPerSecond = median(measured.map((rates) => rates[name]!));
      rows.push({ peer, case: name, opsPerSecond, note: 'Go; one transaction for each operation' });
    }
  }
  return rows;
}
