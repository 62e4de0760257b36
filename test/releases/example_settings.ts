/** What the previous release's examples (make_examples.ts) need in order to run, or why they cannot. */
import type { PageSetting } from '../system/docs/page_shell.ts';

/** The number of blocks that must run. */
export const RUNNABLE = { programs: 98, commands: 63 };

const SCRIPTS = "runs the repository's own test and benchmark scripts, which are not part of the package";
const KUBERNETES = 'needs a Kubernetes cluster';

const ONE_NODE: PageSetting = { before: ['kvorum serve --data ./one'] };
const ETCD_PORT = 'export KVORUM_SERVER_ETCD_LISTEN=127.0.0.1:2379';
const README: PageSetting = {
  before: [ETCD_PORT],
  replace: { './kvorum ': 'kvorum ', 'npm ci && npm test': 'true' },
};
const CONFIGURATION: PageSetting = { before: ['printf "node:\\n  historyHours: 24\\n" > kvorum.yaml'] };
const LEASES: PageSetting = {
  before: ['kvorum serve --data ./one; printf "#!/bin/sh\\n" > nightly.sh; chmod +x nightly.sh'],
};
const MEMBERS: PageSetting = {
  before: [
    'kvorum serve --data ./one --listen 10.0.0.1:7400 --peer-listen 10.0.0.1:7401; export KVORUM_ENDPOINTS=10.0.0.1:7400',
    'kvorum serve --data ./node-3 --listen 10.0.0.3:7400 --peer-listen 10.0.0.3:7401 --join 10.0.0.1:7400; stop node-3',
  ],
};
const NATS: PageSetting = { before: ['', 'stop one', 'export KVORUM_ENDPOINTS=10.0.0.1:7400'] };
const DEPLOY: PageSetting = {
  before: [
    '',
    'stop kvorum; rm -r certs; kvorum --data ./shop put order/1 paid',
    '',
    'until [ "$(kvorum member list --endpoints 10.0.0.1:7400 | grep -c voter)" -ge 2 ]; do sleep 0.2; done',
  ],
};
const BACKUP: PageSetting = {
  before: [
    'kvorum serve --data ./one; mkdir backup bucket; kvorum put app/a 1',
    '',
    '',
    // The cluster records time with a resolution of one second.
    `moment=$(date +%s%3N); while [ "$(date +%s)" = "\${moment%???}" ]; do sleep 0.05; done
    kvorum delete --prefix app/`,
    `until kvorum backup status --to ./backup/kvorum | grep -q "(revision 4)"; do :; done
    for kept in kept-*.pid; do stop "\${kept%.pid}"; done; stop one
    founders 1 2 3; export KVORUM_ENDPOINTS=10.0.0.1:7400; kvorum put order paid --timeout 20s; stop 2`,
    '',
    'stop empty; stop 1; stop 3',
    '',
    '',
    'stop new; stop data-2; rm -r new',
    'rm -r restored',
    '',
    '[ "$(kvorum get app/a --timeout 20s)" = 1 ]',
  ],
  replace: { '10 min ago': '$moment', '/mnt/backup': './backup', 's3://my-bucket': './bucket' },
};

/** The reasons for not running examples, by page or by `PAGE:LINE`. */
export const NOT_RUN: Readonly<Record<string, string>> = {
  'docs/internals/benchmarking.md': SCRIPTS,
  'docs/internals/testing.md': SCRIPTS,
  'docs/operations/coming_from_etcd.md': 'needs an etcd with the data of Kubernetes',
  'docs/operations/kubernetes.md': KUBERNETES,
  'docs/operations/security.md:8': '`kvorum local` takes fixed ports of the machine',
};

export const SETTINGS: Readonly<Record<string, PageSetting>> = {
  'README.md': README,
  'docs/getting_started.md': README,
  'docs/guide/import_and_export.md': {
    before: [
      'kvorum serve --data ./one; in_background redis redis-server --bind 127.0.0.1 --protected-mode no; until grep -q Ready redis.out; do sleep 0.05; done',
    ],
  },
  'docs/guide/leases_and_locks.md': LEASES,
  'docs/guide/queues.md': { before: [`kvorum serve --data ./one; kvorum queue add mails '{}' --id a/b`] },
  'docs/guide/transactions.md': ONE_NODE,
  'docs/operations/backup_and_restore.md': BACKUP,
  'docs/operations/deploy.md': DEPLOY,
  'docs/operations/membership.md': MEMBERS,
  'docs/operations/monitoring.md': { before: ['kvorum serve --data ./one', 'stop one'] },
  'docs/operations/nats.md': NATS,
  'docs/operations/security.md': { replace: { './one --auth-token': './jwt --auth-token' } },
  'docs/operations/troubleshooting.md': {
    before: [
      'kvorum serve --data /var/lib/kvorum; kvorum put a 1; kvorum put b 2; stop kvorum; damage /var/lib/kvorum/log/*',
    ],
  },
  'docs/reference/configuration.md': CONFIGURATION,
  'docs/reference/rest.md': ONE_NODE,
};
