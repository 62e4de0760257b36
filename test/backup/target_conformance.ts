/** Conformance checks that every `ArchiveTarget` implementation must pass. */
import * as assert from 'uvu/assert';
import type { ArchiveTarget } from '../../src/backup/archive/archive_target.ts';
import { bytes, text } from '../support/bytes.ts';

export async function listNames(target: ArchiveTarget, prefix = ''): Promise<string[]> {
  const names: string[] = [];
  for await (const { name } of target.list(prefix)) names.push(name);
  return names.sort();
}

export async function checkTarget(target: ArchiveTarget): Promise<void> {
  assert.equal(await listNames(target), []);
  assert.is(await target.get('a/none'), undefined);
  await target.put('a/b/two', bytes('twofold'));
  await target.put('a/b.one', bytes('1'));
  await target.put('a/b/two', bytes('two'));
  await target.put('c/empty', bytes(''));
  assert.is(text(await target.get('a/b/two')), 'two');
  assert.is(text(await target.get('c/empty')), '');
  assert.equal(await listNames(target), ['a/b.one', 'a/b/two', 'c/empty']);
  assert.equal(await listNames(target, 'a/b/'), ['a/b/two']);
  assert.equal(await listNames(target, 'none/'), []);
  for await (const found of target.list('a/b/')) {
    assert.is(found.sizeBytes, 3);
    assert.ok(Math.abs(found.modifiedMs - Date.now()) < 600_000);
  }

  assert.is(text(await target.get('a/b/two', { offset: 1, length: 1 })), 'w');
  assert.is(text(await target.get('a/b/two', { offset: 1, length: 9 })), 'wo');
  assert.is(text(await target.get('a/b/two', { offset: 9, length: 1 })), '');

  const all = await Promise.all(
    Array.from({ length: 8 }, (_, at) => target.putIfAbsent('leases/1', bytes(`holder ${at}`))),
  );
  assert.is(all.filter((isFirst) => isFirst).length, 1, 'one of many wins');
  assert.is(text(await target.get('leases/1')), `holder ${all.indexOf(true)}`);
  assert.not(await target.putIfAbsent('leases/1', bytes('late')));

  await target.delete('a/b/two');
  await target.delete('a/b/two');
  assert.equal(await listNames(target), ['a/b.one', 'c/empty', 'leases/1']);
}
