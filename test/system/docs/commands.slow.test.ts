/**
 * Runs every shell command in the documentation verbatim against a node.
 *
 * Addresses in the pages are replaced with unused loopback addresses. Long-running commands move to the
 * background after their first output.
 */
// needs: etcdctl, nats-server, curl, jq, openssl, redis-server, grpcurl
import * as assert from 'uvu/assert';
import { requireBinaries } from '../../support/binaries.ts';
import { killAll } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { blocksOf, PAGES } from './blocks.ts';
import { type PageSetting, runPage, skipUnlessPagesRun } from './page_shell.ts';

interface Setting extends PageSetting {
  /** Why the commands of the page are not run here. */
  readonly skip?: string;
}

const ONE_NODE: Setting = { before: ['kvorum serve --data ./one'] };
const SETTINGS: Readonly<Record<string, Setting>> = {
  'README.md': { skip: 'readme.slow.test.ts walks it' },
  'docs/reference/configuration.md': { before: ['printf "node:\\n  historyHours: 24\\n" > kvorum.yaml'] },
  'docs/getting_started.md': { replace: { './kvorum ': 'kvorum ' } },
  'docs/guide/import_and_export.md': {
    before: [
      'kvorum serve --data ./one; in_background redis redis-server --bind 127.0.0.1 --protected-mode no; until grep -q Ready redis.out; do sleep 0.05; done',
    ],
  },
  'docs/guide/queues.md': {
    before: [`kvorum serve --data ./one; kvorum queue add mails '{}' --id a/b`],
    after: `[ "$(grep -c ann sent.txt)" = 1 ]; kvorum queue get mails a/b | jq -e '.attempts > 0 and .state != "active"'; ! kvorum queue get mails welcome-ann || false`,
  },
  'docs/guide/transactions.md': ONE_NODE,
  'docs/guide/leases_and_locks.md': {
    before: ['kvorum serve --data ./one; printf "#!/bin/sh\\n" > nightly.sh; chmod +x nightly.sh'],
  },
  'docs/reference/rest.md': ONE_NODE,
  'docs/operations/backup_and_restore.md': { skip: 'disasters.slow.test.ts walks it' },
  'docs/operations/deploy.md': { skip: 'growing.slow.test.ts walks it' },
  'docs/operations/security.md': { skip: 'security.slow.test.ts walks it' },
  'docs/operations/monitoring.md': { before: ['kvorum serve --data ./one', 'stop one'] },
  'docs/operations/troubleshooting.md': {
    before: [
      'kvorum serve --data /var/lib/kvorum; kvorum put a 1; kvorum put b 2; stop kvorum; damage /var/lib/kvorum/log/*',
    ],
    after: 'kvorum put c 3 --timeout 20s; ls /var/lib/kvorum/*.before-recovery-*',
  },
  'docs/operations/coming_from_etcd.md': { skip: 'transfer/etcd/kubernetes.slow.test.ts walks it' },
  'docs/operations/kubernetes.md': { skip: 'needs a cluster: test/system/deploy/ runs its pods without one' },
  'docs/operations/membership.md': {
    before: [
      'kvorum serve --data ./one --listen 10.0.0.1:7400 --peer-listen 10.0.0.1:7401; export KVORUM_ENDPOINTS=10.0.0.1:7400',
      'kvorum serve --data ./node-3 --listen 10.0.0.3:7400 --peer-listen 10.0.0.3:7401 --join 10.0.0.1:7400; stop node-3',
    ],
  },
  'docs/operations/nats.md': { before: ['', 'stop one', 'export KVORUM_ENDPOINTS=10.0.0.1:7400'] },
};

const canRun =
  requireBinaries(['etcdctl', 'nats-server', 'curl', 'jq', 'openssl', 'redis-server', 'grpcurl']) !==
    undefined && !(await skipUnlessPagesRun());
/** Pages mostly wait for their nodes, so several run concurrently, each on its own addresses. */
const lanes: Promise<void>[] = Array.from({ length: 3 }, () => Promise.resolve());
for (const page of canRun ? PAGES : []) {
  const blocks = blocksOf(page).filter(({ language }) => language === 'sh');
  if (blocks.length === 0 || SETTINGS[page]?.skip !== undefined) continue;
  const ran = lanes.shift()!.then(() => runPage(page, blocks, SETTINGS[page]));
  // The page's own test reports the failure.
  lanes.push(ran.catch(() => undefined));
  test(`runs the commands of ${page}`, () => ran);
}

for (const text of canRun ? ['npm run bench -- aged --only agd', 'npm run gate -- --only agd'] : [])
  test(`a page fails on a misspelt option: ${text}`, async () => {
    const page = 'docs/internals/benchmarking.md';
    const outcome = await runPage(page, [{ ...blocksOf(page)[0]!, text }]).then(() => 'passed', String);
    assert.match(outcome, /no section agd|--only is agd/);
  });

test('every code block in the manual names its language', () => {
  const unnamed = PAGES.flatMap(blocksOf).filter(({ language }) => language === '');
  assert.equal(
    unnamed.map(({ page, line }) => `${page}:${line}`),
    [],
  );
});

test.after(killAll);

test.run();
