/** Checks that etcd-compatible metrics have the same types, labels, buckets and codes as in etcd. */
// needs: etcd, etcd35
import { Etcd3 } from 'etcd3';
import * as assert from 'uvu/assert';
import { Scrape } from '../../../server/scrape.ts';
import { requireBinaries } from '../../../support/binaries.ts';
import { test } from '../../../support/suite.ts';
import { ETCD_RELEASES, type RunningServer, startEtcd, startKvorum } from './servers.ts';

/** A single-node etcd does not export peer metrics. */
const PEER_METRICS = /^etcd_network_peer_/;
/** Exported for dashboards of etcd 3.4. */
const REMOVED_IN_35 = 'etcd_debugging_mvcc_db_total_size_in_bytes';
const ETCD_METRICS = /^(?:etcd|grpc|process)_/;

async function scrapeAfterPut({ url }: RunningServer): Promise<Scrape> {
  const client = new Etcd3({ hosts: url });
  await client.put('a').value('1');
  client.close();
  return Scrape.of(url.replace('http://', ''));
}

/** Returns the distinct values of a label in a metric family. */
function labelValues({ values }: Scrape, family: string, label: string): string[] {
  const found = new Set<string>();
  for (const name of values.keys())
    if (name.startsWith(`${family}{`)) found.add(new RegExp(`${label}="([^"]*)"`).exec(name)?.[1] ?? '');
  return [...found].sort();
}

/** Returns the gRPC type of each method, keyed by `service/method`. */
function typesOfMethods({ values }: Scrape): Map<string, string> {
  const types = new Map<string, string>();
  const labels =
    /^grpc_server_started_total\{grpc_method="(\w+)",grpc_service="([\w.]+)",grpc_type="(\w+)"\}$/;
  for (const name of values.keys()) {
    const [, method, service, type = ''] = labels.exec(name) ?? [];
    if (method !== undefined) types.set(`${service}/${method}`, type);
  }
  return types;
}

for (const { release, binary } of ETCD_RELEASES)
  test(`every etcd-named metric has the same type, labels and buckets as in etcd ${release}`, async () => {
    const found = requireBinaries(['etcd', 'etcd35']);
    if (found === undefined) return;
    const servers = await Promise.all([
      startKvorum(128),
      startEtcd(found[binary], 128, ['--metrics', 'extensive']),
    ]);
    try {
      const [own, etcds] = (await Promise.all(servers.map(scrapeAfterPut))) as [Scrape, Scrape];
      const theirs = etcds.families();
      let compared = 0;
      for (const [name, { type, labels }] of own.families()) {
        if (!ETCD_METRICS.test(name) || PEER_METRICS.test(name)) continue;
        compared++;
        if (release === '3.5' && name === REMOVED_IN_35) continue;
        assert.equal([name, type, labels], [name, theirs.get(name)?.type, theirs.get(name)?.labels]);
        if (type === 'histogram')
          assert.equal(
            labelValues(own, `${name}_bucket`, 'le'),
            labelValues(etcds, `${name}_bucket`, 'le'),
            name,
          );
      }
      assert.is(compared, 22);
      const handled = 'grpc_server_handled_total';
      assert.equal(labelValues(own, handled, 'grpc_code'), labelValues(etcds, handled, 'grpc_code'));
      const ownTypes = typesOfMethods(own);
      const shared = [...typesOfMethods(etcds)].filter(([method]) => ownTypes.has(method));
      assert.ok(shared.length > 40, `${shared.length} methods`);
      for (const [method, type] of shared)
        assert.is(`${method} ${ownTypes.get(method)}`, `${method} ${type}`);
    } finally {
      await Promise.all(servers.map((server) => server.stop()));
    }
  });

test.run();
