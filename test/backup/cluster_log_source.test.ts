/**
 * Tests reading a cluster's log over the client protocol: round-robin over nodes, and
 * a different cluster at the same addresses.
 */
import * as assert from 'uvu/assert';
import { ClusterLogSource } from '../../src/backup/archiver/log_source.ts';
import { ClusterClient } from '../../src/client/cluster/cluster_client.ts';
import { KvError } from '../../src/foundation/errors.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { withCluster } from '../client/fake_cluster.ts';
import { failureOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';

const REQUEST = { from: 5, archived: 4, maxBytes: 1, waitMs: 0 };
const { signal } = new AbortController();

test('polls all members in turn so that each retains its log for the backup', () =>
  withCluster(3, async (nodes) => {
    const endpoints = nodes.map(({ proxy }) => proxy.address);
    const source = new ClusterLogSource(() => new ClusterClient({ endpoints, ports: realPorts() }), 'reader');
    assert.is(
      await failureOf(source.snapshot(signal)).then(({ code }) => code),
      'UNAVAILABLE',
      'of which cluster?',
    );
    const asked = (): boolean => nodes.every(({ service }) => service.calls.includes('archiveLog 5'));
    while (!asked())
      assert.equal(
        (await source.page(REQUEST, signal)).entries.map(({ index }) => index),
        [5],
      );
    assert.ok((await source.snapshot(signal)).sizeBytes > 0);
    source.close();
  }));

test('recreates its client when another cluster answers', () =>
  withCluster(1, async ([node]) => {
    const { service, proxy } = node!;
    let made = 0;
    const source = new ClusterLogSource(() => {
      made++;
      return new ClusterClient({ endpoints: [proxy.address], ports: realPorts() });
    }, 'reader');
    service.before = () => {
      throw new KvError('CLUSTER_MISMATCH', 'another one');
    };
    assert.is((await failureOf(source.page(REQUEST, signal))).code, 'CLUSTER_MISMATCH');
    service.before = () => undefined;
    await source.page(REQUEST, signal);
    assert.is(made, 2);
    source.close();
  }));

test.run();
