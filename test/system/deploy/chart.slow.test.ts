/**
 * Tests the Helm chart and the plain manifests. They must be valid for several sets of values, match the
 * Kubernetes types, agree with each other and avoid settings that break Raft clusters.
 */
// needs: helm
import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Deployment, StatefulSet } from 'kubernetes-types/apps/v1.js';
import type { EnvVar, PodSpec } from 'kubernetes-types/core/v1.js';
import * as assert from 'uvu/assert';
import { parse } from 'yaml';
import { unknownVariables } from '../../../src/cli/config/effective_settings.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { CHART, type Manifest, parseManifests, ROOT, render, runHelm, typeErrors } from './chart.ts';

const PLAIN_MANIFESTS_PATH = 'deploy/kubernetes/kvorum.yaml';
/** Matches Helm's own comments and labels, which do not belong in the plain manifests. */
const HELM_METADATA = /^(?:# Source: .*|.*app\.kubernetes\.io\/managed-by: Helm|.*helm\.sh\/chart: .*)\n/gm;

const DIGEST = `sha256:${'a'.repeat(64)}`;
const mounted = (name: string): object => ({
  extraVolumes: [{ name, secret: { secretName: name } }],
  extraVolumeMounts: [{ name, mountPath: `/${name}` }],
});

const FULL_VALUES = {
  image: { repository: 'registry:5000/kvorum', digest: DIGEST },
  ...mounted('keys'),
  podSecurityContext: { runAsUser: 1234, runAsGroup: null, fsGroup: null },
  replicas: 5,
  rejoin: [1],
  settings: { node: { historyHours: 24 } },
  extraEnv: [{ name: 'KVORUM_NODE_LOG_LEVEL', value: 'debug' }],
  tls: { clients: { secret: 'store-tls', clientCertAuth: false }, peers: { secret: 'peer-tls' } },
  clientsLogIn: true,
  joinAs: { secret: 'joining' },
  imagePullSecrets: [{ name: 'registry' }],
  persistence: { storageClass: 'fast' },
  networkPolicy: { clients: [{ podSelector: {} }], metrics: [{ namespaceSelector: {} }] },
  metrics: {
    serviceMonitor: { enabled: true },
    prometheusRule: { enabled: true, labels: { team: 'a' }, runbookPrefix: 'https://wiki/' },
  },
  backup: {
    enabled: true,
    to: 's3://bucket/store',
    credentialsSecret: 'aws',
    claim: 'backups',
    encryptKeySecret: 'key',
    userSecret: 'archiver',
    serviceAccountName: 'bucket-writer',
    extraEnv: [{ name: 'AWS_CA_BUNDLE', value: '/authority/ca.crt' }],
    ...mounted('authority'),
  },
  nodeSelector: { disk: 'ssd' },
  tolerations: [{ key: 'store', operator: 'Exists' }],
  priorityClassName: 'stores',
  podAnnotations: { a: 'b' },
};
const SMALL_VALUES = {
  founders: 1,
  replicas: 1,
  fullnameOverride: 'store',
  networkPolicy: { enabled: false },
  podDisruptionBudget: { enabled: false },
  resources: { limits: null, requests: { memory: '512Mi' } },
};

const helm = requireBinaries(['helm'])?.helm;

function findManifest(manifests: readonly Manifest[], kind: string, name: string): Manifest {
  const found = manifests.find((one) => one.kind === kind && one.metadata.name === name);
  assert.ok(found, `${kind} ${name}`);
  return found!;
}

const nodesOf = (manifests: readonly Manifest[], name = 'kvorum'): StatefulSet =>
  findManifest(manifests, 'StatefulSet', name) as StatefulSet;

const archiverOf = (manifests: readonly Manifest[]): PodSpec =>
  (findManifest(manifests, 'Deployment', 'kvorum-backup') as Deployment).spec!.template.spec!;

const variablesOf = (set: StatefulSet): EnvVar[] => set.spec!.template.spec!.containers[0]!.env!;

test('the Helm chart renders valid manifests with known settings for several sets of values', () => {
  if (helm === undefined) return;
  const rendered = [{}, FULL_VALUES, SMALL_VALUES].map((values) => {
    const lint = runHelm(helm, 'lint', values);
    assert.is(lint.status, 0, lint.output);
    return render(helm, values);
  });
  assert.is(typeErrors(rendered.flat()), '');
  for (const manifests of rendered) {
    const given = variablesOf(nodesOf(manifests, manifests === rendered[2] ? 'store' : 'kvorum'));
    const variables = Object.fromEntries(given.map(({ name, value }) => [name, value ?? '']));
    assert.equal(unknownVariables(variables), []);
    assert.is(Object.keys(variables).length, given.length, 'each is set once');
  }
  assert.match(
    typeErrors([{ ...nodesOf(rendered[0]!), spec: { podManagmentPolicy: 1 } } as unknown as Manifest]),
    /podManagmentPolicy/,
  );
});

test("the Helm chart sizes the young generation by the memory limit, unless extraEnv has Node's options", () => {
  if (helm === undefined) return;
  const optionsOf = (values: object): unknown[] =>
    variablesOf(nodesOf(render(helm, values))).flatMap(({ name, value }) =>
      name === 'NODE_OPTIONS' ? value : [],
    );
  const sizes = [
    ['200Mi', 1],
    ['512Mi', 2],
    ['1.5Gi', 6],
    ['64Gi', 8],
    ['4G', 8],
    [null, 8],
  ] as const;
  for (const [memory, mib] of sizes)
    assert.equal(optionsOf({ resources: { limits: { memory } } }), [`--max-semi-space-size=${mib}`]);
  assert.equal(optionsOf({ resources: null }), ['--max-semi-space-size=8']);
  assert.equal(optionsOf({ extraEnv: [{ name: 'NODE_OPTIONS', value: '--no-warnings' }] }), [
    '--no-warnings',
  ]);
});

test('the Helm chart rejects invalid values by name', () => {
  if (helm === undefined) return;
  const wrong: readonly (readonly [object, RegExp])[] = [
    [{ replica: 5 }, /'replica' not allowed/],
    [{ replicas: 'five' }, /'\/replicas': got string, want integer/],
    [{ tls: { clients: { clientCertAuth: 'maybe' } } }, /clientCertAuth.*'optional'/],
    [{ backup: { to: 'http://elsewhere' } }, /\/backup\/to/],
    [{ backup: { enabled: true } }, /backup\.to says where backups go/],
    [{ terminationGracePeriodSeconds: 5 }, /terminationGracePeriodSeconds/],
    [{ backup: { enabled: true, to: '/backup/a' } }, /backup\.claim/],
    [{ backup: { enabled: true, to: 's3://bucket/a b' } }, /\/backup\/to/],
    [{ drainSeconds: 60 }, /drainSeconds/],
    [{ listenHost: '127.0.0.1' }, /listenHost/],
    [{ image: { repository: 'kvorum:0.3.0' } }, /image\.tag/],
    [{ image: { digest: 'abc' } }, /\/image\/digest/],
    [{ fullnameOverride: 'a.b' }, /fullnameOverride/],
    [{ podLabels: { 'app.kubernetes.io/name': 'a' } }, /podLabels/],
    [{ podAnnotations: { scrape: true } }, /podAnnotations/],
    [{ extraEnv: [{ name: 'A', value: 1 }] }, /extraEnv/],
    [{ resources: { requests: { memory: '3Gi' } } }, /resources\.requests\.memory is 3Gi/],
    [{ resources: { requests: { memory: '512m' }, limits: { memory: '512m' } } }, /limits\.memory is 512m/],
    [{ podSecurityContext: { runAsUser: 0 } }, /runAsNonRoot/],
    [mounted('data'), /extraVolumes: .*"data"/],
    [{ extraVolumeMounts: [{ name: 'none', mountPath: '/a' }] }, /extraVolumeMounts: .*"none"/],
    [{ enabled: false }, /condition/],
  ];
  for (const [values, message] of wrong) {
    const { status, output } = runHelm(helm, 'template', values);
    assert.is.not(status, 0, JSON.stringify(values));
    assert.match(output, message);
  }
});

test('the Helm chart needs a choice of protection, and trusts the network only when asked', () => {
  if (helm === undefined) return;
  const [peers, clients] = [{ secret: 'a' }, { secret: 'b' }];
  for (const [values, choice] of [
    [{ tls: {} }, /tls\.peers\.secret.*insecure=true/],
    [{ tls: { clients } }, /tls\.peers\.secret/],
    [{ settings: { peerTls: { mode: 'both' } } }, /settings\.peerTls\.mode/],
    [{ tls: { peers } }, /tls\.clients\.secret.*clientsLogIn.*insecure=true/],
    [{ tls: { peers, clients: { ...clients, clientCertAuth: 'optional' } } }, /clientsLogIn/],
    [{ settings: { tls: { mode: 'both' } } }, /clientsLogIn/],
  ] as const)
    for (const flags of [[], ['--is-upgrade']])
      assert.match(runHelm(helm, 'template', values, CHART, ...flags).output, choice);
  const isInsecure = (values: object): boolean =>
    variablesOf(nodesOf(render(helm, values))).some(({ name }) => name === 'KVORUM_SERVER_INSECURE');
  const chosen = [{}, { tls: { peers }, clientsLogIn: true }, { tls: {}, insecure: true }];
  assert.equal(chosen.map(isInsecure), [false, false, true]);
});

test('the Helm chart accepts a scaled-down or stopped cluster, and a backup to a mounted volume', () => {
  if (helm === undefined) return;
  const backup = { enabled: true, to: '/backup/a', ...mounted('backup') };
  const resources = { requests: { cpu: '1500m', memory: 1e9 }, limits: { cpu: 2, memory: '0.95Gi' } };
  assert.is(nodesOf(render(helm, { replicas: 0, backup, resources })).spec!.replicas, 0);
  assert.is(nodesOf(render(helm, { replicas: 1 })).spec!.replicas, 1);
});

test('the Helm chart requests the memory limit unless a request is set', () => {
  if (helm === undefined) return;
  const requested = [
    {},
    { limits: { memory: '512Mi' } },
    { requests: { memory: '1Gi' } },
    { limits: null },
  ].map(
    (resources) =>
      nodesOf(render(helm, { resources })).spec!.template.spec!.containers[0]!.resources!.requests,
  );
  assert.equal(
    requested,
    ['2Gi', '512Mi', '1Gi', '1Gi'].map((memory) => ({ cpu: '500m', memory })),
  );
});

test('the notes of the Helm chart warn when an install has too few replicas for its founders', () => {
  if (helm === undefined) return;
  // `helm template` leaves the notes out, so a copy of the chart renders them as a manifest.
  const chart = temporaryDirectory();
  cpSync(CHART, chart, { recursive: true });
  cpSync(join(chart, 'templates/NOTES.txt'), join(chart, 'notes'));
  writeFileSync(join(chart, 'templates/notes.yaml'), 'notes: {{ tpl (.Files.Get "notes") . | quote }}\n');
  const notesOf = (values: object): string => runHelm(helm!, 'template', values, chart).output;
  assert.match(notesOf({ replicas: 3, founders: 5 }), /WARNING: .* only with 4 of its 5 founders/);
  assert.not.match(notesOf({}), 'WARNING');
});

test('the Helm chart sets the image digest, volumes and user IDs of the pods', () => {
  if (helm === undefined) return;
  const manifests = render(helm, FULL_VALUES);
  const pods = { keys: nodesOf(manifests).spec!.template.spec!, authority: archiverOf(manifests) };
  for (const [name, { containers, volumes, securityContext }] of Object.entries(pods)) {
    assert.is(containers[0]!.image, `registry:5000/kvorum@${DIGEST}`);
    assert.equal(
      { extraVolumes: volumes!.slice(-1), extraVolumeMounts: containers[0]!.volumeMounts!.slice(-1) },
      mounted(name),
    );
    const { runAsUser, runAsGroup, fsGroup, runAsNonRoot } = securityContext!;
    assert.equal([runAsUser, runAsGroup, fsGroup, runAsNonRoot], [1234, undefined, undefined, true]);
  }
  // `helm upgrade --reuse-values` from an earlier chart has no such value.
  const reused = nodesOf(render(helm, { podSecurityContext: null })).spec!.template.spec!;
  assert.equal(reused.securityContext, nodesOf(render(helm)).spec!.template.spec!.securityContext);
});

test('the Helm chart gives the backup its own user and probes, defaulting to the joinAs user', () => {
  if (helm === undefined) return;
  const userOf = ({ containers }: PodSpec): unknown =>
    containers[0]!.env!.find(({ name }) => name === 'KVORUM_USER')!.valueFrom!.secretKeyRef!.name;
  const manifests = render(helm, FULL_VALUES);
  const own = archiverOf(manifests);
  assert.equal([userOf(own), own.serviceAccountName], ['archiver', 'bucket-writer']);
  assert.is(userOf(nodesOf(manifests).spec!.template.spec!), 'joining');
  const { livenessProbe, readinessProbe, env } = own.containers[0]!;
  assert.equal([livenessProbe!.httpGet!.path, readinessProbe!.httpGet!.path], ['/metrics', '/metrics?ready']);
  assert.is(env!.at(-1)!.name, 'AWS_CA_BUNDLE');
  const backup = { enabled: true, to: 's3://bucket', extraArgs: ['--metrics-listen=0.0.0.0:9000'] };
  const shared = archiverOf(render(helm, { joinAs: { secret: 'joining' }, backup }));
  assert.is(userOf(shared), 'joining');
  assert.is(shared.containers[0]!.livenessProbe, undefined, 'a probe of another port would restart it');
  assert.is(JSON.stringify(shared).match(/--metrics-listen/g)?.length, 1, 'a second address is refused');
});

test('the Helm chart renders as a subchart with an alias and a condition', () => {
  if (helm === undefined) return;
  const parent = temporaryDirectory();
  cpSync(CHART, join(parent, 'charts/kvorum'), { recursive: true });
  const dependencies = [{ name: 'kvorum', version: '*', alias: 'store', condition: 'store.enabled' }];
  writeFileSync(
    join(parent, 'Chart.yaml'),
    JSON.stringify({ apiVersion: 'v2', name: 'shop', version: '1.0.0', dependencies }),
  );
  const rendered = (enabled: boolean): Manifest[] => {
    const { status, output } = runHelm(
      helm,
      'template',
      { global: { a: 1 }, store: { ...FULL_VALUES, enabled } },
      parent,
    );
    assert.is(status, 0, output);
    return parseManifests(output);
  };
  assert.is(nodesOf(rendered(true), 'kvorum-store').spec!.template.spec!.securityContext!.fsGroup, undefined);
  assert.equal(rendered(false), []);
});

test('the Helm chart includes the Prometheus alerts and the job name that they select', () => {
  const [rules, copy] = ['deploy/prometheus', 'deploy/helm/kvorum/files'].map((folder) =>
    readFileSync(join(ROOT, folder, 'rules.yaml'), 'utf8'),
  );
  assert.ok(rules === copy, 'the alerts have changed: run deploy/kubernetes/render.sh');
  if (helm === undefined) return;
  const manifests = render(helm, FULL_VALUES);
  const { groups } = findManifest(manifests, 'PrometheusRule', 'kvorum')['spec'] as { groups: object[] };
  assert.is(groups.length, parse(rules!).groups.length);
  const monitors = ['ServiceMonitor', 'PodMonitor'].map((kind) => manifests.find((one) => one.kind === kind));
  assert.match(JSON.stringify(monitors[0]), /"replacement":"kvorum-stores-kvorum"/);
  assert.match(JSON.stringify(monitors[1]), /"replacement":"kvorum-stores-kvorum-backup"/);
  for (const job of ['kvorum-stores-kvorum', 'kvorum-stores-kvorum-backup'])
    assert.match(JSON.stringify(groups), `\\nor on (job) absent(up{job=\\"${job}\\"})`);
  assert.match(
    JSON.stringify(groups),
    /"runbook_url":"https:\/\/wiki\/docs\/operations\/troubleshooting.md#no-leader"/,
  );
});

test("the plain Kubernetes manifests match the Helm chart's output with TLS", () => {
  if (helm === undefined) return;
  const { output } = runHelm(helm, 'template');
  const plain = readFileSync(join(ROOT, PLAIN_MANIFESTS_PATH), 'utf8');
  const made = plain.replace(/^(?:#.*\n)+/, '').trim();
  assert.ok(
    made === output.replaceAll(HELM_METADATA, '').trim(),
    'the chart has changed: run deploy/kubernetes/render.sh',
  );
  assert.not.match(plain, /stores/, 'they can be applied in any namespace');
});

test('the Helm chart has no membership hooks, ordered pod startup or unstable pod names', () => {
  const { spec } = nodesOf(parseManifests(readFileSync(join(ROOT, PLAIN_MANIFESTS_PATH), 'utf8')));
  assert.is(spec!.podManagementPolicy, 'Parallel');
  const pod = spec!.template.spec!;
  const [container] = pod.containers;
  assert.is(container!.lifecycle, undefined, 'no hook changes the members');
  assert.is(pod.enableServiceLinks, false, 'KVORUM_PORT and its like would look like settings');
  assert.is(container!.securityContext!.readOnlyRootFilesystem, true);
  assert.is(container!.startupProbe!.httpGet!.path, '/startupz');
  assert.is(container!.livenessProbe!.httpGet!.path, '/livez');
  assert.is(container!.readinessProbe!.httpGet!.path, '/readyz');
  const manifests = parseManifests(readFileSync(join(ROOT, PLAIN_MANIFESTS_PATH), 'utf8'));
  const peers = findManifest(manifests, 'Service', spec!.serviceName)['spec'];
  assert.equal(
    [
      (peers as { clusterIP: string }).clusterIP,
      (peers as { publishNotReadyAddresses: boolean }).publishNotReadyAddresses,
    ],
    ['None', true],
  );
  const budget = findManifest(manifests, 'PodDisruptionBudget', 'kvorum')['spec'] as {
    maxUnavailable: number;
  };
  assert.is(budget.maxUnavailable, 1);
});

test('the Helm chart lets only added or replaced pods join an existing cluster', () => {
  if (helm === undefined) return;
  const joining = (values: object): unknown =>
    findManifest(render(helm, values), 'ConfigMap', 'kvorum-join')['data'];
  const through = 'kvorum.stores.svc:7400';
  assert.equal(joining({}), {});
  assert.equal(joining({ replicas: 2, settings: { membership: { bootstrapWithMajority: true } } }), {});
  assert.equal(joining({ replicas: 5, rejoin: [1, 3] }), {
    'kvorum-1': through,
    'kvorum-3': through,
    'kvorum-4': through,
  });
  const founders = (values: object): unknown =>
    variablesOf(nodesOf(render(helm, values))).find(({ name }) => name === 'KVORUM_CLUSTER');
  assert.equal(founders({ replicas: 5, rejoin: [1] }), founders({}), 'the list of founders stays');
});

test.run();
