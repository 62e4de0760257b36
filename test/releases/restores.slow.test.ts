/** Tests that this release and the previous one restore each other's snapshots and archives. */

import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import * as assert from 'uvu/assert';
import { connect, open, type Store } from '../../src/index.ts';
import { log } from '../../src/layers/log.ts';
import { codeOf } from '../support/outcomes.ts';
import { Command, MAIN, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { previousLibrary, unpackProgram } from './kept_program.ts';
import { LARGE } from './level_4.ts';
import { RollingCluster } from './rolling_cluster.ts';

const previous = { open: (await previousLibrary()).open, main: unpackProgram().main };
const current = { open, main: MAIN };
type Release = typeof current;

const MANUAL = { upgrade: { finish: 'manual' } } as const;
/** Leaves out the log's keys, which the leader rewrites once the store runs. */
const entriesOf = (store: Store): Promise<unknown[]> => Array.fromAsync(store.scan({ prefix: 'key/' }));

/** Returns the content, and the arguments that restore it from a snapshot and from an archive. */
async function backUp(
  release: Release,
  finishes: boolean,
): Promise<{ entries: unknown[]; sources: string[][] }> {
  const directory = temporaryDirectory();
  const [path, file, to] = ['data', 'snapshot', 'archive'].map((name) => join(directory, name)) as [
    string,
    string,
    string,
  ];
  await (await previous.open({ path })).close();
  {
    await using store = await release.open({ path, config: finishes ? {} : MANUAL });
    // A log's first append raises the level.
    if (finishes) await log(store, 'events', { keepMs: 3_600_000 }).append('x');
    const lease = await store.leases.grant({ ttlMs: 3_600_000 });
    const options = [{}, { lease }, { ttlMs: 3_600_000 }];
    await Promise.all(
      Array.from({ length: 1_000 }, (_, i) =>
        store.put(`key/${i % 900}`, i % 5 === 0 ? LARGE : `${i}`, options[i % 3]),
      ),
    );
    await store.delete('key/7');
  }
  // An archive that starts now has all the data in its snapshot.
  await using store = await release.open({ path, config: MANUAL, backup: { to } });
  await writeFile(file, (await store.snapshot()).chunks);
  return { entries: await entriesOf(store), sources: [[file], ['--from', to]] };
}

async function restore(
  { main }: Release,
  source: string[],
): Promise<{ path: string; status: number | null; stderr: string }> {
  const path = join(temporaryDirectory(), 'restored');
  return { path, ...(await new Command(['restore', ...source, '--data', path], { main }).ended) };
}

for (const [title, writer, restorer] of [
  ["the previous release opens what this one restored from that release's backups", previous, current],
  ["the previous release restores this one's backups before the upgrade is finished", current, previous],
  [
    'the previous release opens what this one restored from its own backups before the upgrade is finished',
    current,
    current,
  ],
] as const)
  test(title, async () => {
    const { entries, sources } = await backUp(writer, false);
    for (const source of sources) {
      const { path, status, stderr } = await restore(restorer, source);
      assert.is(status, 0, stderr);
      await using store = await previous.open({ path });
      assert.equal(await entriesOf(store), entries);
    }
  });

test('only this release restores and opens its backups once the upgrade is finished', async () => {
  const { entries, sources } = await backUp(current, true);
  for (const source of sources) {
    assert.match((await restore(previous, source)).stderr, 'feature level');
    const { path, status, stderr } = await restore(current, source);
    assert.is(status, 0, stderr);
    assert.is(await codeOf(previous.open({ path })), 'UNSUPPORTED_VERSION');
    await using store = await open({ path });
    assert.equal(await entriesOf(store), entries);
  }
});

test('takes a current snapshot from a node of the previous release, which lacks the call readBarrier', async () => {
  const cluster = await RollingCluster.start(1, previous.main);
  try {
    await using store = await connect({ endpoints: cluster.endpoints });
    const written = await store.put('key', 'value');
    const { revision, sizeBytes, chunks } = await store.snapshot();
    assert.equal([revision, (await buffer(chunks)).length], [written.revision, sizeBytes]);
  } finally {
    await cluster.close();
  }
});

test.run();
