/** Tests the phases of the aged benchmark on a tiny store, and its choice among rounds. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import { openPhases } from '../../../bench/cases/aged/phases.ts';
import { medianRounds } from '../../../bench/cases/aged/run.ts';
import { test } from '../../support/suite.ts';

test('measures every aged phase, with its processor time, memory and reads from disk', async () => {
  const library = fileURLToPath(new URL('../../../src/index.js', import.meta.url));
  const directory = mkdtempSync(join(tmpdir(), 'kvorum-aged-'));
  const section = await openPhases({ peer: 'kvorum', library, directory, keys: 250, valueBytes: 1024 });
  try {
    for (const step of section.plan) await section.step(step);
  } finally {
    await section.close();
    rmSync(directory, { recursive: true });
  }
  assert.ok(section.plan.includes('first gets'));
  for (const name of section.plan) {
    const row = section.results().find((one) => one.case === `aged ${name}, 1024 B`);
    assert.match(row?.note ?? '', /; \d+\.\d MiB read from disk$/);
    assert.ok([row?.opsPerSecond, row?.cpuMs, row?.rssMb].every(Number.isFinite), name);
  }
});

test('reports the round with the median rate for each system', () => {
  const row = (peer: string, opsPerSecond: number) => ({ peer, case: 'seek', opsPerSecond });
  const rounds = [row('kvorum', 9), row('lmdb', 4), row('kvorum', 1), row('kvorum', 2)];
  assert.equal(medianRounds(rounds), [row('kvorum', 2), row('lmdb', 4)]);
});

test.run();
