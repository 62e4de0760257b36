/**
 * Defines the fixture `level_5` of releases from 0.6.0 on. Its directories are a store with counted garbage,
 * a reclaimed one, a salvaged one, and three members with the addresses of a custom transport. `fillLevel5`
 * runs with the release's build, and the checks with later ones.
 */
import { cpSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { silentLogger } from '../../src/foundation/observability/logger.ts';
import { open, type PeerTransport, type Server, type Store, startServer } from '../../src/index.ts';
import { NodeDisk } from '../../src/storage/disk/node_disk.ts';
import { CountsFile } from '../../src/storage/engine/counts_file.ts';
import { readManifest } from '../../src/storage/tables/format/manifest.ts';
import { type InMemoryNetwork, memoryNetwork } from '../../src/transports.ts';
import { kvorum } from '../support/processes.ts';
import { until } from '../support/waiting.ts';
import { contentOf, stateOf } from './content.ts';
import { filesOf } from './kept_files.ts';
import { STORES } from './kinds.ts';

export interface Library {
  readonly open: typeof open;
  readonly startServer: typeof startServer;
}

const config = { storage: STORES.killed };
const NAMES = ['a', 'b', 'c'];
const SECRET = 'a secret';
const WAIT_MS = 60_000;

const addressOf = (name: string): string => `kept+v1://${name}:7/raft?x=1`;

function customTransport(network: InMemoryNetwork, name: string): PeerTransport {
  const inner = network.transport(name);
  return {
    address: addressOf(name),
    listen: (accept) => inner.listen(accept),
    dial: (address, ...rest) => inner.dial(`memory://${new URL(address).hostname}`, ...rest),
  };
}

const serverOptions = (path: string, transport: PeerTransport) => ({
  path,
  transport,
  logger: silentLogger,
  config: { ...config, server: { clientListen: '127.0.0.1:0' } },
});

/** Starts a single node and gives it a custom address, which needs level 5. */
export async function serveAtCustomAddress(
  library: Library,
  path: string,
  network = memoryNetwork(),
): Promise<Server> {
  const server = await library.startServer(serverOptions(path, customTransport(network, 'a')));
  await server.whenLed(WAIT_MS);
  await server.service.memberUpdate(server.nodeId, addressOf('a'));
  return server;
}

async function membersOf({ clientAddress }: Server): Promise<string[]> {
  const response = await fetch(`http://${clientAddress}/v1/members`);
  const { members } = (await response.json()) as { members: { peerAddress: string; role: string }[] };
  return members.map(({ peerAddress, role }) => `${peerAddress} ${role}`);
}
const VOTERS = NAMES.map((name) => `${addressOf(name)} voter`);

/** Flushes, and keeps the revisions that follow `revision`. */
const flush = (store: Store, revision: number) => store.maintenance.compact(revision, { physical: true });

/** Leaves deleted values in the tables: over 1 MiB, the step of the counts, but too few for a merge. */
async function fillWithGarbage(store: Store): Promise<void> {
  const keys = Array.from({ length: 200 }, (_, i) => `g/${i}`);
  const isSecret = (key: string): boolean => key.endsWith('44');
  const textOf = (key: string): string => (isSecret(key) ? ''.padEnd(600_000, SECRET) : ''.padEnd(400, key));
  const written = await store.batch(keys.map((key) => ({ type: 'put', key, value: textOf(key) })));
  await flush(store, written.revision);
  await store.batch(keys.filter(isSecret).map((key) => ({ type: 'delete', key })));
  await store.maintenance.compact((await store.put('last', 'x')).revision);
  // These fill the memtable. A physical compaction would also merge the garbage away.
  for (let i = 0; i < 6; i++) await store.put(`filler/${i}`, new Uint8Array(250_000));
}

const hasSecret = (path: string): boolean =>
  Object.values(filesOf(path)).some((base64) => Buffer.from(base64, 'base64').includes(SECRET));

async function countedGarbageBytes(path: string): Promise<number | undefined> {
  const disk = new NodeDisk();
  const counts = await CountsFile.open(disk, path, (error) => assert.unreachable(String(error)));
  return counts.savedFor((await readManifest(disk, `${path}/tree`))!.applied!)?.hiddenBytes;
}

function damage(path: string, text: string): void {
  const folder = join(path, 'tree/tables');
  const files = readdirSync(folder).filter((name) => readFileSync(join(folder, name)).includes(text));
  assert.is(files.length, 1, text);
  const bytes = readFileSync(join(folder, files[0]!));
  bytes.write('?', bytes.indexOf(text));
  writeFileSync(join(folder, files[0]!), bytes);
}

/** Loses a newest value, an older value and a block of keys, which leaves marks and filler blocks. */
async function makeSalvaged(library: Library, main: string, path: string): Promise<void> {
  const store = await library.open({ path, config });
  for (const round of [0, 1]) {
    const puts = (kind: string, count: number, size: number) =>
      Array.from({ length: count }, (_, i) => `${kind}/${100 + i}`)
        .filter((_, i) => round === 0 || i % 4 === 0)
        .map((key) => ({ type: 'put', key, value: `${key} of round ${round}`.padEnd(size, '.') }) as const);
    const { revision } = await store.batch([...puts('k', 100, 100), ...puts('v', 24, 2_000)]);
    await flush(store, revision - 1);
  }
  await store.close();
  for (const text of ['v/120 of round 1', 'v/108 of round 0', 'k/151 of round 0']) damage(path, text);
  const { status, stderr } = await kvorum(['check', '--salvage', path], { main });
  assert.is(status, 0, stderr);
}

/** Makes the directories below `root`, and returns what each holds. `main` is the release's command. */
export async function fillLevel5(
  library: Library,
  main: string,
  root: string,
  scratch: string,
): Promise<Record<string, unknown>> {
  const content: Record<string, unknown> = {};
  {
    await using store = await library.open({ path: join(root, 'counted'), config });
    await fillWithGarbage(store);
    await until(async () => ((await countedGarbageBytes(join(root, 'counted'))) ?? 0) > 0);
    content['counted'] = await contentOf(store);
  }
  {
    await using store = await library.open({ path: join(root, 'reclaimed'), config });
    await fillWithGarbage(store);
    assert.ok((await store.maintenance.reclaim()).complete);
    await store.put('after the reclaim', 'x');
    content['reclaimed'] = await contentOf(store);
  }
  await makeSalvaged(library, main, join(root, 'salvaged'));
  {
    cpSync(join(root, 'salvaged'), join(scratch, 'salvaged'), { recursive: true });
    await using store = await library.open({ path: join(scratch, 'salvaged'), config });
    content['salvaged'] = await stateOf(store);
  }

  const network = memoryNetwork();
  const first = await serveAtCustomAddress(library, join(root, 'a'), network);
  const servers = [first];
  for (const name of NAMES.slice(1)) {
    const options = serverOptions(join(root, name), customTransport(network, name));
    servers.unshift(await library.startServer({ ...options, join: first.clientAddress }));
    // The tables then hold one configuration, and the log another.
    if (name === 'b') await fillWithGarbage(first.store);
  }
  await until(async () => String(await membersOf(first)) === String(VOTERS), 'three voters', WAIT_MS);
  await first.store.put('of three members', 'x');
  content['cluster'] = await contentOf(first.store);
  for (const server of servers) await server.stop();
  return content;
}

export async function checkLevel5Stores(root: string, content: Record<string, unknown>): Promise<void> {
  assert.ok((await countedGarbageBytes(join(root, 'counted')))! > 0, 'the counts are read');
  assert.ok(hasSecret(join(root, 'counted')));
  for (const name of ['counted', 'reclaimed', 'salvaged']) {
    const path = join(root, name);
    {
      await using store = await open({ path, config });
      assert.equal(await (name === 'salvaged' ? stateOf : contentOf)(store), content[name], name);
      if (name === 'salvaged') {
        const found = await Promise.all(['v/120', 'k/151', 'v/108'].map((key) => store.get(key)));
        assert.equal(
          found.map((value) => value?.length),
          [undefined, undefined, 2_000],
        );
      }
      // A reclaim reads and rewrites every table.
      const before = await stateOf(store);
      assert.ok((await store.maintenance.reclaim()).complete, name);
      assert.equal(await stateOf(store), before, name);
    }
    assert.not.ok(hasSecret(path), name);
  }
}

export async function checkLevel5Cluster(root: string, content: Record<string, unknown>): Promise<void> {
  const network = memoryNetwork();
  const servers = await Promise.all(
    NAMES.map((name) => startServer(serverOptions(join(root, name), customTransport(network, name)))),
  );
  try {
    const first = servers[0]!;
    await first.whenLed(WAIT_MS);
    assert.equal(await membersOf(first), VOTERS);
    assert.equal(await contentOf(first.store), content['cluster']);
    await first.store.put('of this release', 'x');
    for (const { store } of servers) assert.ok(await store.get('of this release'));
  } finally {
    await Promise.all(servers.map((server) => server.stop()));
  }
}
