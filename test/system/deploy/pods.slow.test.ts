/**
 * Tests a cluster's lifecycle on emulated Kubernetes, with the image's command and the manifests'
 * environment. The initial members start together. Then one pod crashes, one is stopped, one joins and one
 * loses its volume.
 */
// needs: helm
// waits: for elections, for clients that are given time to leave, and for new members to catch up
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { StatefulSet } from 'kubernetes-types/apps/v1.js';
import * as assert from 'uvu/assert';
import { initFolder } from '../../../src/cli/certificates/certificate_folder.ts';
import { connect } from '../../../src/index.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { statusOf, temporaryDirectory, whenTestEnds } from '../../support/processes.ts';
import { skipUnlessLoopbackRange } from '../../support/skip.ts';
import { test } from '../../support/suite.ts';
import { eventually } from '../../support/waiting.ts';
import { type Manifest, parseManifests, ROOT, render } from './chart.ts';
import { type Image, makeImage } from './image.ts';
import { Pod, writeSecret } from './pod.ts';

const PLAIN_MANIFESTS_PATH = join(ROOT, 'deploy/kubernetes/kvorum.yaml');

const JOIN_ENDPOINT = 'kvorum.stores.svc:7400';

interface Cluster {
  readonly pods: readonly Pod[];
  readonly image: Image;
  /** The directory that holds the config maps and secrets that pods mount. */
  readonly files: string;
  readonly graceMs: number;
  mayJoin(pod: Pod): void;
}

function clusterOf(manifests: readonly Manifest[], count: number): Cluster {
  const set = manifests.find(({ kind }) => kind === 'StatefulSet') as StatefulSet;
  const image = makeImage();
  whenTestEnds(() => rmSync(image.root, { recursive: true, force: true }));
  const files = join(image.root, 'mounts');
  for (const { metadata, data } of manifests.filter(({ kind }) => kind === 'ConfigMap')) {
    mkdirSync(join(files, metadata.name), { recursive: true });
    for (const [name, text] of Object.entries(data as Record<string, string>))
      writeFileSync(join(files, metadata.name, name), text);
  }
  const network = `127.${1 + Math.floor(Math.random() * 250)}.${Math.floor(Math.random() * 250)}`;
  const address = (pod: number): string => `${network}.${pod + 1}`;
  return {
    pods: Array.from({ length: count }, (_, number) => new Pod({ image, set, files, address }, number)),
    image,
    files,
    graceMs: set.spec!.template.spec!.terminationGracePeriodSeconds! * 1_000,
    mayJoin: (pod) => writeFileSync(join(files, 'kvorum-join', pod.name), `${JOIN_ENDPOINT}\n`),
  };
}

async function waitUntilReady(pod: Pod): Promise<void> {
  const isReady = async (): Promise<true | undefined> =>
    (await pod.probe('/readyz'))?.[0] === 200 ? true : undefined;
  await eventually(`${pod.name} is ready`, isReady).catch(async (error) => {
    const probes = await pod.probe('/readyz');
    throw new Error(`${error.message}\n${probes?.[1]}\n${pod.output}`);
  });
}

