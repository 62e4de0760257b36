/**
 * Walks docs/operations/deploy.md: founds a cluster, and grows an embedded store into one, checking after
 * each step that it has lost nothing.
 */
// waits: for nodes to start and to elect
import { killAll, UNMEASURED_INDEX } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { blocksOf } from './blocks.ts';
import { runPage, skipUnlessPagesRun } from './page_shell.ts';

const PAGE = 'docs/operations/deploy.md';
const blocks = blocksOf(PAGE);
const [founding, ...shell] = blocks.filter(({ language }) => language === 'sh');

/** Returns a command that runs a module, with `assert`, `fs` and the package at hand. */
const program = (text: string): string => `"$NODE" --input-type=module <<'PROGRAM'
import assert from 'node:assert/strict';
import fs from 'node:fs';
import { connect, open } from '${UNMEASURED_INDEX}';
const stateOf = async (store) => {
  const entries = [];
  for await (const entry of store.scan({})) entries.push({ ...entry, lease: String(entry.lease) });
  const { ttlMs, keys } = await store.leases.timeToLive(7n, { keys: true });
  return JSON.stringify({ entries, ttlMs, keys, past: await store.get('order/1', { revision: 2 }) },
    (_, value) => (value instanceof Uint8Array ? [...value] : (value?.data ?? value)));
};
${text.replace(/^import .*$/m, '')}
await store.close();
PROGRAM`;

/** With the small memtable, some keys are in tables and some only in the log. */
const FILL = `
const store = await open({ path: './shop', config: { storage: { memtableSizeBytes: 2 ** 20 } } });
await store.put('order/1', 'sent');
await store.leases.grant({ id: 7n, ttlMs: 600_000 });
await store.put('worker/1', 'busy', { lease: 7n });
for (let i = 0; i < 40; i++) await store.put('filler', Buffer.alloc(200_000, i));
await store.delete('filler');
await store.increment('visits');
fs.writeFileSync('state', await stateOf(store));`;

const OPEN = "const store = await open({ path: './shop' });";
const TLS =
  "{ caFile: 'certs/ca.pem', certFile: 'certs/client-root.pem', keyFile: 'certs/client-root-key.pem' }";
const connectTo = (hosts: readonly number[]): string =>
  `const store = await connect({ endpoints: ${JSON.stringify(hosts.map((host) => `10.0.0.${host}:7400`))}, tls: ${TLS}, timeoutMs: 30_000 });`;
const SAME = "assert.equal(await stateOf(store), fs.readFileSync('state', 'utf8'));";

/** Revisions go on where they were, and the lease and the history of the embedded store still work. */
const GOES_ON = `
const { revision } = await store.range({ limit: 1 });
assert.equal((await store.put('next', 'x')).revision, revision + 1);
assert.ok((await store.leases.timeToLive(7n)).remainingMs < 600_000);
await store.leases.revoke(7n);
assert.equal(await store.get('worker/1'), undefined);
for await (const { value } of store.watch({ key: 'order/1', fromRevision: 2 })) {
  assert.equal(Buffer.from(value).toString(), 'paid');
  break;
}`;

const REFUSED = `
const store = { close() {} };
await assert.rejects(open({ path: './shop' }), { code: 'CONFIG_INVALID', message: /3 members.*kvorum serve/ });`;

const FOUNDED = `
KVORUM_CERTS_DIR=certs founders 2 3
kvorum put a b --certs-dir certs --endpoints 10.0.0.1:7400 --timeout 60s`;

const JOINS_ON_LOOPBACK = `
kvorum serve --data ./one
kvorum serve --data ./two --listen 127.0.0.1:7410 --peer-listen 127.0.0.1:7411 --join 127.0.0.1:7400
kvorum member list
kvorum put a b; kvorum snapshot save backup.snap; stop one; stop two`;

const SALVAGES_AND_RESTORES = `
stop kvorum; rm -r /var/lib/kvorum
kvorum serve --data /var/lib/kvorum; kvorum put a 1; kvorum put b 2; stop kvorum
damage /var/lib/kvorum/log/*
kvorum check /var/lib/kvorum
kvorum check --salvage /var/lib/kvorum
kvorum restore backup.snap --data /var/lib/new`;

test('founds a cluster with certificates, joins on loopback, and salvages a damaged node', () =>
  runPage(PAGE, [founding!], { after: FOUNDED + JOINS_ON_LOOPBACK + SALVAGES_AND_RESTORES }));

test('keeps keys, revisions, history, leases and expiries on the way to three machines', () => {
  const embedded = blocks.find(({ language }) => language === 'js')!;
  const serve = shell[0]!.text.trim().split('\n').at(-1)!;
  return runPage(PAGE, shell, {
    before: [
      [program(embedded.text), program(FILL)].join('\n'),
      [program(connectTo([1]) + SAME), 'stop shop', program(OPEN + SAME), serve].join('\n'),
      'until [ "$(kvorum member list --endpoints 10.0.0.1:7400 | grep -c voter)" = 2 ]; do sleep 0.2; done',
    ],
    after: [
      'if kvorum member list | grep embedded; then exit 1; fi',
      'stop shop',
      program(connectTo([2, 3]) + SAME + GOES_ON),
      program(REFUSED),
      serve,
      program(`${connectTo([1])}await store.put('back', 'x');`),
      'kvorum hash',
    ].join('\n'),
  });
});

test.after(killAll);

if (!(await skipUnlessPagesRun())) test.run();
