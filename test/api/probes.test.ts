/**
 * Tests which of `/livez`, `/readyz` and `/startupz` fail in each phase of a node's lifecycle, and the
 * reasons they report.
 */
import * as assert from 'uvu/assert';
import { NodeLifecycle } from '../../src/api/probes/node_lifecycle.ts';
import { probePage } from '../../src/api/probes/probe_pages.ts';
import { KvError } from '../../src/foundation/errors.ts';
import { shortageMetrics } from '../../src/service/snapshot_space.ts';
import { test } from '../support/suite.ts';
import { SAMPLE_ALARM } from './fake_maintenance.ts';
import { FakeService } from './fake_service.ts';

const QUERY = new URLSearchParams();

/** Returns the names of the failing checks, or undefined if `path` is not a probe. */
async function failingChecks(life: NodeLifecycle, path: string): Promise<string[] | undefined> {
  const page = await probePage(life, path, QUERY);
  if (page === undefined) return undefined;
  const names = [...page.body.matchAll(/^\[-\](\w+) failed: \S+/gm)].map(([, name]) => name!);
  assert.is(page.status, names.length === 0 ? 200 : 503, page.body);
  return names;
}

test('reports live but not ready until all startup steps finish', async () => {
  const life = new NodeLifecycle();
  const reads = ['data_corruption', 'disk', 'serializable_read', 'linearizable_read'];
  assert.equal(await failingChecks(life, '/startupz'), ['data_directory', 'log_replay', 'catch_up']);
  assert.equal(await failingChecks(life, '/readyz'), ['startup', ...reads]);
  await life.during('membership', async () => {
    assert.equal(await failingChecks(life, '/startupz'), [
      'membership',
      'data_directory',
      'log_replay',
      'catch_up',
    ]);
  });
  const service = new FakeService();
  service.store.leader = service.id;
  life.opened(service);
  assert.equal(await failingChecks(life, '/startupz'), ['log_replay', 'catch_up']);
  assert.equal(await failingChecks(life, '/startupz/data_directory'), []);
  assert.equal(await failingChecks(life, '/readyz'), ['startup']);
  assert.equal(await failingChecks(life, '/livez'), []);
  life.started();
  assert.equal(await failingChecks(life, '/startupz'), []);
  assert.equal(await failingChecks(life, '/readyz'), []);
  for (const path of ['/startupz/unheard_of', '/readyz/startup/more', '/constructor', '/'])
    assert.is(await failingChecks(life, path), undefined, path);
});

test('names the missing disk space when a start waits for a snapshot that does not fit', async () => {
  const service = new FakeService();
  const life = new NodeLifecycle();
  life.opened(service);
  const reason = async (path: string): Promise<string> => (await probePage(life, path, QUERY))!.body;
  assert.match(await reason('/startupz'), 'log_replay failed: replaying the log');
  const metrics = shortageMetrics({ neededBytes: 26 * 2 ** 20, missingBytes: 9 * 2 ** 20 });
  const status = { ...service.status(), metrics };
  service.status = () => status;
  for (const path of ['/startupz', '/readyz/startup'])
    assert.match(await reason(path), /failed: node \d+ has no disk space for a snapshot: .* free 9 MiB more/);
  life.started();
  assert.equal(await failingChecks(life, '/startupz'), []);
});

test('liveness fails only on a node failure, not without a leader, on a full disk or at shutdown', async () => {
  const service = new FakeService();
  const life = NodeLifecycle.of(service);
  service.store.leader = 0;
  assert.equal(await failingChecks(life, '/readyz'), ['linearizable_read']);
  assert.equal(await failingChecks(life, '/livez'), []);
  assert.equal(await failingChecks(life, '/startupz'), [], 'a start that is over stays so');
  service.store.leader = 1;
  service.store.alarms = [SAMPLE_ALARM, { ...SAMPLE_ALARM, member: service.id }];
  assert.equal(await failingChecks(life, '/readyz'), [], 'reads and deletes go on');
  life.stopping();
  assert.equal(await failingChecks(life, '/readyz'), ['shutdown']);
  assert.equal(await failingChecks(life, '/livez'), []);
  life.failed('STORAGE_FAILED: the disk is gone');
  assert.equal(await failingChecks(life, '/livez'), ['node_failure']);
});

test('shares one read among concurrent health probes, and reports its error when it fails', async () => {
  const service = new FakeService();
  service.store.leader = 1;
  const life = NodeLifecycle.of(service);
  let reads = 0;
  let answer: () => void = () => undefined;
  const held = new Promise<void>((resolve) => {
    answer = resolve;
  });
  service.get = async () => {
    reads++;
    await held;
    throw new KvError('TIMEOUT', 'no majority');
  };
  const pages = Array.from({ length: 50 }, () => probePage(life, '/readyz/linearizable_read', QUERY));
  answer();
  for (const page of await Promise.all(pages))
    assert.match(page!.body, /failed: the read failed: no majority/);
  assert.is(reads, 1);
});

test('gives only the code of a failure when authentication is enabled', async () => {
  const service = new FakeService();
  service.store.leader = service.id;
  service.auth.isEnforced = () => true;
  service.get = () => Promise.reject(new KvError('CORRUPT', '/data/tree/7.table: the key "payroll"'));
  const life = NodeLifecycle.of(service);
  life.failed('STORAGE_FAILED: cannot sync /data/log');
  assert.match((await probePage(life, '/readyz', QUERY))!.body, /the read failed: CORRUPT\n/);
  assert.match((await probePage(life, '/livez', QUERY))!.body, /node_failure failed: STORAGE_FAILED\n/);
});

test.run();
