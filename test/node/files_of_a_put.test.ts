/** Tests that the way of a write stays short enough to read (docs/internals/architecture.md). */
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import { test } from '../support/suite.ts';

const PROGRAM = fileURLToPath(new URL('./files_of_a_put.js', import.meta.url));

test('executes at most 61 source files when an embedded store handles a put with fsync', () => {
  const directory = mkdtempSync(join(tmpdir(), 'kvorum-put-'));
  try {
    const env = { ...process.env, NODE_V8_COVERAGE: '' };
    const files = execFileSync(process.execPath, [PROGRAM, directory], { env, encoding: 'utf8' })
      .trim()
      .split('\n');
    for (const file of ['src/client/store.js', 'src/raft/raft.js', 'src/kv/state_machine.js'])
      assert.ok(files.includes(file), `the count misses ${file}`);
    assert.ok(files.length <= 61, `${files.length} files:\n${files.toSorted().join('\n')}`);
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
});

test.run();
