/**
 * Tests an initial member that loses its disk (an `emptyDir` volume, a reinstalled machine) and is restarted
 * with its original command. It must not cause the loss of acknowledged writes.
 */
import { rmSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { connect } from '../../../src/index.ts';
import { killAll, kvorum, servedCluster } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { eventually } from '../../support/waiting.ts';

const cluster = await servedCluster(3);
const endpointOf = (id: number): string => cluster.member(id).endpoint;

test('an initial member with a wiped disk refuses to start, and can rejoin as a new member', async () => {
  await cluster.startAll();
  const { data, peerListen } = cluster.member(2);
  const store = await connect({ endpoints: cluster.endpoints, timeoutMs: 20_000 });
  await store.put('before', '1');
  await cluster.stop(3);
  await store.put('order', 'paid');
  await Promise.all([cluster.stop(1, 'SIGKILL'), cluster.stop(2, 'SIGKILL')]);
  rmSync(data, { recursive: true });

  await cluster.start(3);
  const empty = await cluster.start(2);
  const ended = await empty.command.ended;
  assert.is(ended.status, 1);
  assert.match(ended.stderr, /kvorum member remove 2.*--join.*\[MEMBER_STATE_LOST\]/);
  const addresses = ['--listen', endpointOf(2), '--peer-listen', peerListen, '--etcd-listen', 'none'];
  const again = await kvorum(['serve', '--data', data, ...addresses]);
  assert.is(again.status, 1);
  assert.match(again.stderr, /\[MEMBER_STATE_LOST\]/);

  await cluster.start(1);
  assert.is(Buffer.from((await store.get('order'))!).toString(), 'paid');
  const removed = await kvorum([
    'member',
    'remove',
    '2',
    '--endpoints',
    endpointOf(1),
    '--timeout',
    '20000ms',
  ]);
  assert.is(removed.status, 0, removed.stderr);
  rmSync(data, { recursive: true });
  await cluster.start(2, { bootstrap: ['--join', endpointOf(1)] });
  const fresh = await connect({ endpoints: [endpointOf(2)], timeoutMs: 20_000 });
  await eventually('the new member to hold the order', async () =>
    (await fresh.get('order', { level: 'eventual' })) === undefined ? undefined : true,
  );
  await Promise.all([store.close(), fresh.close()]);
});

test.after(killAll);

test.run();
