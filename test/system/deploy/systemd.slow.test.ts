/** Tests deploy/kvorum.service without systemd, by tracing what a node asks of the kernel. */
// needs: strace
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { open } from '../../../src/index.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { freePort } from '../../support/free_ports.ts';
import { Command, killAll, signal, temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { ROOT } from './chart.ts';

const LIMIT_MS = 60_000;

test('allows every address family that a node uses when it looks up its own addresses', async () => {
  if (requireBinaries(['strace']) === undefined) return;
  const [path, trace] = [temporaryDirectory(), join(temporaryDirectory(), 'trace')];
  await (await open({ path })).close();
  const port = await freePort();
  // A node on a wildcard lists its interfaces to see that `--join` names itself.
  const addresses = ['--listen', `0.0.0.0:${port}`, '--peer-listen', '127.0.0.1:0'];
  const node = new Command(['serve', '--data', path, ...addresses, '--join', `127.0.0.1:${port}`], {
    launcher: ['strace', '--follow-forks', '--seccomp-bpf', '--trace=socket', `--output=${trace}`],
  });
  await node.line(/"listening"/, LIMIT_MS);
  signal(JSON.parse(node.stdout).pid, 'SIGTERM');
  assert.is((await node.ended).status, 0);

  const used = new Set(readFileSync(trace, 'utf8').match(/(?<=socket\()AF_\w+/g));
  const unit = readFileSync(join(ROOT, 'deploy/kvorum.service'), 'utf8');
  const allowed = new Set(/^RestrictAddressFamilies=(.*)$/m.exec(unit)![1]!.split(' '));
  assert.ok(used.has('AF_INET'), 'the trace shows the listeners');
  assert.equal([...used.difference(allowed)], []);
});

test.after(killAll);
test.run();
