/**
 * Checks the NATS pages: they list every call, and the first request runs with the listed permissions.
 */
// needs: nats-server

import { execFile } from 'node:child_process';
import { mkdtempSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import * as assert from 'uvu/assert';
import { OPCODE_BY_CALL } from '../../../src/api/nats/call.ts';
import { ROUTE_BY_CALL } from '../../../src/api/nats/json_calls.ts';
import { connect as connectStore } from '../../../src/client/connect.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { test } from '../../support/suite.ts';
import { blocksOf, ROOT, textOf } from '../../system/docs/blocks.ts';
import { NatsLab } from './nats_lab.ts';

const PAGE = 'docs/reference/nats_protocol.md';
const REFERENCE = 'docs/reference/nats.md';
const binaries = requireBinaries(['nats-server']);

test('the NATS protocol docs list exactly the calls that exist', () => {
  const [, bytes = ''] = textOf(PAGE).split('**In bytes**');
  const namedIn = (text: string): string[] =>
    [...text.matchAll(/^\| (`.*?) +\|/gm)]
      .flatMap(([, cell]) => cell!.replaceAll('`', '').split(', '))
      .sort();
  assert.equal(
    textOf(REFERENCE)
      .match(/(?<=^`kvorum\.CLUSTER\.v1\.)[a-z-]+/gm)
      ?.sort(),
    [...ROUTE_BY_CALL.keys(), 'watch'].sort(),
  );
  assert.equal(namedIn(bytes.split('\n## ')[0]!), [...OPCODE_BY_CALL.keys()].sort());
});

if (binaries !== undefined) {
  test('the example NATS client runs with the documented permissions', async () => {
    const [example] = blocksOf(REFERENCE);
    const permissions = blocksOf(PAGE).find(({ language }) => language === 'text');
    const user = { user: 'node-1', password: 'node-password' };
    await using lab = await NatsLab.start(binaries['nats-server'], { nats: user }, permissions!.text, {
      user: 'app',
      pass: 'app-password',
    });
    // The example must be inside the project to resolve the NATS library.
    const directory = mkdtempSync(join(ROOT, 'build', 'example-'));
    const file = join(directory, 'client.mjs');
    const login = `'${lab.nats.address}', user: 'app', pass: 'app-password'`;
    writeFileSync(file, example!.text.replace("'127.0.0.1:4222'", login));
    const { stdout, stderr } = await promisify(execFile)(process.execPath, [file], { timeout: 20_000 });
    assert.is(stderr, '');
    assert.is(stdout, 'hello\n');
    const watch = lab.stream('watch', '{"prefix": "greet", "from": 1}');
    await watch.next();
    assert.match((await watch.next()).value.string(), '"value":"hello"');
    await watch.return(undefined);
    const nats = { servers: [lab.nats.address], user: 'app', password: 'app-password' };
    const store = await connectStore({ nats });
    assert.is(Buffer.from((await store.get('greeting'))!).toString(), 'hello');
    await store.close();
  });
}

test.run();
