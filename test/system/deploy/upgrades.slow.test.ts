/**
 * Runs `helm upgrade` against a real kube-apiserver. No controller runs, so the tests create the pods and
 * report which are ready.
 */
// needs: helm, kube-apiserver
import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import * as assert from 'uvu/assert';
import { silentLogger, startServer } from '../../../src/index.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { type ApiServer, startApiServer } from '../../transfer/etcd/api_server.ts';
import { ROOT } from '../docs/blocks.ts';
import { CHART } from './chart.ts';

const PODS = '/api/v1/namespaces/default/pods';
const SET = '/apis/apps/v1/namespaces/default/statefulsets/kvorum';
const binaries = requireBinaries(['helm', 'kube-apiserver']);

/** Resolves to Helm's error, or to an empty text. */
function run({ kubeconfig }: ApiServer, program: string, args: readonly string[]): Promise<string> {
  const cwd = temporaryDirectory();
  const env = { HOME: cwd, KUBECONFIG: kubeconfig, PATH: dirname(binaries!.helm) };
  return new Promise((resolve) =>
    execFile(program, args, { env, cwd }, (error, _, stderr) => resolve(error === null ? '' : stderr)),
  );
}

const upgrade = (api: ApiServer, values: string): Promise<string> =>
  run(api, binaries!.helm, ['upgrade', '--install', 'kvorum', CHART, '--set', `insecure=true,${values}`]);

async function setStatus(api: ApiServer, path: string, status: object): Promise<void> {
  await api.call('PUT', `${path}/status`, { ...JSON.parse(await api.call('GET', path)), status });
}

/** @param pods A letter for each pod: `r` is ready, `-` is not. */
async function report(api: ApiServer, pods: string): Promise<void> {
  for (const [at, letter] of [...pods].entries()) {
    const conditions = [{ type: 'Ready', status: letter === 'r' ? 'True' : 'False' }];
    await setStatus(api, `${PODS}/kvorum-${at}`, { conditions });
  }
  await setStatus(api, SET, { replicas: pods.length, readyReplicas: pods.replaceAll('-', '').length });
}

async function withApi(use: (api: ApiServer) => Promise<void>): Promise<void> {
  const server = { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0', etcdListen: 'none' };
  const node = await startServer({ path: temporaryDirectory(), config: { server }, logger: silentLogger });
  const flags = ['--disable-admission-plugins', 'ServiceAccount'];
  const api = await startApiServer(binaries!['kube-apiserver'], node.clientAddress, flags);
  await use(api).finally(async () => {
    await api.stop();
    await node.stop();
  });
}

if (binaries !== undefined) {
  test('refuses an upgrade only when its rollout would end a working majority', () =>
    withApi(async (api) => {
      const waits = Number(JSON.parse(await api.call('GET', '/version')).minor) >= 37;
      const spec = { containers: [{ name: 'node', image: 'none' }] };
      for (let at = 0; at < 5; at++)
        await api.call('POST', PODS, { metadata: { name: `kvorum-${at}` }, spec });
      const cases = {
        rrr: '',
        'rr-': '',
        '--r': '',
        '-rr': '0',
        'r-r': '1',
        '-rrrr': '',
        '-rrr-': '',
        '-r-rr': '0, kvorum-2',
      };
      for (const [pods, down] of Object.entries(cases)) {
        const size = `replicas=${pods.length}`;
        assert.is(await upgrade(api, `${size},allowOutage=true`), '');
        await report(api, pods);
        assert.is(await upgrade(api, `${size},rejoin={1}`), '', 'no pod is replaced');
        const error = await upgrade(api, `${size},image.tag=next`);
        if (down === '' || waits) assert.is(error, '', pods);
        else assert.match(error, `while kvorum-${down} is not ready`);
        assert.is(await upgrade(api, `${size},image.tag=next,allowOutage=true`), '');
      }
    }));

  test("checks the majority when the manual's steps return to an earlier revision", () =>
    withApi(async (api) => {
      const page = readFileSync(join(ROOT, 'docs/operations/kubernetes.md'), 'utf8');
      const steps = /^helm get values[^`]+/m.exec(page)?.[0].replace('deploy/helm/kvorum', CHART);
      assert.ok(steps, 'the manual has the steps');
      const goBack = () => run(api, '/bin/sh', ['-ec', steps]);
      const spec = { containers: [{ name: 'node', image: 'none' }] };
      for (let at = 0; at < 3; at++)
        await api.call('POST', PODS, { metadata: { name: `kvorum-${at}` }, spec });
      assert.is(await upgrade(api, 'image.tag=earlier,allowOutage=true'), '');
      assert.is(await upgrade(api, 'image.tag=later,allowOutage=true'), '');
      await report(api, '-rr');
      if (Number(JSON.parse(await api.call('GET', '/version')).minor) < 37)
        assert.match(await goBack(), 'while kvorum-0 is not ready');
      await report(api, 'rr-');
      assert.is(await goBack(), '');
      assert.match(await api.call('GET', SET), ':earlier"');
    }));

  test('takes a larger volume once the StatefulSet is deleted, as the manual says', () =>
    withApi(async (api) => {
      assert.is(await upgrade(api, 'persistence.size=10Gi'), '');
      assert.match(await upgrade(api, 'persistence.size=20Gi'), 'Forbidden');
      await api.call('DELETE', SET);
      assert.is(await upgrade(api, 'persistence.size=20Gi'), '');
      assert.match(await api.call('GET', SET), '"storage":"20Gi"');
    }));
}

test.run();
