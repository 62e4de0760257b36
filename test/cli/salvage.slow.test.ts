/** Tests `kvorum check --salvage` as a process, on real files. */
import { cpSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { open } from '../../src/embedded/open.ts';
import { silentLogger } from '../../src/foundation/observability/logger.ts';
import { text } from '../support/bytes.ts';
import { killAll, kvorum, reuseCommandProcess, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

reuseCommandProcess();

/** Returns a copy of a running store. Its key `k` is in a table, and its last write only in the log. */
async function crashedAfter(last: 'put' | 'delete'): Promise<string> {
  const [path, copy] = [temporaryDirectory(), temporaryDirectory()];
  const store = await open({ path });
  try {
    const { revision } = await store.put('k', '<old>');
    await store.maintenance.compact(revision, { physical: true });
    await (last === 'put' ? store.put('k', 'new') : store.delete('k'));
    cpSync(path, copy, { recursive: true, filter: (file) => !file.endsWith('LOCK') });
  } finally {
    await store.close();
  }
  return copy;
}

function damageTable(path: string): void {
  const tables = join(path, 'tree/tables');
  const file = join(tables, readdirSync(tables)[0]!);
  const bytes = readFileSync(file);
  bytes.write('!', bytes.indexOf('<old>'));
  writeFileSync(file, bytes);
}

test('salvage applies a put over a corrupt block, and names the affected key', async () => {
  const path = await crashedAfter('put');
  assert.match((await kvorum(['check', '--salvage', path])).stderr, 'nothing to salvage');
  damageTable(path);
  const { status, stdout, stderr } = await kvorum(['check', '--salvage', path]);
  assert.match(stderr, 'key "k" has its newest value');
  assert.match(stdout, /^lost: \{"start":.*no damage is left/s);
  assert.is(status, 0);
  await using store = await open({ path, logger: silentLogger });
  assert.is(text(await store.get('k')), 'new');
});

test('salvage lists the corruption and reports when only a backup can help', async () => {
  const path = await crashedAfter('delete');
  rmSync(join(path, 'tree/MANIFEST'));
  const { stdout, stderr } = await kvorum(['check', '--salvage', path]);
  assert.match(stderr, 'restore it from a backup');
  assert.match(stdout, /: 1 damage$/m);
});

test('salvage moves an unrecoverable log aside', async () => {
  const path = await crashedAfter('put');
  rmSync(join(path, 'log'), { recursive: true });
  const { status, stdout, stderr } = await kvorum(['check', '--salvage', path]);
  assert.match(stderr, 'the store resumes after entry');
  assert.match(stdout, /LOST: .*an unknown number of writes/);
  assert.not.match(stdout + stderr, 'sound');
  assert.is(status, 0);
});

test.after(killAll);

test.run();
