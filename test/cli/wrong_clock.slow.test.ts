/** Tests the commands that name a time against a server whose clock, or whose caller's clock, is wrong. */
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { ClusterLogSource } from '../../src/backup/archiver/log_source.ts';
import { DirectoryTarget } from '../../src/backup/targets/directory_target.ts';
import { ClusterClient } from '../../src/client/cluster/cluster_client.ts';
import { connect, resolveTransport } from '../../src/client/connect.ts';
import type { Store } from '../../src/client/types/store_types.ts';
import { silentLogger } from '../../src/foundation/observability/logger.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { startServer } from '../../src/server/start_server.ts';
import { startArchiver } from '../backup/archive_lab.ts';
import { MEASURABLE_MAIN, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';

const HOUR_MS = 3_600_000;
const UNDO = ['restore', '--into-cluster', '--prefix', 'app/', '--exact', '--yes'];
const data = temporaryDirectory();
const config = { server: { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0', etcdListen: 'none' } };

/** Runs a command whose clock is `aheadMs` fast. Returns its exit status and all its output. */
function run(address: string, args: readonly string[], aheadMs = 0): Promise<string> {
  const skew = `data:text/javascript,const now = Date.now; Date.now = () => now() + ${aheadMs};`;
  return new Promise((resolve) =>
    execFile(
      process.execPath,
      ['--import', skew, MEASURABLE_MAIN, '--endpoints', address, ...args],
      (error, out, err) => resolve(`exit ${error?.code ?? 0}\n${out}${err}`),
    ),
  );
}

async function withServer(
  name: string,
  use: (store: Store, address: string) => Promise<unknown>,
): Promise<void> {
  await using server = await startServer({ path: `${data}/${name}`, logger: silentLogger, config });
  const store = await connect({ endpoints: [server.clientAddress] });
  await use(store, server.clientAddress).finally(() => store.close());
}

/** Leaves a store whose clock is two hours ahead. */
async function writeWithFastClock(name: string): Promise<void> {
  const { now } = Date;
  Date.now = () => now() + 2 * HOUR_MS;
  await withServer(name, (store) => store.put('other', '1')).finally(() => {
    Date.now = now;
  });
}

async function archiveOnce(address: string, directory: string): Promise<void> {
  const ports = realPorts();
  const transport = await resolveTransport({ endpoints: [address] });
  const source = new ClusterLogSource(() => new ClusterClient({ ...transport, ports, name: 'test' }), 'test');
  const target = new DirectoryTarget(directory, ports);
  await target.prepare();
  const running = startArchiver(target, source, { ports });
  try {
    await until(() => existsSync(`${directory}/clock.json`), 'the record of the clock');
  } finally {
    await running.stop();
    source.close();
  }
}

test("rejects a timestamp, and restores the correct TTL, when the caller's clock is wrong", () =>
  withServer('caller', async (store, address) => {
    const { revision } = await store.put('app/a', '1', { ttlMs: HOUR_MS });
    const before = (await store.getEntry('app/a'))?.expiresAtMs ?? 0;
    await store.delete('app/a');
    const rejected = /^exit [1-9][\s\S]*the store clock is .* behind this machine's clock/;
    assert.match(await run(address, [...UNDO, '--at', '121 min ago'], 2 * HOUR_MS), rejected);
    assert.match(await run(address, ['count', '--at-time', String(Date.now())], 2 * HOUR_MS), rejected);
    assert.match(await run(address, [...UNDO, '--revision', `${revision}`], 2 * HOUR_MS), 'keys restored: 1');
    assert.ok(Math.abs(((await store.getEntry('app/a'))?.expiresAtMs ?? 0) - before) < HOUR_MS / 60);
  }));

test('an export and its import keep a TTL, whichever one clock is wrong', async () => {
  const file = `${data}/keys.jsonl`;
  const leftHours = async (store: Store, errorMs: number) =>
    Math.round((((await store.getEntry('session'))?.expiresAtMs ?? 0) - errorMs - Date.now()) / 60_000) / 60;
  await writeWithFastClock('fast');
  await withServer('right', (right, rightAddress) =>
    withServer('fast', async (fast, fastAddress) => {
      await fast.put('session', '1', { ttlMs: HOUR_MS });
      const errorMs = (await fast.getEntry('session'))!.expiresAtMs! - HOUR_MS - Date.now();
      assert.match(await run(fastAddress, ['export', file]), 'exit 0');
      assert.match(await run(rightAddress, ['import', file], 3 * HOUR_MS), 'exit 0');
      assert.is(await leftHours(right, 0), 1);
      await fast.delete('session');
      assert.match(await run(rightAddress, ['export', file], -3 * HOUR_MS), 'exit 0');
      assert.match(await run(fastAddress, ['import', file]), 'exit 0');
      assert.is(await leftHours(fast, errorMs), 1);
    }),
  );
});

test('reports the clock offset and rejects --at after a node ran with a fast clock', async () => {
  await writeWithFastClock('ahead');
  await withServer('ahead', async (store, address) => {
    await store.put('app/a', 'good');
    const at = ['--at', new Date().toISOString()];
    assert.match(await run(address, ['status']), /the store clock is .* ahead of the wall clock of node 1/);
    assert.match(await run(address, [...UNDO, ...at]), /^exit [1-9][\s\S]*cannot map the time to a revision/);
    await archiveOnce(address, `${data}/archive`);
    const fromArchive = await run(address, [...UNDO, ...at, '--from', `${data}/archive`]);
    assert.match(fromArchive, /^exit [1-9][\s\S]*disagreed with the wall clock until the end of the archive/);
    assert.is(await store.count({ prefix: 'app/' }), 1);
  });
});

test.run();
