/**
 * Regression test: an idle watch failed with UNAUTHENTICATED after ten changes of its user's password. Seed
 * 31 found it with long idle periods, and seeds 91, 166 and 199 with rapid changes. Each change ends the
 * stream, and the client reauthenticates. The client counted these with all other stream failures since the
 * last event, and gave up.
 */

import * as assert from 'uvu/assert';
import { KvError } from '../../../src/foundation/errors.ts';
import { World } from '../../../src/sim.ts';
import { test } from '../../support/suite.ts';

for (const [changes, pauseMs] of [
  // Long enough for the watch to reauthenticate before the next change.
  [15, 5_000],
  // Short enough that failing over to another node would require reauthentication there too.
  [80, 150],
] as const) {
  test(`an idle watch continues when its user's password changes every ${pauseMs} ms`, () =>
    watchAcrossPasswordChanges(changes, pauseMs));
}

async function watchAcrossPasswordChanges(changes: number, pauseMs: number): Promise<void> {
  const world = new World({ seed: 31, nodes: 3 });
  try {
    await world.run(async () => {
      await world.start();
      const { auth } = world.client('first').store;
      await auth.addUser('root', 'r');
      await auth.grantRole('root', 'root');
      await auth.enable();
      const watcher = world.client('watcher', { user: 'root', password: 'r' }).store;
      const seen: number[] = [];
      let code = '';
      const stop = new AbortController();
      const watching = (async (): Promise<void> => {
        try {
          for await (const { revision } of watcher.watch({ prefix: 'a/', signal: stop.signal }))
            seen.push(revision);
        } catch (error) {
          code = error instanceof KvError ? error.code : String(error);
        }
      })();
      const writer = world.client('writer', { user: 'root', password: 'r' }).store;
      const first = await writer.put('a/1', '1');
      await world.until(() => seen.includes(first.revision), 'the first event');
      for (let at = 0; at < changes; at++) {
        await writer.auth.changePassword('root', 'r');
        await world.sleep(pauseMs);
      }
      const last = await writer.put('a/2', '2');
      await world.until(() => code !== '' || seen.includes(last.revision), 'the last event');
      assert.is(code, '');
      assert.equal(seen, [first.revision, last.revision]);
      stop.abort();
      await watching;
    });
  } finally {
    world.close();
  }
}

test.run();
