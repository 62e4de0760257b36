/** Tests which files nodes and clients take from `--certs-dir`. */
import { readdirSync, rmSync } from 'node:fs';
import { basename, join } from 'node:path';
import * as assert from 'uvu/assert';
import {
  initFolder,
  issueForClient,
  issueForNode,
} from '../../../src/cli/certificates/certificate_folder.ts';
import type { NodeFacts } from '../../../src/cli/config/folder_settings.ts';
import { readSettings, type SettingOptions } from '../../../src/cli/config/setting_options.ts';
import { type GlobalOptions, resolveCredentials, tlsOf } from '../../../src/cli/endpoints.ts';
import { parseMembers } from '../../../src/cli/serve.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import { singleNodeIdentity } from '../../../src/node/directory/bootstrap.ts';
import { writeIdentity } from '../../../src/node/directory/identity.ts';
import { NodeDisk } from '../../../src/storage/disk/node_disk.ts';
import { failureOf, failureOfSync } from '../../support/outcomes.ts';
import { temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';

async function newFolder(): Promise<string> {
  const folder = temporaryDirectory();
  await initFolder(folder, { cluster: 'shop', hosts: ['db9'] });
  return folder;
}
function remove(folder: string, pattern: RegExp): void {
  for (const name of readdirSync(folder)) if (pattern.test(name)) rmSync(join(folder, name));
}
const chosen = async (folder: string, options: SettingOptions, node: NodeFacts = {}): Promise<string> =>
  basename((await readSettings(options, folder, node)).config.peerTls.certFile!);

test('configures TLS, tokens and audit from the certificate directory unless overridden', async () => {
  const folder = await newFolder();
  const { config } = await readSettings({}, folder, { data: 'one' });
  assert.equal([config.tls.trustedCaFile, config.peerTls.cluster], [join(folder, 'ca.pem'), 'shop']);
  assert.match(config.auth.token, /^jwt,priv-key=.*token-key\.pem,pub-key=.*token-pub\.pem,/);
  assert.equal(
    [config.audit.directory, config.audit.signKeyFile],
    [join('one', 'audit'), join(folder, 'audit-key.pem')],
  );
  const named = (await readSettings({ auditDir: 'log', authToken: 'simple' }, folder, { data: 'one' }))
    .config;
  assert.equal([named.audit.directory, named.auth.token], ['log', 'simple']);
});

test('picks the node certificate by host and ID when the directory has several', async () => {
  const folder = await newFolder();
  for (const id of [1, 2]) await issueForNode(folder, { id, hosts: [`db${id}`, 'localhost'] });
  await issueForNode(folder, { hosts: ['db3'] });
  const members = parseMembers('1=db1:2/db1:1,2=db2:2/db2:1');
  assert.is(await chosen(folder, { listen: 'localhost:1' }), 'node-1.pem');
  assert.is(await chosen(folder, { listen: 'localhost:1' }, { isJoining: true }), 'node-shared.pem');
  assert.is(await chosen(folder, { listen: 'db2:1' }, { isJoining: true }), 'node-2.pem');
  assert.is(await chosen(folder, { advertise: 'db3:1' }, { isJoining: true }), 'node-db3.pem');
  assert.is(await chosen(folder, { listen: 'db9:1' }), 'node-shared.pem');
  assert.is(await chosen(folder, { peerListen: 'db2:2' }, { founders: { members } }), 'node-2.pem');
  const data = temporaryDirectory();
  const identity = singleNodeIdentity(realPorts().random, members[0]!, 'tables');
  await writeIdentity(new NodeDisk(), data, { ...identity, nodeId: 2 });
  assert.is(await chosen(folder, { listen: 'localhost:1' }, { data }), 'node-2.pem');
});

test('enables only TLS from a certificate directory without keys, and reports missing or ambiguous files', async () => {
  const folder = await newFolder();
  remove(folder, /^(?!ca)/);
  assert.match(
    (await failureOf(chosen(folder, {}))).message,
    /no certificate and key for node 1.*certs node/,
  );
  for (const id of [1, 2]) await issueForNode(folder, { id });
  const { config } = await readSettings({}, folder, { data: 'one' });
  assert.is(config.tls.certFile, join(folder, 'node-1.pem'));
  assert.equal([config.auth.token, config.audit.directory], ['simple', undefined]);
  assert.match((await failureOf(chosen(folder, {}, { isJoining: true }))).message, 'has 2 certificates');
  assert.match((await failureOf(chosen(join(folder, 'typo'), {}))).message, /can't be read.*certs init/);
});

test("picks the user's client certificate, else the only one, else root's", async () => {
  const certsDir = await newFolder();
  const shown = (options: GlobalOptions = {}): string => basename(tlsOf({ certsDir, ...options })!.certFile!);
  for (const name of ['Ann', 'key']) await issueForClient(certsDir, name, undefined);
  assert.equal([shown(), shown({ cert: 'a', key: 'b' })], ['client-root.pem', 'a']);
  assert.match(shown({ user: 'Ann' }), /^client-Ann-/);
  assert.equal(await resolveCredentials({ certsDir, user: 'Ann' }), {});
  assert.equal(await resolveCredentials({ certsDir, user: 'Ann:x' }), { user: 'Ann', password: 'x' });
  remove(certsDir, /^client-root/);
  assert.match(failureOfSync(shown).message, 'certificates of 2 users');
  remove(certsDir, /^client-Ann/);
  assert.is(shown(), 'client-key.pem');
  assert.match(failureOfSync(() => shown({ certsDir: '' })).message, '--certs-dir is empty');
});

test.run();
