/** Tests the options that are objects of functions: a logger, and middleware. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { open, startServer } from '../../src/index.ts';
import { rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';

const path = mkdtempSync(join(tmpdir(), 'kvorum-hooks-'));
const config = { server: { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' } };
test.after(() => rmSync(path, { recursive: true }));

test('rejects a logger without its methods, middleware without hooks and founders without members', async () => {
  const wrong = [
    { logger: console.log },
    { middleware: [() => {}] },
    { middleware: [{ before() {} }] },
    { founders: {} },
  ];
  for (const options of wrong)
    await rejects(startServer({ path, config, strict: true, ...(options as object) }), 'INVALID_ARGUMENT');
  await rejects(open({ memory: true, strict: true, logger: console.log as never }), 'INVALID_ARGUMENT');
});

test('without strict, warns of them and uses what they do have', async () => {
  const seen = new Set<string>();
  const logger = { info: () => void seen.add('info') };
  const middleware = [{ before() {} }, { begin: () => void seen.add('begin') }];
  const warnings: string[] = [];
  const listener = ({ message }: Error) => void warnings.push(message.split(' ')[0]!);
  process.on('warning', listener);
  const server = await startServer({ path, config, ...({ logger, middleware } as object) });
  try {
    await server.store.put('a', '1');
  } finally {
    await server.stop();
    process.off('warning', listener);
  }
  assert.equal(
    [warnings, [...seen].sort()],
    [
      ['logger', 'middleware'],
      ['begin', 'info'],
    ],
  );
});

test.run();
