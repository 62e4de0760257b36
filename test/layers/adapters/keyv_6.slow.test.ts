/** Runs the adapter under Keyv 6. */
import { spawnSync } from 'node:child_process';
import * as assert from 'uvu/assert';
import { test } from '../../support/suite.ts';

const built = (path: string): string => JSON.stringify(new URL(`../../../src/${path}.js`, import.meta.url));

test('clears and lists one namespace when instances of Keyv 6 share an adapter', () => {
  const program = `
    import { deepStrictEqual as equal } from 'node:assert';
    import Keyv from ${JSON.stringify(import.meta.resolve('keyv'))};
    import { KvorumKeyv } from ${built('layers/adapters/keyv')};
    import { open } from ${built('index')};
    const opening = open({ memory: true });
    const adapter = new KvorumKeyv(opening);
    const all = ['a', 'ab', 'b', undefined].map((namespace) => new Keyv(adapter, { namespace }));
    const [a, ab, , plain] = all;
    const values = () => Promise.all(all.map((keyv) => keyv.get('key')));
    for (const [at, keyv] of all.entries()) if (at !== 2) await keyv.setMany([{ key: 'key', value: at }]);
    equal(await Array.fromAsync(a.iterator()), [['key', 0]]);
    equal(await Array.fromAsync(plain.iterator()), [['key', 3]]);
    await plain.clear();
    equal(await values(), [0, 1, undefined, undefined]);
    await a.clear();
    equal([await values(), await ab.hasMany(['key', 'other'])], [[undefined, 1, undefined, undefined], [true, false]]);
    await a.set('short', Buffer.from('x'), 60_000);
    equal(await a.getMany(['short']), [Buffer.from('x')]);
    await adapter.clear('ab');
    const store = await opening;
    equal(await store.count(['keyv', '']), 1);
    await store.advanceTime(60_000);
    equal(await store.count(['keyv', '']), 0);
    const [named, alone] = ['named', undefined].map((namespace) => new Keyv(new KvorumKeyv(store), { namespace }));
    await Promise.all([named.set('key', 1), alone.set('fe80::1', 2), alone.set('::1', 3)]);
    await alone.clear();
    equal([await named.get('key'), await alone.getMany(['fe80::1', '::1'])], [1, [undefined, undefined]]);
    console.log('done');`;
  const { stdout, stderr } = spawnSync(process.execPath, ['--input-type=module', '-e', program], {
    encoding: 'utf8',
  });
  assert.is(stdout, 'done\n', stderr);
});

test.run();
