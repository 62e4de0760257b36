/** Tests what `kvorum serve` says to etcd's flags and variables, and the version that it reports. */
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { ETCD_OPTIONS } from '../../src/cli/config/etcd_equivalents.ts';
import { etcdVariablesWarning } from '../../src/cli/config/etcd_options.ts';
import { knownSettings } from '../../src/cli/config/known_settings.ts';
import { addAllCommands } from '../../src/cli/full_program.ts';
import { createProgram } from '../../src/cli/program.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { failureOfSync } from '../support/outcomes.ts';
import { Command, killAll, kvorum, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { textOf } from '../system/docs/blocks.ts';

const serve = createProgram(addAllCommands).commands.find((command) => command.name() === 'serve')!;
const ANY_PORTS = ['--listen', '127.0.0.1:0', '--peer-listen', '127.0.0.1:0'];

test("names every equivalent and creates nothing when serve gets etcd's flags", async () => {
  const data = join(temporaryDirectory(), 'node');
  const flags = ['--name', 'secret', `--data-dir=${data}`, '-max-txn-ops', '9', '--experimental-auto-tls'];
  for (const ours of [[], ['--data', data, ...ANY_PORTS]]) {
    const { status, stderr } = await kvorum(['serve', ...flags, ...ours]);
    assert.is(status, 1);
    assert.match(stderr, '--name: use --id (a number); --data-dir: use --data ');
    assert.match(stderr, '-max-txn-ops: use limits.maxTxnOperations; --experimental-auto-tls: no equivalent');
    assert.not.match(stderr, 'secret');
  }
  assert.not.ok(existsSync(data));
});

test('names every equivalent when the settings file is one of etcd', async () => {
  const file = join(temporaryDirectory(), 'etcd.conf.yml');
  const security = 'peer-transport-security:\n  key-file: secret\n  auto-tls: false';
  writeFileSync(file, `name: secret\nmax-txn-ops: 9\nlog-level: info\n${security}\n`);
  const { status, stderr } = await kvorum(['serve', '--data', temporaryDirectory(), '--config', file]);
  assert.is(status, 1);
  assert.match(
    stderr,
    'name: use --id (a number); max-txn-ops: use limits.maxTxnOperations; log-level: use --log',
  );
  assert.match(stderr, 'peer-transport-security.key-file: use --peer-key-file; ');
  assert.match(stderr, 'peer-transport-security.auto-tls: no equivalent');
  assert.not.match(stderr, 'secret');
});

test('warns once without values, and reports the configured version, when started with variables', async () => {
  const env = {
    ETCD_CLIENT_CERT_AUTH: 'false',
    ETCD_DATA_DIR: 'secret',
    ETCD_MAX_TXN_OPS: 'secret',
    KVORUM_SERVER_ETCD_VERSION: '3.6.5',
  };
  const node = new Command(['serve', '--data', temporaryDirectory(), ...ANY_PORTS], { env });
  const { clients }: { clients: string } = JSON.parse(await node.line(/"event":"listening"/));
  const versions = await (await fetch(`http://${clients}/version`)).text();
  assert.match(versions, '"etcdserver":"3.6.5","etcdcluster":"3.6.5"');
  const status = await fetch(`http://${clients}/v3/maintenance/status`, { method: 'POST', body: '{}' });
  assert.match(await status.text(), '"version":"3.6.5"');
  const { stdout, stderr } = await node.stop();
  assert.not.match(stdout + stderr, 'secret');
  assert.equal(
    stderr.split('\n').filter((line) => line.includes('ETCD_')),
    [
      "kvorum: etcd's variables have no effect. ETCD_CLIENT_CERT_AUTH: use KVORUM_TLS_CLIENT_CERT_AUTH; " +
        "ETCD_DATA_DIR: use KVORUM_DATA (not etcd's directory); " +
        'ETCD_MAX_TXN_OPS: use KVORUM_LIMITS_MAX_TXN_OPERATIONS. ' +
        'See docs/operations/coming_from_etcd.md',
    ],
  );
});

test('says nothing when the variables are empty, or describe a service or an image', async () => {
  const noise =
    'SERVICE_HOST SERVICE_PORT SERVICE_PORT_CLIENT PORT PORT_2379_TCP PORT_2379_TCP_ADDR MAIN_PORT VERSION';
  const environment = Object.fromEntries(noise.split(' ').map((name) => [`ETCD_${name}`, 'x']));
  const others = { ETCD_NAME: '', ETCDCTL_API: '3' };
  assert.is(await etcdVariablesWarning({ ...environment, ...others }, serve), undefined);
});

test('refuses a version when clients could not parse it', () => {
  for (const etcdVersion of ['3.6', 'v3.5.24', '0.4.0'])
    assert.match(failureOfSync(() => parseConfig({ server: { etcdVersion } })).message, 'such as 3.5.24');
});

test('refuses no flag that serve has, and names only flags and settings that exist', () => {
  const flags = serve.options.map(({ long }) => long);
  const known = ['', ...flags, ...knownSettings().map(({ section, name }) => `${section}.${name}`)];
  const wrong = [...ETCD_OPTIONS].filter(
    ([name, [ours]]) => flags.includes(`--${name}`) || !known.includes(ours),
  );
  assert.equal(wrong, []);
});

test('has the same table in the manual', () => {
  const rows = textOf('docs/operations/coming_from_etcd.md')
    .split('\n')
    .filter((line) => line.startsWith('| `--'))
    .map((line) => line.split('|').slice(1, -1))
    .map((cells) => cells.map((cell) => cell.replaceAll('`', '').trim()));
  assert.equal(
    rows,
    [...ETCD_OPTIONS].map(([name, [ours, remark = '']]) => [`--${name}`, ours || 'none', remark]),
  );
});

test.after(killAll);

test.run();
