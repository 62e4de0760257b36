/**
 * Tests hand-written configuration files. Each must parse like a clean file or fail with the line number and
 * the cause.
 */

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { readConfigFile } from '../../../src/cli/config/config_file.ts';
import { effectiveSettings } from '../../../src/cli/config/effective_settings.ts';
import { KvError } from '../../../src/foundation/errors.ts';
import { readSecretFile } from '../../../src/foundation/process/private_file.ts';
import type { ConfigInput } from '../../../src/foundation/settings/config.ts';
import { temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';

const directory = temporaryDirectory();

function read(content: string | Uint8Array, name = 'kvorum.json'): ConfigInput {
  const path = join(directory, name);
  writeFileSync(path, content);
  return effectiveSettings([readConfigFile(path)]).given;
}

const CLEAN = {
  storage: { memtableSizeBytes: 67_108_864, relaxedFlushMs: 50 },
  node: { tokenTtlMs: 600_000, logLevel: 'warn' },
};
const HANDWRITTEN_JSON = `{
  // how much stays in memory
  "storage": { "memtableSizeBytes": "64MB", "relaxedFlushMs": 50, },
  /* sign in again after ten minutes */
  "node": { "tokenTtlMs": "10m", "logLevel": "warn" },
}
`;
const YAML = `# how much stays in memory
storage:
  memtableSizeBytes: 64 MiB
  relaxedFlushMs: 50
node:
  tokenTtlMs: 10m
  logLevel: warn
`;

test('parses config files with comments, trailing commas, units, CRLF, a BOM or UTF-16', () => {
  assert.equal(read(JSON.stringify(CLEAN)), CLEAN);
  assert.equal(read(HANDWRITTEN_JSON), CLEAN);
  assert.equal(read(HANDWRITTEN_JSON.replaceAll('\n', '\r\n')), CLEAN);
  assert.equal(read(`\ufeff${HANDWRITTEN_JSON}`), CLEAN);
  const utf16 = Buffer.from(`\ufeff${HANDWRITTEN_JSON}`, 'utf16le');
  assert.equal(read(utf16), CLEAN);
  assert.equal(read(Buffer.from(utf16).swap16()), CLEAN);
  assert.equal(read('{}'), {});
});

test('reads settings from a YAML config file', () => {
  assert.equal(read(YAML, 'kvorum.yaml'), CLEAN);
  assert.equal(read(YAML.replaceAll('\n', '\r\n'), 'kvorum.yml'), CLEAN);
  assert.equal(read('# node:\n#   logLevel: warn\n', 'comments.yaml'), {});
  assert.equal(read('node:\n  # logLevel: warn\nserver:\n', 'empty.yaml'), { node: {}, server: {} });
});

test('reads the same config in every encoding and with every line ending', () => {
  for (const [name, text] of Object.entries({ 'kvorum.yaml': YAML, 'kvorum.json': HANDWRITTEN_JSON })) {
    for (const lineEnd of ['\n', '\r\n', '\r', '\r\r\n']) {
      for (const mark of ['', '\ufeff']) {
        const saved = mark + text.replaceAll('\n', lineEnd);
        const utf16 = Buffer.from(saved, 'utf16le');
        for (const content of [saved, utf16, Buffer.from(utf16).swap16()])
          if (mark === '' && content !== saved) assert.throws(() => read(content, name), /NUL characters/);
          else assert.equal(read(content, name), CLEAN, `${name} ${JSON.stringify([mark, lineEnd])}`);
      }
    }
  }
  assert.equal(read(Buffer.from(`# größer\n${YAML}`, 'latin1'), 'comment.yaml'), CLEAN);
});

test('strips a lone trailing CR from a secret file', () => {
  const path = join(directory, 'password');
  writeFileSync(path, 'secret\r');
  assert.is(readSecretFile(path), 'secret');
});

const INVALID_CASES: readonly [content: string | Uint8Array, says: RegExp, name?: string][] = [
  ['{\r  "node": {},\r  "node": {}\r}', /line 3: has the duplicate key "node"/],
  [
    Buffer.from('audit:\n  directory: /données\n', 'latin1'),
    /line 2: audit.directory is not UTF-8/,
    'a.yaml',
  ],
  [Buffer.from([...'# node:\n'].join('\0\0\0').concat('\0\0\0')), /NUL characters: save/, 'utf32.yaml'],
  ['', /line 1: .*(empty|ValueExpected)/],
  ['{\n  "node": {\n}', /line 3: is not JSON: CloseBraceExpected/],
  ['[1]', /must contain an object/],
  ['{\n  "node": {},\n  "node": {}\n}', /line 3: has the duplicate key "node"/],
  [
    '{\n  "server": { "clientListn": "127.0.0.1:1" }\n}',
    /line 2: .*server.clientListn \(did you mean clientListen\?\)/,
  ],
  ['{\n  "server": {\n    "historyRevisions": 5 }\n}', /line 3: .*historyRevisions \(it belongs to node\)/],
  ['{ "strage": {} }', /unknown setting strage \(did you mean storage\?\)/],
  ['{\n\n  "storage": { "memtableSizeBytes": "much" } }', /line 3: .*memtableSizeBytes is "much", allowed/],
  ['{ "node": { "tokenTtlMs": "soon" } }', /tokenTtlMs is "soon", allowed: a time such as/],
  ['node:\n  logLevel: loud\n', /line 2: .*node.logLevel is "loud"/, 'wrong.yaml'],
  [
    'node:\n  logLevel: warn\n  logLevel: info\n',
    /line 3: is not YAML: Map keys must be unique/,
    'twice.yaml',
  ],
];

test('reports a config file error with its line number', () => {
  for (const [content, says, name] of INVALID_CASES) {
    try {
      read(content, name);
    } catch (error) {
      assert.instance(error, KvError, String(error));
      assert.match((error as KvError).message, says);
      continue;
    }
    assert.unreachable(`${content} was taken`);
  }
});

test.run();