test('a cluster keeps accepting writes through the lifecycle events of its Kubernetes pods', async () => {
  const helm = requireBinaries(['helm'])?.helm;
  if (helm === undefined || (await skipUnlessLoopbackRange())) return;
  const { pods, graceMs, mayJoin } = clusterOf(render(helm, { tls: {}, insecure: true }), 4);
  const [first, second, third, fourth] = pods as [Pod, Pod, Pod, Pod];
  const founders = [first, second, third];
  const endpoints = founders.map(({ address }) => `${address}:7400`);

  for (const pod of founders) pod.start();
  for (const pod of founders) await waitUntilReady(pod);

  await using store = await connect({ endpoints });
  let writes = 0;
  let isWriting = true;
  const writing = (async () => {
    while (isWriting) {
      await store.put(`key-${writes}`, 'value');
      writes++;
    }
  })();
  const moreWrites = async (): Promise<void> => {
    const before = writes;
    await eventually('writes go on', () => (writes > before + 10 ? true : undefined));
  };

  await moreWrites();
  second.signal('SIGKILL');
  await second.ended;
  second.start();
  await waitUntilReady(second);

  const { leader } = (await statusOf(endpoints))[0]!;
  const leading = founders[leader - 1]!;
  leading.signal('SIGTERM');
  // The kubelet ends a pod that hangs.
  const kill = setTimeout(() => leading.signal('SIGKILL'), graceMs).unref();
  await eventually('it is unready first', async () => {
    const [status, text] = (await leading.probe('/readyz'))!;
    return status === 503 && /^\[-\]shutdown failed/m.test(text) ? true : undefined;
  });
  assert.equal(await leading.probe('/livez'), [200, 'ok\n']);
  await moreWrites();
  assert.is(await leading.ended.finally(() => clearTimeout(kill)), 0, leading.output);
  leading.start();
  await waitUntilReady(leading);

  fourth.start();
  assert.is(await fourth.ended, 1, 'nobody has told it to join');
  assert.match(fourth.output, /not an initial member/);
  mayJoin(fourth);
  fourth.start();
  await waitUntilReady(fourth);
  await eventually('it votes', async () => {
    const own = (await statusOf([`${fourth.address}:7400`])).find(({ id }) => id === 4);
    return own?.role === 'follower' ? true : undefined;
  });

  second.signal('SIGTERM');
  await second.ended;
  second.loseVolume();
  second.start();
  assert.is(await second.ended, 1);
  assert.match(second.output, /MEMBER_STATE_LOST/);
  const removed = await fetch(`http://${first.address}:7400/v1/members/2`, { method: 'DELETE' });
  assert.ok(removed.ok, await removed.text());
  second.loseVolume();
  mayJoin(second);
  second.start();
  await waitUntilReady(second);
  assert.is(
    (await statusOf([`${second.address}:7400`])).find(({ endpoints: [own] }) => own?.startsWith(second.name))
      ?.id,
    5,
  );

  const scaledDown = await fetch(`http://${first.address}:7400/v1/members/4`, { method: 'DELETE' });
  assert.ok(scaledDown.ok, await scaledDown.text());
  assert.is(await fourth.ended, 0, fourth.output);

  await moreWrites();
  isWriting = false;
  await writing;
  assert.is(await store.count(), writes, 'no write failed, none was lost');
  for (const pod of pods) pod.signal('SIGKILL');
});

test("the plain manifests run with the manual's certificate, including a pod that joins later", async () => {
  if (await skipUnlessLoopbackRange()) return;
  const manifests = parseManifests(readFileSync(PLAIN_MANIFESTS_PATH, 'utf8'));
  const { pods, image, files, mayJoin } = clusterOf(manifests, 4);
  const folder = temporaryDirectory();
  await initFolder(folder, { hosts: ['*.kvorum-peers.stores.svc', 'kvorum.stores.svc'] });
  const read = (stem: string): string => readFileSync(join(folder, `${stem}.pem`), 'utf8');
  writeSecret(
    join(files, 'kvorum-tls'),
    {
      'ca.crt': read('ca'),
      'tls.crt': read('node-shared'),
      'tls.key': read('node-shared-key'),
      'revoked.pem': read('revoked'),
    },
    image.user,
  );
  mayJoin(pods[3]!);
  for (const group of [pods.slice(0, 3), pods.slice(3)]) {
    for (const pod of group) pod.start();
    for (const pod of group) await waitUntilReady(pod);
  }
  const endpoints = pods.map(({ address }) => `${address}:7400`);
  await connect({ endpoints, timeoutMs: 1_000 }).then(
    () => assert.unreachable('clients need TLS'),
    () => undefined,
  );
  const [cert, key] = [read('client-root'), read('client-root-key')];
  await using store = await connect({
    endpoints,
    tls: { ca: read('ca'), cert, key, serverName: 'kvorum.stores.svc' },
  });
  await store.put('a', 'b');
  for (const pod of pods) pod.signal('SIGKILL');
});

test.run();
