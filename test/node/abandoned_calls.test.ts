/** Tests that a node hashes no password for a client that has left the queue. */
import * as assert from 'uvu/assert';
import { ResponseBudget } from '../../src/api/response_budget.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import type { CallOptions } from '../../src/service/service.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { startSingleNode } from './single_node.ts';

test('drops the logins and new passwords of a client that has disconnected', async () => {
  const { node, store } = await startSingleNode(new MemoryDisk());
  const { auth } = node.service;
  await store.auth.addUser('root', 'secret');
  await store.auth.addRole('root');
  await store.auth.grantRole('root', 'root');
  await store.auth.enable();
  const { identity } = await auth.authenticate('root', 'secret');
  const budget = new ResponseBudget({ limitBytes: 1e6, ports: realPorts() });
  const outcomes: unknown[] = [];
  for (const call of [
    (options: CallOptions) => auth.authenticate('root', 'secret', options),
    (options: CallOptions) => auth.change({ type: 'userAdd', user: 'ann', password: 'secret' }, options),
  ]) {
    const gone = budget.connect(undefined, () => undefined);
    const outcome = codeOf(call({ identity, responseMemory: gone }));
    gone.close();
    const responseMemory = budget.connect(undefined, () => undefined);
    outcomes.push(await outcome, await codeOf(call({ identity, responseMemory })));
  }
  await store.close();
  assert.equal(outcomes, ['CANCELLED', 'fine', 'CANCELLED', 'fine']);
});

test.run();
