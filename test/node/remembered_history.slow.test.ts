/** Tests that a data directory keeps its limits on history until it is given others. */
import { writeFileSync } from 'node:fs';
import * as assert from 'uvu/assert';
import type { ConfigInput } from '../../src/foundation/settings/config.ts';
import { open, type Store, startServer } from '../../src/index.ts';
import { codeOf } from '../support/outcomes.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';

type Limits = ConfigInput['node'];

const FEW = { historyRevisions: 5 };
const storage = { durability: 'os' } as const;
const openWith = (path: string, node?: Limits, shared = false) =>
  open({ path, shared, config: { node, storage } });

async function overwrite(store: Store): Promise<number> {
  const { revision } = await store.put('key', 'first');
  for (let count = 0; count < 20; count++) await store.put('key', 'x'.repeat(120_000));
  return revision;
}

/** Returns whether a program with these limits keeps 20 revisions. It compacts when it closes. */
async function keeps(path: string, node?: Limits): Promise<boolean> {
  const store = await openWith(path, node);
  const revision = await overwrite(store).finally(() => store.close());
  await using reader = await open({ path, readOnly: true });
  return (await codeOf(reader.get('key', { revision }))) !== 'COMPACTED';
}

test('applies the limits that were given last when a program gives none', async () => {
  const path = temporaryDirectory();
  const steps: [Limits, boolean][] = [
    [FEW, false],
    [{ historyHours: 24 }, true],
    [FEW, false],
    [{ historyBytes: 1e9 }, false],
    [{ historyRevisions: 100_000 }, true],
    [{ historyBytes: 1 }, false],
    [{ historyHours: 24 }, false],
    [{ historyRevisions: 0 }, true],
  ];
  for (const [node, isKept] of steps)
    assert.equal([await keeps(path, node), await keeps(path)], [isKept, isKept], JSON.stringify(node));
});

test("remembers a guest's limits when the owner has none", async () => {
  const path = temporaryDirectory();
  {
    await using owner = await openWith(path, undefined, true);
    await owner.put('key', '');
    await using guest = await openWith(path, FEW, true);
    await guest.put('key', '');
  }
  assert.not.ok(await keeps(path));
});

test('applies them in a server, until it is given the default by name', async () => {
  const path = temporaryDirectory();
  await keeps(path, FEW);
  const server = { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' };
  {
    await using running = await startServer({ path, config: { server, storage } });
    const revision = await overwrite(running.store);
    await until(async () => (await codeOf(running.store.get('key', { revision }))) === 'COMPACTED');
  }
  await (await startServer({ path, config: { server, storage, node: { historyHours: 0 } } })).stop();
  assert.ok(await keeps(path));
});

test('keeps the history when the file of the limits is damaged', async () => {
  const path = temporaryDirectory();
  await keeps(path, FEW);
  writeFileSync(`${path}/history.limits`, '{"historyRevisions":1,"historyHours":0,"checksum":"00000000"}');
  assert.ok(await keeps(path));
});

test.run();
