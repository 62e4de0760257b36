/** Runs examples/python, and the first client of the protocol's page, against three real nodes. */
// needs: python3
import { execFile } from 'node:child_process';
import type { Socket } from 'node:net';
import { join } from 'node:path';
import { promisify } from 'node:util';
import * as assert from 'uvu/assert';
import { parseAddress } from '../../../src/foundation/streams/address.ts';
import { connect } from '../../../src/index.ts';
import { ThreeNodeCluster } from '../../api/etcd/etcdctl.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { killAll } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { TcpProxy } from '../../support/tcp_proxy.ts';
import { until } from '../../support/waiting.ts';
import { blocksOf, ROOT } from '../docs/blocks.ts';

const LIMIT_MS = 90_000;
const PRELUDE = `import os
from kvorum import Client, KvError, CLOSE_SESSION, varint
store = Client(os.environ["KVORUM_ENDPOINTS"].split(","))
`;
const binaries = requireBinaries(['python3']);

if (binaries !== undefined) {
  let cluster: ThreeNodeCluster;
  test.before(async () => {
    cluster = await ThreeNodeCluster.start();
  });
  test.after(killAll);

  /** Returns the lines of the output. `-S` hides installed packages. */
  const python = async (args: readonly string[], endpoints = cluster.endpoints): Promise<string[]> => {
    const env = { ...process.env, KVORUM_ENDPOINTS: endpoints.join(',') };
    const options = { cwd: join(ROOT, 'examples/python'), env, timeout: LIMIT_MS };
    const { stdout, stderr } = await promisify(execFile)(binaries.python3, ['-S', '-B', ...args], options);
    assert.is(stderr, '');
    return stdout.trim().split(/\r?\n/);
  };
  const run = (program: string, endpoints?: readonly string[]) =>
    python(['-c', PRELUDE + program], endpoints);
  const countTo = (length: number): string[] => Array.from({ length }, (_, at) => String(at + 1));

  test('writes, reads and watches in main.py', async () =>
    assert.equal(await python(['main.py']), [
      "b'hello'",
      '1',
      "python/greeting b'hello'",
      "python/runs b'1'",
      'python/greeting None',
    ]));

  test("runs the first client of the protocol's page", async () => {
    const [block] = blocksOf('docs/reference/binary_protocol.md');
    assert.match(block!.text, '7400');
    const program = block!.text.replace('7400', String(parseAddress(cluster.endpoint(1)).port));
    assert.match((await python(['-c', program])).at(-1)!, /^0x81 .*greeting\\x05hello/);
  });

  test('watches keys with leases and expiries, in revisions larger than its credit', async () => {
    await using store = await connect({ endpoints: cluster.endpoints });
    const lease = await store.leases.grant({ ttlMs: 600_000 });
    const value = 'v'.repeat(900_000);
    await store.batch([
      { type: 'put', key: 'é/1', value: '', lease: lease.id },
      { type: 'put', key: 'é/2', value: '', ttlMs: 600_000 },
      ...[3, 4, 5].map((n) => ({ type: 'put', key: `é/${n}`, value }) as const),
    ]);
    await store.put('é0', 'outside');
    await store.put('é/6', value);
    const lines = await run(`for _, key, value in store.watch("\\xe9/", 1):
    print(key[2:], len(value))
    if key.endswith("6"): break`);
    assert.equal(lines, ['1 0', '2 0', '3 900000', '4 900000', '5 900000', '6 900000']);
  });

  test('raises without resending when its session has ended, and then opens another', async () => {
    const lines = await run(`print(store.increment("expired"))
store._command(CLOSE_SESSION + varint(store.session))
try: store.increment("expired")
except KvError as error: print(error.code)
print(store.increment("expired"))`);
    assert.equal(lines, ['1', '22', '2']);
  });

  test('applies a write once when its response is lost', async () => {
    let lost = 0;
    const responses = new Map<Socket, number>();
    await using proxy = await TcpProxy.start(cluster.endpoint(1));
    proxy.toClient = (_chunk, client) => {
      responses.set(client, (responses.get(client) ?? 0) + 1);
      if (responses.get(client)! <= 3) return true;
      lost++;
      proxy.cut();
      return false;
    };
    const endpoint = proxy.address;
    assert.equal(await run('for _ in range(10): print(store.increment("lost"))', [endpoint]), countTo(10));
    assert.ok(lost >= 4);
  });

  test('loses and repeats no increment and no event when the leader is killed', async () => {
    const leader = await cluster.leader();
    const endpoints = [cluster.endpoint(leader), ...cluster.otherEndpoints(leader)];
    await using store = await connect({ endpoints: cluster.otherEndpoints(leader) });
    const seen = async (): Promise<number> => Number(Buffer.from((await store.get('seen')) ?? []).toString());
    const writer = `while store.get("stop") is None: print(store.increment("counter"))
store.delete("counter")`;
    const watcher = `for _, _, value in store.watch("counter", 1):
    if value is None: break
    print(int(value))
    store.put("seen", value)`;
    const killLeader = async (): Promise<void> => {
      await until(async () => (await seen()) >= 20, 'events before the kill', LIMIT_MS);
      await cluster.stopNode(leader, 'SIGKILL');
      await cluster.leader();
      const atKill = Number(Buffer.from((await store.get('counter'))!).toString());
      await until(async () => (await seen()) >= atKill + 20, 'events after the kill', LIMIT_MS);
      await store.put('stop', '');
    };
    const [sums, events] = await Promise.all([run(writer, endpoints), run(watcher, endpoints), killLeader()]);
    assert.equal(sums, countTo(sums.length));
    assert.equal(events, sums);
  });

  test.run();
}
