/** Tests that a closed mirror can be collected. */
import * as assert from 'uvu/assert';
import { open } from '../../src/index.ts';
import { mirror } from '../../src/layers/mirror.ts';
import { test } from '../support/suite.ts';
import { sleep } from '../support/waiting.ts';

test('frees its mirrors when they are closed', async () => {
  await using store = await open({ memory: true });
  const closed = [];
  for (let i = 0; i < 30; i++) {
    const copy = await mirror(store, 'flags/');
    await copy.close();
    closed.push(new WeakRef(copy));
  }
  await sleep(0);
  globalThis.gc!();
  const kept = closed.filter((copy) => copy.deref() !== undefined);
  assert.ok(kept.length < 10, `${kept.length} of 30 are kept`);
});

test.run();
