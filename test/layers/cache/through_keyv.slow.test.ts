/** Runs cache-manager on a cache: its release 7 through Keyv 5, and 8 through Keyv 6. */
// needs: cache-manager7, cache-manager8
import { spawnSync } from 'node:child_process';
import { dirname } from 'node:path';
import * as assert from 'uvu/assert';
import { requireBinaries } from '../../support/binaries.ts';
import { test } from '../../support/suite.ts';

const built = (path: string): string => JSON.stringify(new URL(`../../../src/${path}.js`, import.meta.url));

for (const [name, keyvRelease] of [
  ['cache-manager7', 5],
  ['cache-manager8', 6],
] as const) {
  test(`wraps, expires, evicts and clears through Keyv ${keyvRelease}`, () => {
    const found = requireBinaries([name]);
    if (found === undefined) return;
    const program = `
      import { deepStrictEqual as equal } from 'node:assert';
      import { readFileSync } from 'node:fs';
      import { setTimeout } from 'node:timers/promises';
      import { createCache } from 'cache-manager';
      import Keyv from 'keyv';
      import { KvorumKeyv } from ${built('layers/adapters/keyv')};
      import { cache } from ${built('layers/cache')};
      import { open } from ${built('index')};
      equal(parseInt(JSON.parse(readFileSync('node_modules/keyv/package.json')).version), ${keyvRelease});
      await using store = await open({ memory: true });
      await store.put('order', 'kept');
      const keyv = new Keyv(new KvorumKeyv(cache(store, 'pages', { maxKeys: 50 })), { namespace: 'app' });
      keyv.on('error', (error) => { console.error(error); process.exit(1); });
      const manager = createCache({ stores: [keyv] });
      const entries = () => store.count(['cache', 'pages', 'evictable', 'keyv', ${keyvRelease === 5 ? "'app'" : "''"}]);
      equal([await manager.wrap('a', () => ({ n: 1 })), await manager.wrap('a', () => 2)], [{ n: 1 }, { n: 1 }]);
      await manager.mset([{ key: 'b', value: 2, ttl: 60_000 }, { key: 'c', value: 3 }]);
      await manager.del('c');
      equal(await manager.mget(['a', 'b', 'c']), [{ n: 1 }, 2, undefined]);
      await store.advanceTime(61_000);
      equal(await entries(), 1);
      for (let i = 0; i < 500; i++) await manager.set('k' + i, i);
      while ((await entries()) > 50) await setTimeout(20);
      equal([await manager.get('a'), await manager.get('k499')], [undefined, 499]);
      await manager.clear();
      equal([await entries(), String(await store.get('order'))], [0, 'kept']);
      console.log('done');`;
    const { stdout, stderr } = spawnSync(process.execPath, ['--input-type=module', '-e', program], {
      cwd: dirname(dirname(found[name])),
      encoding: 'utf8',
      timeout: 60_000,
    });
    assert.is(stdout, 'done\n', stderr);
  });
}

test.run();
