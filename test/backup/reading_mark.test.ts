/**
 * Tests the markers that a running restore writes to an archive, and the probe of a target's capabilities.
 */
import * as assert from 'uvu/assert';
import { generationOf, parseReader } from '../../src/backup/archive/archive_format.ts';
import { probeTarget } from '../../src/backup/archiver/archiver.ts';
import { markReading, READER_MARK_TTL_MS } from '../../src/backup/archiver/retention.ts';
import { KvError } from '../../src/foundation/errors.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';
import { acceleratedPorts, MemoryTarget } from './archive_lab.ts';

useVirtualTime();

const { random } = testPorts;
const snapshot = { generation: generationOf(1, '7').name, index: 5, revision: 5, timeMs: 1, leaseTerm: 1 };
const denied = new KvError('PERMISSION_DENIED', 'read only');

test('marks a snapshot as in use during a restore, renews the marker and then removes it', async () => {
  const target = new MemoryTarget();
  const release = await markReading(target, snapshot, acceleratedPorts(READER_MARK_TTL_MS / 100));
  const [name = ''] = [...target.objects.keys()];
  assert.equal(parseReader(name), { generation: snapshot.generation, index: 5 });
  target.objects.clear();
  await until(() => target.objects.has(name), 'the mark to be written again');
  await release();
  assert.is(target.objects.size, 0);
});

test('restores without an in-use marker when access is read-only, and reports other errors', async () => {
  const target = new MemoryTarget();
  target.outageError = denied;
  await (await markReading(target, snapshot, testPorts))();
  target.outageError = new KvError('NO_SPACE', 'full');
  await (await markReading(target, snapshot, testPorts))();
  target.outageError = new KvError('UNAVAILABLE', 'away');
  assert.is(await codeOf(markReading(target, snapshot, testPorts)), 'UNAVAILABLE');
});

test('finishes a restore without an error when its in-use marker cannot be deleted', async () => {
  const target = new MemoryTarget();
  target.delete = async () => Promise.reject(denied);
  await (await markReading(target, snapshot, testPorts))();
  assert.is(target.objects.size, 1);
});

test('probes the backup target for write, delete and conditional write support', async () => {
  const target = new MemoryTarget();
  assert.equal(await probeTarget(target, random), { isConditional: true, undeletable: undefined });
  assert.is(target.objects.size, 0);
  target.isConditional = false;
  assert.is((await probeTarget(target, random)).isConditional, false);
  target.delete = async () => Promise.reject(denied);
  assert.is((await probeTarget(target, random)).undeletable, 'read only');
  target.get = async () => undefined;
  assert.is(await codeOf(probeTarget(target, random)), 'UNAVAILABLE');
  target.putIfAbsent = async () => false;
  assert.is(await codeOf(probeTarget(target, random)), 'UNAVAILABLE');
});

test.run();
