/** Tests the application benchmark's key distribution, and that all stores pass every step's checks. */
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { ORDERED_STORES } from '../../../bench/cases/applications/stores.ts';
import { Application, zipfian } from '../../../bench/cases/applications/workloads.ts';
import { temporaryDirectory } from '../../support/processes.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';

test('the Zipf generator stays in range and draws rank 1 about twice as often as rank 2', () => {
  const rank = zipfian(1_000, seeded(1));
  const drawn = new Array(1_000).fill(0);
  for (let i = 0; i < 50_000; i++) drawn[rank()]++;
  assert.is(drawn.length, 1_000);
  assert.ok(drawn[0] / drawn[1] > 1.8 && drawn[0] / drawn[1] < 2.2, `${drawn[0]} and ${drawn[1]}`);
  assert.ok(drawn.slice(500).some((count) => count > 0));
});

test('Kvorum, LMDB and LevelDB hold the same entries after the same benchmark workload', async () => {
  const values = [1, 2, 3].map((byte) => new Uint8Array(8).fill(byte));
  const contents = [];
  for (const [peer, open] of Object.entries(ORDERED_STORES)) {
    const application = new Application(await open(join(temporaryDirectory(), peer)), 200, values);
    try {
      await application.load(200);
      for (let i = 0; i < 40; i++) {
        for (const step of Object.values(application.steps)) await step();
        await application.job();
      }
      const entries = await application.store.range({ start: 'a', end: 'z', limit: 1_000 });
      contents.push(entries.map(({ key, value }) => `${key} ${value[0]}`));
    } finally {
      await application.store.close();
    }
  }
  assert.ok(contents[0]!.length > 300);
  assert.equal(contents[0], contents[1]);
  assert.equal(contents[0], contents[2]);
});

test.run();
