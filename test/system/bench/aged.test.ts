/** Tests the phases of the aged benchmark on a tiny store, and its choice among rounds. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import { openPhases } from '../../../bench/cases/aged/phases.ts';
import { medianRounds } from '../../../bench/cases/aged/run.ts';
import { BARS } from '../../../bench/harness/bars.ts';
import { test } from '../../support/suite.ts';

test('measures every aged case that has a target, with its processor time and memory', async () => {
  const library = fileURLToPath(new URL('../../../src/index.js', import.meta.url));
  const directory = mkdtempSync(join(tmpdir(), 'kvorum-aged-'));
  const section = await openPhases({ peer: 'kvorum', library, directory, keys: 250, valueBytes: 1024 });
  try {
    for (const step of section.plan) await section.step(step);
  } finally {
    await section.close();
    rmSync(directory, { recursive: true });
  }
  const names = BARS.map((bar) => bar.of.case).filter((name) => /^aged .*1024 B$/.test(name));
  assert.ok(names.length > 0);
  for (const name of names) {
    const row = section.results().find((one) => one.case === name);
    assert.ok([row?.opsPerSecond, row?.cpuMs, row?.rssMb].every(Number.isFinite), name);
  }
});

test('reports the round with the median rate for each system', () => {
  const row = (peer: string, opsPerSecond: number) => ({ peer, case: 'seek', opsPerSecond });
  const rounds = [row('kvorum', 9), row('lmdb', 4), row('kvorum', 1), row('kvorum', 2)];
  assert.equal(medianRounds(rounds), [row('kvorum', 2), row('lmdb', 4)]);
});

test.run();
