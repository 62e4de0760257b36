/** Tests that an idle replica gives back the space of compacted history. */
import { randomBytes } from 'node:crypto';
import { readdirSync, statSync } from 'node:fs';
import { test } from '../../support/suite.ts';
import { until } from '../../support/waiting.ts';
import { scenario } from './site.ts';

const MIB = 1024 * 1024;

scenario('shrinks when large values among small keys are deleted and compacted', async (site) => {
  await site.replica({ config: { storage: { memtableSizeBytes: MIB } } });
  const tables = `${site.path}/copy/tables`;
  const bytes = (): number =>
    readdirSync(tables).reduce(
      (sum, name) => sum + (statSync(`${tables}/${name}`, { throwIfNoEntry: false })?.size ?? 0),
      0,
    );
  for (let n = 0; n < 40; n++)
    await site.direct.batch([
      { type: 'put', key: `file/${n}`, value: randomBytes(MIB / 4).toString('base64') },
      ...Array.from({ length: 30 }, (_, i) => ({ type: 'put' as const, key: `user/${n}/${i}`, value: 'x' })),
    ]);
  await until(() => bytes() > 10 * MIB, 'the flushes of the replica');
  const { revision } = await site.direct.deleteRange({ prefix: 'file/' });
  await site.direct.maintenance.compact(revision);
  await until(() => bytes() < MIB, 'the space', 30_000);
});

test.run();
