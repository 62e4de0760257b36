/**
 * Tests settings from flags, the environment and a file: their precedence, the reported source of each, and
 * that printed settings can be read back.
 */

import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { readConfigFile, settingsAsJson, settingsAsYaml } from '../../../src/cli/config/config_file.ts';
import {
  effectiveSettings,
  environmentSettings,
  unknownVariables,
  variableOf,
} from '../../../src/cli/config/effective_settings.ts';
import { knownSettings } from '../../../src/cli/config/known_settings.ts';
import { errorsPage, settingsPage } from '../../../src/cli/config/reference_pages.ts';
import { readSettings } from '../../../src/cli/config/setting_options.ts';
import { KvError } from '../../../src/foundation/errors.ts';
import { parseConfig } from '../../../src/foundation/settings/config.ts';
import { temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';

const directory = temporaryDirectory();

function writeConfig(content: string, name = 'kvorum.yaml') {
  const path = join(directory, name);
  writeFileSync(path, content);
  return path;
}

async function configErrorOf(work: () => unknown) {
  try {
    await work();
  } catch (error) {
    assert.instance(error, KvError, String(error));
    assert.is((error as KvError).code, 'CONFIG_INVALID');
    return (error as KvError).message;
  }
  throw new Error('it was taken');
}

test('flags override environment variables, which override the config file and defaults', async () => {
  const config = writeConfig('node:\n  logLevel: warn\n  historyHours: 5\nstorage:\n  relaxedFlushMs: 1s\n');
  process.env['KVORUM_NODE_HISTORY_HOURS'] = '7';
  process.env['KVORUM_NODE_LOG_LEVEL'] = 'error';
  process.env['KVORUM_NODE_TOKEN_TTL_MS'] = '';
  try {
    const settings = await readSettings({ config, logLevel: 'debug' });
    assert.is(settings.config.node.logLevel, 'debug');
    assert.is(settings.config.node.historyHours, 7);
    assert.is(settings.config.storage.relaxedFlushMs, 1_000);
    assert.is(settings.config.node.tokenTtlMs, 3_600_000);
    assert.is(settings.locationOf('node', 'logLevel'), '--log-level');
    assert.is(settings.locationOf('node', 'historyHours'), 'KVORUM_NODE_HISTORY_HOURS');
    assert.is(settings.locationOf('storage', 'relaxedFlushMs'), `${config}, line 5`);
    assert.is(settings.locationOf('node', 'tokenTtlMs'), undefined);
  } finally {
    for (const name of ['HISTORY_HOURS', 'LOG_LEVEL', 'TOKEN_TTL_MS'])
      delete process.env[`KVORUM_NODE_${name}`];
  }
});

test('validates only the effective value of a setting, and names its source in the error', async () => {
  const config = writeConfig('node:\n  logLevel: loud\n');
  assert.is((await readSettings({ config, logLevel: 'warn' })).config.node.logLevel, 'warn');
  assert.match(
    await configErrorOf(() => readSettings({ config })),
    /kvorum\.yaml, line 2: .*node\.logLevel is "loud"/,
  );
  assert.match(
    await configErrorOf(() => readSettings({ listen: 'here' })),
    /^--listen: .*clientListen is "here"/,
  );
  const variables = environmentSettings({ KVORUM_STORAGE_MEMTABLE_SIZE_BYTES: 'much' });
  assert.match(
    await configErrorOf(() => effectiveSettings([variables])),
    /^KVORUM_STORAGE_MEMTABLE_SIZE_BYTES: .*memtableSizeBytes is "much", allowed: a size such as/,
  );
});

test('names the source of a setting that conflicts with another', async () => {
  const config = writeConfig('raft:\n  heartbeatTicks: 10\n  electionTicks: 12\n');
  assert.match(await configErrorOf(() => readSettings({ config })), /line 3: .*electionTicks is 12/);
});

test('every setting has its own environment variable, which accepts the default value', () => {
  const names = knownSettings().map(({ section, name }) => variableOf(section, name));
  assert.is(new Set(names).size, names.length);
  const environment: Record<string, string> = {};
  for (const { section, name, defaultValue } of knownSettings())
    if (defaultValue !== undefined) environment[variableOf(section, name)] = String(defaultValue);
  assert.equal(effectiveSettings([environmentSettings(environment)]).config, parseConfig({}));
});

test('reads a switch from an environment variable in the words that people use', async () => {
  const read = (text: string) =>
    effectiveSettings([environmentSettings({ KVORUM_MEMBERSHIP_BOOTSTRAP_WITH_MAJORITY: text })]).config
      .membership.bootstrapWithMajority;
  assert.equal(['true', 'Yes', ' 1', 'ON', 'false', 'no', '0', 'Off'].map(read), [
    true,
    true,
    true,
    true,
    false,
    false,
    false,
    false,
  ]);
  assert.match(await configErrorOf(() => read('maybe')), /KVORUM_MEMBERSHIP_BOOTSTRAP_WITH_MAJORITY/);
});

test('reports environment variables that look like misspelled settings, and ignores others', () => {
  const told = unknownVariables({
    KVORUM_LOG_LEVEL: 'warn',
    KVORUM_NODE_LOGLEVEL: 'warn',
    KVORUM_SERVER_CLIENT_LISTN: 'x',
    KVORUM_SERVICE_HOST: '10.0.0.1',
    KVORUM_PORT: 'tcp://10.0.0.1:7400',
    KVORUM_PORT_7400_TCP_ADDR: '10.0.0.1',
    KVORUM_DATA: './data',
    KVORUM_PASSWORD: 'x',
    KVORUM_NODE_LOG_LEVEL: 'warn',
    KVORUM_CERT_DIR: 'certs',
    KVORUM_AUDIT_DIR: 'audit',
    KVORUM_TLS_CA_FILE: 'ca.pem',
    LOG_LEVEL: 'warn',
  });
  assert.equal(told, [
    'KVORUM_LOG_LEVEL is not a known setting; did you mean KVORUM_NODE_LOG_LEVEL?',
    'KVORUM_NODE_LOGLEVEL is not a known setting; did you mean KVORUM_NODE_LOG_LEVEL?',
    'KVORUM_SERVER_CLIENT_LISTN is not a known setting; did you mean KVORUM_SERVER_CLIENT_LISTEN?',
    'KVORUM_CERT_DIR is not a known setting; did you mean KVORUM_CERTS_DIR?',
    'KVORUM_AUDIT_DIR is not a known setting; did you mean KVORUM_AUDIT_DIRECTORY?',
    'KVORUM_TLS_CA_FILE is not a known setting; did you mean KVORUM_TLS_TRUSTED_CA_FILE?',
  ]);
});

test('settings printed as YAML parse back to the same values', async () => {
  const settings = await readSettings({
    config: writeConfig('storage: { blockCacheBytes: 1GB, compactionRateBytes: 3000000 }'),
    etcdListen: 'none',
    listen: '[::1]:7400',
  });
  const again = effectiveSettings([
    readConfigFile(writeConfig(settingsAsYaml(settings, false), 'printed.yaml')),
  ]);
  assert.equal(again.config, settings.config);
  const given = effectiveSettings([
    readConfigFile(writeConfig(settingsAsYaml(settings, true), 'given.yaml')),
  ]);
  assert.equal(given.given, settings.given);
  assert.equal(settingsAsJson(settings, true)['server.etcdListen'], { value: 'none', from: '--etcd-listen' });
  const nothing = await readSettings({});
  assert.equal(
    effectiveSettings([readConfigFile(writeConfig(settingsAsYaml(nothing, true)))]).config,
    parseConfig({}),
  );
});

test('the generated configuration.md and errors.md match the output of `npm run docs`', () => {
  const written = (name: string): string =>
    readFileSync(new URL(`../../../../docs/reference/${name}.md`, import.meta.url), 'utf8');
  assert.is(written('configuration'), settingsPage());
  assert.is(written('errors'), errorsPage());
});

test('refuses a variable of the former section door', () => {
  assert.match(unknownVariables({ KVORUM_DOOR_CONSOLE: 'false' }).join(), 'use KVORUM_SERVER_CONSOLE');
});

test.run();
