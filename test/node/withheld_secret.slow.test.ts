/** Tests that the token secret stays on the nodes: no snapshot and no page of the log contains it. */
import { randomBytes } from 'node:crypto';
import { buffer } from 'node:stream/consumers';
import * as assert from 'uvu/assert';
import { HistoryAnchor } from '../../src/backup/archiver/history_anchor.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { connect, open, type Server, silentLogger } from '../../src/index.ts';
import type { PlainCommand } from '../../src/kv/model/command.ts';
import type { KvorumNode } from '../../src/node/node.ts';
import { startServerOn } from '../../src/server/start_server.ts';
import { INTERNAL_IDENTITY } from '../../src/service/identity.ts';
import { NodeDisk } from '../../src/storage/disk/node_disk.ts';
import type { LogPage } from '../../src/wire/client/log_page_codec.ts';
import { decodeCommand, encodeCommand } from '../../src/wire/commands/command_codec.ts';
import { decodeEntry } from '../../src/wire/commands/entry_codec.ts';
import { EMPTY_LINEAGE } from '../../src/wire/messages/lineage.ts';
import { base64 } from '../support/bytes.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

const ROOT = { user: 'root', password: 'password of root' };
const headers = { authorization: `Basic ${base64(`${ROOT.user}:${ROOT.password}`)}` };

type Member = Server & { readonly node: KvorumNode };

async function start(path = temporaryDirectory()): Promise<Member> {
  const config = { server: { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' } };
  const machine = { ports: realPorts(), disk: new NodeDisk() };
  const { server, node } = await startServerOn(machine, { path, logger: silentLogger, config });
  await server.whenLed(30_000);
  return Object.assign(server, { node });
}

/** Enables authentication, and returns the secret. */
async function secure(server: Member): Promise<Buffer> {
  await server.store.auth.addUser(ROOT.user, ROOT.password);
  await server.store.auth.grantRole(ROOT.user, 'root');
  await server.store.auth.enable();
  return secretOf(server);
}

const secretOf = ({ node }: Member): Buffer => Buffer.from(node.parts.storage.stateMachine.auth.secret);

const pageOf = ({ service }: Member, from: number, reader = 'archive'): Promise<LogPage> =>
  service.archiveLog(
    { from, archived: 0, maxBytes: 2 ** 20, waitMs: 0, reader },
    { identity: INTERNAL_IDENTITY },
  );

/** Asserts that the log has the secrets, and that its pages have the same commands without them. */
async function assertWithheldFromLog(server: Member, secrets: readonly Buffer[]): Promise<void> {
  for (const reader of ['archive', '']) {
    const { entries } = await pageOf(server, 1, reader);
    const logged = server.node.parts.storage.log.entries(1, entries.length + 1, 2 ** 20);
    for (const secret of secrets) {
      const at = logged.findIndex(({ data }) => Buffer.from(data).includes(secret));
      assert.ok(at >= 0, 'the log keeps the secret');
      assert.not(Buffer.concat(entries.map(({ data }) => data)).includes(secret));
      assert.is(entries[at]!.data.length, logged[at]!.data.length);
      decodeEntry(entries[at]!.data, (command) => decodeCommand(command));
    }
  }
}

async function snapshotOverEtcd(address: string): Promise<Buffer> {
  const login = await fetch(`http://${address}/v1/login`, { method: 'POST', headers });
  const { token } = (await login.json()) as { token: string };
  const request = { method: 'POST', headers: { authorization: token }, body: '{}' };
  const lines = await (await fetch(`http://${address}/v3/maintenance/snapshot`, request)).text();
  const blobOf = (line: string): Buffer => Buffer.from(JSON.parse(line).result.blob, 'base64');
  return Buffer.concat(lines.trim().split('\n').map(blobOf));
}

function assertWithheld(snapshots: Readonly<Record<string, Buffer>>, secret: Buffer): void {
  for (const [source, snapshot] of Object.entries(snapshots)) {
    assert.ok(snapshot.includes(ROOT.user), `${source} has the users`);
    assert.not(snapshot.includes(secret), `${source} has the secret`);
  }
}

test('keeps the secret out of a snapshot when any API or a stopped directory gives it', async () => {
  const path = temporaryDirectory();
  let secret: Buffer;
  {
    await using server = await start(path);
    secret = await secure(server);
    const address = server.clientAddress;
    await using client = await connect({ endpoints: [address], ...ROOT });
    const snapshots = {
      member: await buffer((await server.store.snapshot()).chunks),
      client: await buffer((await client.snapshot()).chunks),
      rest: await buffer((await fetch(`http://${address}/v1/snapshot`, { headers })).body!),
      etcd: await snapshotOverEtcd(address),
    };
    assertWithheld(snapshots, secret);
    assert.equal(secretOf(server), secret);
  }
  await using store = await open({ path, logger: silentLogger });
  assertWithheld({ directory: await buffer((await store.snapshot()).chunks) }, secret);
});

test('keeps each secret out of the pages of the log when a replica follows its rotations', async () => {
  await using server = await start();
  const secrets = [await secure(server)];
  await using root = await connect({ endpoints: [server.clientAddress], ...ROOT });
  await using replica = await open({ join: server.clientAddress, joinAs: ROOT, memory: true });
  for (const { auth } of [root, server.store]) {
    await auth.rotate();
    secrets.push(secretOf(server));
  }
  await assertWithheldFromLog(server, secrets);
  await server.store.put('after', 'the rotations');
  assert.is((await replica.getEntry('after', { level: 'linearizable' }))?.version, 1);
});

test('keeps the secret out of the pages of the log when an import from etcd sets it', async () => {
  await using server = await start();
  const secret = randomBytes(32);
  const source = { clusterId: 1n, revision: 1, compactRevision: 0, settledRevision: 0, enablesAuth: true };
  const accounts = [
    { type: 'userAdd', user: 'root', passwordHash: undefined },
    { type: 'userGrantRole', user: 'root', role: 'root' },
  ] as const;
  const [from, to] = [0, 2].map((revision) => ({ revision, sub: 0 }));
  const steps: PlainCommand[] = [
    { type: 'import', run: 1, step: 'begin', source, accounts },
    { type: 'import', run: 1, step: 'changes', from: from!, to: to!, changes: [] },
    { type: 'import', run: 1, step: 'finish', secret },
  ];
  for (const step of steps) assert.is((await server.service.write(encodeCommand(step))).type, 'done');
  assert.equal(secretOf(server), secret);
  await assertWithheldFromLog(server, [secret]);
});

test('continues an archive when its last entry has the secret, as earlier releases sent it', async () => {
  await using server = await start();
  const secret = await secure(server);
  const { clusterId, appliedIndex } = await pageOf(server, 1);
  const logged = server.node.parts.storage.log.entries(1, appliedIndex + 1, 2 ** 20);
  const { index, term, data } = logged.find((entry) => Buffer.from(entry.data).includes(secret))!;
  const verdictFor = (archived: Uint8Array) => {
    const point = { clusterId, index, term, lineage: EMPTY_LINEAGE, witness: { index, data: archived } };
    return new HistoryAnchor(point).compare((from) => pageOf(server, from));
  };
  assert.is(await verdictFor(data), 'same');
  const atAnotherTime = Uint8Array.from(data, (byte, at) => (at === 1 ? byte ^ 1 : byte));
  assert.is(await verdictFor(atAnotherTime), 'other');
});

test.run();
