/**
 * Moves a real kube-apiserver from etcd to Kvorum, back, and to Kvorum again, by the commands of
 * docs/operations/coming_from_etcd.md. The tests are steps of one story, and run in order.
 */
// needs: etcd, etcdctl, kube-apiserver
import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { promisify } from 'node:util';
import * as assert from 'uvu/assert';
import { requireBinaries, searchPath } from '../../support/binaries.ts';
import { freePorts } from '../../support/free_ports.ts';
import { Command, killAll, killOnExit, kvorum, serve, temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { eventually, until } from '../../support/waiting.ts';
import { blocksOf } from '../../system/docs/blocks.ts';
import { type ApiServer, type KubeList, startApiServer } from './api_server.ts';

const MAPS = '/api/v1/namespaces/default/configmaps';
const EVENTS = '/api/v1/namespaces/default/events';
const LIMIT_MS = 120_000;
/** Events are the leased keys. Frequent compaction leaves `compact_rev_key` for each move to carry. */
const FLAGS = ['--event-ttl', '20s', '--etcd-compaction-interval', '20s'];

const binaries = requireBinaries(['etcd', 'etcdctl', 'kube-apiserver']);
const folder = temporaryDirectory();
const [first, peer, hidden, second, secondPeer, back, backPeer] = (await freePorts(7)).map(
  (port) => `127.0.0.1:${port}`,
) as [string, string, string, string, string, string, string];
const portOf = (address: string): number => Number(address.split(':')[1]);

/** Returns the page's commands that contain `words`, with this test's addresses and folder. */
function fromPage(words: string, source = first): string[] {
  const lines = blocksOf('docs/operations/coming_from_etcd.md').flatMap(({ text }) => text.split('\n'));
  const found = lines.filter((line) => line.includes(words));
  assert.ok(found.length > 0, `the page has no command with ${words}`);
  return found.map((line) =>
    line
      .replace('10.0.0.1:2379', source)
      .replace('10.0.0.1:2380', peer)
      .replace('10.0.0.1:2479', hidden)
      .replace('10.0.0.2:7400', second)
      .replace('10.0.0.3:2379', back)
      .replace('etcd.db', join(folder, 'etcd.db'))
      .replace('./node', join(folder, 'node')),
  );
}

const kvorumArgs = (words: string, source?: string): string[] =>
  fromPage(words, source)[0]!.split(' ').slice(1);
const env = { PATH: searchPath(), ETCDCTL_API: '3' };
const shell = async (line: string): Promise<string> =>
  (await promisify(execFile)('bash', ['-o', 'pipefail', '-c', line], { env })).stdout;

function inBackground(line: string): ChildProcess {
  const child = spawn('bash', ['-c', `exec ${line}`], { env, stdio: 'ignore' });
  killOnExit(child.pid!);
  return child;
}

async function stop(child: ChildProcess | undefined): Promise<void> {
  if (child?.kill('SIGINT')) await once(child, 'exit');
}

async function startEtcd(name: string, client: string, peerAddress: string): Promise<ChildProcess> {
  const child = inBackground(
    `etcd --data-dir ${join(folder, name)} --initial-cluster default=http://${peerAddress} ` +
      `--listen-client-urls http://${client} --advertise-client-urls http://${client} ` +
      `--listen-peer-urls http://${peerAddress} --initial-advertise-peer-urls http://${peerAddress}`,
  );
  await eventually('etcd answers', () => shell(`etcdctl --endpoints ${client} endpoint health`), LIMIT_MS);
  return child;
}

let etcd: ChildProcess | undefined;
let node: Command | undefined;
let api: ApiServer;
let afterRestart: object;

const startOn = (store: string): Promise<ApiServer> =>
  startApiServer(binaries!['kube-apiserver'], store, FLAGS);
const addMap = (name: string): Promise<string> =>
  api.call('POST', MAPS, { metadata: { name }, data: { name } });
const addEvent = (name: string): Promise<string> =>
  api.call('POST', EVENTS, { metadata: { name }, involvedObject: { namespace: 'default' } });
const watchFromNow = async (path: string): Promise<readonly string[]> =>
  api.watch(path, (await api.list(path)).metadata.resourceVersion);

/** The lease of an event, as text because a number would lose digits. */
async function leaseOf(store: string, name: string): Promise<string | undefined> {
  const fields = await shell(`etcdctl --endpoints ${store} get /registry/events/default/${name} -w fields`);
  return /^"Lease" : ([1-9]\d*)$/m.exec(fields)?.[1];
}

/** Returns what a client of a running kube-apiserver sees of an interruption of its store. */
async function observe(name: string, interrupt: () => Promise<void>): Promise<object> {
  const [maps, events] = [await watchFromNow(MAPS), await watchFromNow(EVENTS)];
  await addMap(`${name}-before`);
  await addEvent(`${name}-event`);
  const { items } = await api.list(MAPS);
  const lease = await leaseOf(first, `${name}-event`);
  assert.ok(lease);
  await interrupt();
  assert.is(await leaseOf(first, `${name}-event`), lease);
  await api.whenReady();
  assert.equal((await eventually('a list', () => api.list(MAPS), LIMIT_MS)).items, items);
  await addMap(`${name}-after`);
  // An update is a compare-and-set on the revision from before.
  const old = items.find(({ metadata }) => metadata.name === `${name}-before`);
  await api.call('PUT', `${MAPS}/${name}-before`, { ...old, data: {} });
  await until(
    () => maps.length >= 3 && events.length >= 2,
    'the watches report, and the lease ends',
    LIMIT_MS,
  );
  const unnamed = (seen: readonly string[]): string[] => seen.map((line) => line.replace(`${name}-`, ''));
  return { maps: unnamed(maps), events: unnamed(events) };
}

async function assertWatchWorks(name: string): Promise<void> {
  const seen = await watchFromNow(MAPS);
  await addMap(name);
  await until(() => seen.length > 0, 'the watch reports', LIMIT_MS);
  assert.equal(seen, [`ADDED ${name}`]);
}

if (binaries !== undefined) {
  test('keeps watches open and leases running when etcd restarts, which is the yardstick', async () => {
    etcd = await startEtcd('etcd', first, peer);
    api = await startOn(first);
    await eventually('the default namespace', () => addMap('first'), LIMIT_MS);
    afterRestart = await observe('restart', async () => {
      await stop(etcd);
      etcd = await startEtcd('etcd', first, peer);
    });
    assert.equal(afterRestart, {
      maps: ['ADDED before', 'ADDED after', 'MODIFIED before'],
      events: ['ADDED event', 'DELETED event'],
    });
  });

  test('looks like a restart of etcd when Kvorum takes over from a snapshot', async () => {
    const afterMove = await observe('move', async () => {
      await stop(etcd);
      etcd = await startEtcd('etcd', hidden, peer);
      await shell(fromPage('snapshot save')[0]!);
      await stop(etcd);
      const restored = await kvorum(kvorumArgs('kvorum restore'), { limitMs: LIMIT_MS });
      assert.is(restored.status, 0, restored.stderr);
      node = new Command(kvorumArgs('kvorum serve'));
      await node.line(/"event":"listening"/, LIMIT_MS);
    });
    assert.equal(afterMove, afterRestart);
  });

  test('keeps the objects, but not their versions, when it goes back to etcd', async () => {
    const before = await api.list(MAPS);
    await addEvent('leased');
    await api.stop();
    etcd = await startEtcd('back', back, backPeer);
    // Leases still end, and the mirror must carry those deletions too.
    const mirror = inBackground(fromPage('make-mirror')[0]!);
    const sums = (): Promise<string[]> => Promise.all(fromPage('sha256sum').map(shell));
    await until(async () => new Set(await sums()).size === 1, 'the copy is equal', LIMIT_MS);
    await stop(mirror);
    await node?.stop();
    for (const line of fromPage(' del ')) await shell(line);
    api = await startOn(back);
    const after = await api.list(MAPS);
    const contents = ({ items }: KubeList): unknown =>
      items.map(({ metadata, data }) => [metadata.uid, data]);
    assert.equal(contents(after), contents(before));
    assert.not.equal(after.items, before.items);
    assert.equal((await api.list(EVENTS)).items, []);
    await assertWatchWorks('back');
  });

  test('keeps versions and leases when Kvorum follows a running etcd until the switch', async () => {
    await serve({ data: join(folder, 'second'), clientPort: portOf(second), peerPort: portOf(secondPeer) });
    const following = new Command(kvorumArgs('kvorum import', back));
    await until(() => following.stderr.includes('following'), 'the import follows', LIMIT_MS);
    await addMap('followed');
    await addEvent('followed');
    const { items } = await api.list(MAPS);
    const lease = await leaseOf(back, 'followed');
    assert.ok(lease);
    await api.stop();
    const ended = await following.stop('SIGINT');
    assert.is(ended.status, 0, ended.stderr);
    await stop(etcd);
    assert.is(await leaseOf(second, 'followed'), lease);
    api = await startOn(second);
    assert.equal((await api.list(MAPS)).items, items);
    await assertWatchWorks('switched');
    await until(async () => (await api.list(EVENTS)).items.length === 0, 'the lease ends', LIMIT_MS);
  });

  test('lets kube-apiserver list from its cache when the reported version promises progress requests', async () => {
    const cachedLists = async (): Promise<number> => {
      const metric =
        /^apiserver_watch_cache_consistent_read_total\{fallback="false".*"configmaps",success="true"\} (\d+)/m;
      return Number(metric.exec(await api.call('GET', '/metrics'))?.[1] ?? 0);
    };
    const before = await cachedLists();
    // After a write to another resource, only a progress response tells the cache that it is current.
    await addEvent('elsewhere');
    await api.list(MAPS);
    assert.ok((await cachedLists()) > before);
  });
}

test.after(killAll);

test.run();
