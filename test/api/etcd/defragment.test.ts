/** Tests a defragmentation that outlasts its caller's deadline. */
import * as assert from 'uvu/assert';
import { maintenanceService } from '../../../src/api/etcd/services/maintenance_methods.ts';
import { parseConfig } from '../../../src/foundation/settings/config.ts';
import type { Service } from '../../../src/service/service.ts';
import { test } from '../../support/suite.ts';
import { TestTime } from '../../support/test_time.ts';
import { FakeService } from '../fake_service.ts';

test('answers before the deadline when the node is still defragmenting', async () => {
  const time = new TestTime();
  const service: Service = new FakeService();
  service.reclaim = async () => ({ run: 1, index: 0, compactRevision: 0 });
  service.reclaimMember = () => new Promise(() => undefined);
  const context = { service, limits: parseConfig({}).limits, etcdVersion: '3.5.0' };
  const method = maintenanceService(context, time.ports()).methods.find(({ name }) => name === 'Defragment');
  assert.ok(method?.kind === 'unary');
  const call = { metadata: () => undefined, timeoutMs: 5_000, signal: new AbortController().signal };
  const answer = method.handle({}, call);
  const answerAfter = (ms: number): Promise<unknown> => {
    time.advance(ms);
    return Promise.race([answer, new Promise((resolve) => setImmediate(resolve))]);
  };
  assert.not.ok(await answerAfter(3_000));
  assert.ok(await answerAfter(1_000));
});

test.run();
