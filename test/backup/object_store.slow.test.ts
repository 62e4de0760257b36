/**
 * Tests `kvorum backup` processes against a real object store: failover after an archiver is killed, and
 * command output.
 */
// needs: weed
// waits: for servers to start and for entries to be archived
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { openTarget } from '../../src/backup/targets/open_target.ts';
import { connect } from '../../src/client/connect.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { requireBinaries } from '../support/binaries.ts';
import { freePorts } from '../support/free_ports.ts';
import {
  Command,
  killAll,
  kvorum,
  reuseCommandProcess,
  serve,
  temporaryDirectory,
} from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { eventually, sleep } from '../support/waiting.ts';
import { startSeaweed } from './seaweed.ts';
import { checkTarget } from './target_conformance.ts';

reuseCommandProcess();

const binaries = requireBinaries(['weed']);

if (binaries !== undefined) {
  const store = await startSeaweed(binaries.weed);
  test.after(async () => {
    await store.stop();
    await killAll();
  });

  test('a real S3 object store passes the conformance checks for backup targets', async () =>
    checkTarget(await openTarget('s3://bucket/conformance', { ports: realPorts(), env: store.env })));

  test('loses no write when the archiver is killed and another takes over', async () => {
    const directory = temporaryDirectory();
    const [clientPort = 0, peerPort = 0] = await freePorts(2);
    const node = await serve({ data: join(directory, 'node'), clientPort, peerPort });
    const endpoints = [node.endpoint];
    const key = join(directory, 'key');
    writeFileSync(key, 'ab'.repeat(32), { mode: 0o600 });
    const place = ['--to', 's3://bucket/cluster', '--encrypt-key-file', key];
    const env = { ...store.env, KVORUM_ENDPOINTS: endpoints.join(',') };
    const start = (): Command =>
      new Command(
        [
          'backup',
          'start',
          ...place,
          ...'--log-every 200ms --every 2s --compress --takeover-after 3s'.split(' '),
        ],
        { env },
      );
    const status = async () =>
      JSON.parse((await kvorum(['backup', 'status', ...place, '--json'], { env })).stdout);
    // Each status starts a process.
    const nextStatus = () => sleep(500).then(status);

    const first = start();
    await eventually('the first snapshot', async () =>
      (await nextStatus()).ranges.length > 0 ? true : undefined,
    );
    const second = start();
    await eventually('the second to stand by', () =>
      second.stderr.includes('standing by') ? true : undefined,
    );
    const client = await connect({ endpoints });
    let written = 0;
    const write = async (count: number): Promise<void> => {
      for (let at = 0; at < count; at++)
        await client.put(`key/${written++}`, 'x'.repeat(500), { timeoutMs: 20_000 });
    };
    await write(100);
    first.child.kill('SIGKILL');
    await first.ended;
    await write(100);
    await eventually('the second to take the lease over and to have everything', async () => {
      const { ranges } = await nextStatus();
      return ranges.at(-1).to.revision >= written ? true : undefined;
    });
    assert.is((await second.stop()).status, 0);

    const ended = await status();
    assert.equal([ended.ranges.length, ended.gaps], [1, []]);
    assert.match(ended.problems.join(), /no archiver is running/);
    const verified = await kvorum(['backup', 'verify', ...place], { env });
    assert.is(verified.status, 0, verified.stdout);
    assert.match(verified.stdout, /^sound: \d+ objects/);
    const wrongKey = await kvorum(['backup', 'verify', ...place.slice(0, 2)], { env });
    assert.match(wrongKey.stderr, /--encrypt-key-file/);
    const listed = await kvorum(['backup', 'list', ...place], { env });
    assert.match(listed.stdout, /^generation +snapshot/);
    const pruned = await kvorum(['backup', 'prune', ...place, '--keep', '1ms'], { env });
    assert.is(pruned.status, 0);
    assert.is((await kvorum(['backup', 'verify', ...place], { env })).status, 0);
    await client.close();
    await node.command.stop();
  });
}

test.run();
