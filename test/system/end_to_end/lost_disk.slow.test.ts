/**
 * Tests an initial member that loses its disk (an `emptyDir` volume, a reinstalled machine) and is restarted
 * with its original command. It must not cause the loss of acknowledged writes.
 */
import { rmSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { connect } from '../../../src/index.ts';
import { freePorts } from '../../support/free_ports.ts';
import { killAll, kvorum, type ServedNode, serve, temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { eventually } from '../../support/waiting.ts';

const data = temporaryDirectory();
const ports = await freePorts(6);
const ids = [1, 2, 3] as const;
const clientPortOf = (id: number): number => ports[id * 2 - 2]!;
const peerPortOf = (id: number): number => ports[id * 2 - 1]!;
const endpointOf = (id: number): string => `127.0.0.1:${clientPortOf(id)}`;
const list = ids.map((id) => `${id}=127.0.0.1:${peerPortOf(id)}/${endpointOf(id)}`).join(',');

function start(id: number, args = ['--id', String(id), '--cluster', list]): Promise<ServedNode> {
  const [clientPort, peerPort] = [clientPortOf(id), peerPortOf(id)];
  return serve({ data: `${data}/${id}`, clientPort, peerPort, args });
}

test('an initial member with a wiped disk refuses to start, and can rejoin as a new member', async () => {
  const [first, second, third] = await Promise.all(ids.map((id) => start(id)));
  const store = await connect({ endpoints: ids.map(endpointOf), timeoutMs: 20_000 });
  await store.put('before', '1');
  await third!.command.stop();
  await store.put('order', 'paid');
  await Promise.all([first!.command.stop('SIGKILL'), second!.command.stop('SIGKILL')]);
  rmSync(`${data}/2`, { recursive: true });

  await start(3);
  const empty = await start(2);
  const ended = await empty.command.ended;
  assert.is(ended.status, 1);
  assert.match(ended.stderr, /kvorum member remove 2.*--join.*\[MEMBER_STATE_LOST\]/);
  const addresses = [
    '--listen',
    endpointOf(2),
    '--peer-listen',
    `127.0.0.1:${peerPortOf(2)}`,
    '--etcd-listen',
    'none',
  ];
  const again = await kvorum(['serve', '--data', `${data}/2`, ...addresses]);
  assert.is(again.status, 1);
  assert.match(again.stderr, /\[MEMBER_STATE_LOST\]/);

  await start(1);
  assert.is(Buffer.from((await store.get('order'))!).toString(), 'paid');
  const removed = await kvorum(['member', 'remove', '2', '--endpoints', endpointOf(1), '--timeout', '20000']);
  assert.is(removed.status, 0, removed.stderr);
  rmSync(`${data}/2`, { recursive: true });
  await start(2, ['--join', endpointOf(1)]);
  const fresh = await connect({ endpoints: [endpointOf(2)], timeoutMs: 20_000 });
  await eventually('the new member to hold the order', async () =>
    (await fresh.get('order', { level: 'eventual' })) === undefined ? undefined : true,
  );
  await Promise.all([store.close(), fresh.close()]);
});

test.after(killAll);

test.run();
