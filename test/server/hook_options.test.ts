/** Tests the options that are objects of functions: a logger, and middleware. */

import { open, startServer } from '../../src/index.ts';
import { rejects } from '../support/outcomes.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

const path = temporaryDirectory();
const config = { server: { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' } };

test('rejects a logger without its methods, middleware without hooks and founders without members', async () => {
  const wrong = [
    { logger: console.log },
    { logger: { info() {} } },
    { middleware: [() => {}] },
    { middleware: [{ before() {} }, { begin() {} }] },
    { founders: {} },
  ];
  for (const options of wrong)
    await rejects(startServer({ path, config, ...(options as object) }), 'INVALID_ARGUMENT');
  await rejects(open({ memory: true, logger: console.log as never }), 'INVALID_ARGUMENT');
});

test.run();
