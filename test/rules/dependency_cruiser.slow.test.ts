/**
 * Tests that the dependency-cruiser rules derived from the layer table flag only the built files that violate
 * them.
 */
import { spawnSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import * as assert from 'uvu/assert';
import { test } from '../suite.ts';
import { projectRoot } from './source_file.ts';

/** Returns the names of the rules that the given built files violate. */
function violatedRules(files: Record<string, string>): string[] {
  const folder = mkdtempSync(join(tmpdir(), 'kvorum-rules-'));
  try {
    for (const [path, text] of Object.entries({ 'package.json': '{"type":"module"}', ...files })) {
      mkdirSync(dirname(join(folder, path)), { recursive: true });
      writeFileSync(join(folder, path), text);
    }
    const program = join(projectRoot, 'node_modules/dependency-cruiser/bin/dependency-cruise.mjs');
    const config = join(projectRoot, '.dependency-cruiser.cjs');
    const args = [program, '--config', config, '--output-type', 'json', 'build'];
    const { stdout, stderr } = spawnSync(process.execPath, args, { cwd: folder, encoding: 'utf8' });
    assert.ok(stdout.startsWith('{'), `dependency-cruiser did not run: ${stderr}`);
    const report: { summary: { violations: { rule: { name: string } }[] } } = JSON.parse(stdout);
    return [...new Set(report.summary.violations.map((one) => one.rule.name))].sort();
  } finally {
    rmSync(folder, { recursive: true });
  }
}

test('a layer that imports what it may not is found, and so is a pure one that imports Node', () => {
  assert.equal(
    violatedRules({
      'build/src/raft/raft.js': "import '../kv/model/command.js';",
      'build/src/kv/model/command.js': "import 'node:fs';",
    }),
    ['kv-pure', 'raft-layer'],
  );
});

test('cycles and files that are not there are found', () => {
  assert.equal(
    violatedRules({
      'build/src/kv/a.js': "import './b.js';",
      'build/src/kv/b.js': "import './a.js';\nimport './gone.js';",
    }),
    ['no-cycles', 'no-missing-files'],
  );
});

test('the product does not import tests', () => {
  assert.equal(
    violatedRules({
      'build/src/node/node.js': "import '../../test/x.js';",
      'build/test/x.js': 'export const x = 1;',
    }),
    ['no-test-code', 'node-layer'],
  );
});

test('what the table allows is allowed', () => {
  assert.equal(
    violatedRules({
      'build/src/index.js': "import './node/node.js';\nimport './errors.js';",
      'build/src/node/node.js':
        "import '../raft/raft.js';\nimport '../service/service.js';\nimport 'node:path';",
      'build/src/raft/raft.js': 'export const raft = 1;',
      'build/src/service/service.js': 'export {};',
      'build/src/foundation/errors.js': 'export const e = 1;',
    }),
    [],
  );
});

test.run();
