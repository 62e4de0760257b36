/**
 * The steps of the drill, in order. Each follows the manual's procedure with the CLI and then verifies the
 * result.
 */

import { connect } from '../../../src/client/connect.ts';
import type { Store } from '../../../src/client/types/store_types.ts';
import type { MemberInfo, NodeStatus } from '../../../src/wire/messages/messages.ts';
import { startSeaweed } from '../../backup/seaweed.ts';
import { PREVIOUS_RELEASE, unpackProgram } from '../../releases/kept_program.ts';
import { enableRootAndApp } from '../../support/accounts.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { Command, kvorum, type ProcessResult } from '../../support/processes.ts';
import { eventually } from '../../support/waiting.ts';
import { writeExampleConfig } from '../monitoring/example_config.ts';
import { Prometheus } from '../monitoring/prometheus.ts';
import { DrilledNodes, IDS } from './drilled_nodes.ts';
import { ORDERS_PREFIX, Orders } from './orders.ts';
import type { Report } from './report.ts';

const PASSWORD = 'correct horse';
const CALL_LIMIT_MS = 30_000;
const CALLERS = 8;
/** Maximum number of entries that a follower may lag behind a leader under load. */
const MAX_LAG = 1_000;

export interface DrillOptions {
  /** Uses the smallest workload that still exercises every step. */
  readonly small: boolean;
}

export async function drill(report: Report, { small }: DrillOptions): Promise<void> {
  const binaries = requireBinaries(['prometheus', 'weed']);
  if (binaries === undefined) throw new Error('a drill needs a Prometheus and an object store');
  const least = small ? 200 : 5_000;
  const nodes = await DrilledNodes.create();
  const orders = new Orders();
  const run = commandsOf(nodes);
  let store: Store;

  await report.step(`Three nodes of release ${PREVIOUS_RELEASE}, with users and rights`, async (tell) => {
    const { main } = unpackProgram();
    await Promise.all(IDS.map((place) => nodes.start(place, { security: 'off', main })));
    const first = await open(nodes, {});
    await enableRootAndApp(first, PASSWORD);
    await first.close();
    store = await open(nodes, { user: 'app', password: PASSWORD });
    orders.start(store, CALLERS);
    await waitForOrders(orders, least);
    tell(`${CALLERS} clients place orders without a break from here on`);
  });

  await report.step(
    'Upgraded one after the other; they take TLS now, and write an audit log',
    async (tell) => {
      for (const place of IDS) {
        await nodes.cluster.stop(place);
        await nodes.start(place, { security: 'both' });
        await waitUntilHealthy(run);
        await waitForOrders(orders, orders.count + least);
      }
      // Clients switch to TLS while the nodes accept both TLS and plaintext.
      await orders.stop();
      await store.close();
      store = await open(nodes, { user: 'app' }, 'app');
      orders.start(store, CALLERS);
      tell(assertNoFailures(orders));
      tell(`the longest that a client waited: ${Math.round(orders.longestWaitMs)} ms`);
    },
  );

  await report.step('Nothing but TLS, and the upgrade is finished', async (tell) => {
    for (const place of IDS) {
      await nodes.cluster.stop(place);
      await nodes.start(place, { security: 'require' });
      await waitUntilHealthy(run);
    }
    await run.ok(['upgrade', 'finish']);
    const { level, waitingFor } = JSON.parse(await run.ok(['upgrade', 'status', '--json'])) as {
      level: number;
      waitingFor: string;
    };
    if (waitingFor !== '') throw new Error(`the upgrade waits for ${waitingFor}`);
    tell(`all members use what is new: level ${level}`);
    tell(assertNoFailures(orders));
  });

  const prometheus = await Prometheus.start(
    binaries.prometheus,
    writeExampleConfig(nodes.directory, { ...nodes, ...(await nodes.clientFiles('prometheus')) }),
  );
  await report.step('Watched by a Prometheus', async (tell) => {
    await eventually('three nodes in Prometheus', async () =>
      (await prometheus.query('kvorum_up == 1')).length === 3 ? true : undefined,
    );
    await waitForAlerts(prometheus, []);
    tell('three nodes are up, no alert is raised');
  });

  const objects = await startSeaweed(binaries.weed);
  const archive = 's3://bucket/drill';
  const backup = new Command(
    [...(await nodes.flagsOf('root')), 'backup', 'start', '--to', archive, '--log-every', '1s'],
    { env: objects.env },
  );
  await report.step('Backed up to an object store', async (tell) => {
    await waitForOrders(orders, orders.count + least);
    const range = await eventually('a backup without gaps', async () => {
      const { status, stdout, stderr } = await run.any(
        ['backup', 'status', '--to', archive, '--json'],
        objects.env,
      );
      if (status !== 0) throw new Error(`${stdout}${stderr}`);
      return (JSON.parse(stdout) as BackupStatus).ranges.at(-1);
    });
    tell(`one can go back to any revision from ${range!.from.revision} to ${range!.to.revision}`);
  });

  await report.step('A prefix is deleted by mistake, and comes back', async (tell) => {
    await orders.stop();
    const { revision } = await store.put('app/last', 'before the mistake');
    await run.ok(['delete', '--prefix', ORDERS_PREFIX]);
    const lost = await orders.missing(store);
    if (lost.length !== orders.count) throw new Error(`${lost.length} of ${orders.count} orders are gone`);
    tell(`\`kvorum delete --prefix ${ORDERS_PREFIX}\` took ${lost.length} orders away`);
    const past = ['--revision', String(revision), '--prefix', ORDERS_PREFIX];
    await eventually('the archive to hold that revision', async () => {
      const { status } = await run.any(
        ['restore', '--into-cluster', '--from', archive, ...past, '--dry-run'],
        objects.env,
      );
      return status === 0 ? true : undefined;
    });
    await run.ok(['restore', '--into-cluster', '--from', archive, ...past, '--yes'], objects.env);
    await assertNoneMissing(orders, store);
    tell(`all are back, taken from the archive at revision ${revision}`);
    orders.start(store, CALLERS);
    await waitForOrders(orders, orders.count + least);
  });

  await report.step('Two of three machines are lost for good', async (tell) => {
    await orders.stop();
    await backup.stop();
    await store.close();
    await Promise.all([nodes.destroyNode(1), nodes.destroyNode(2)]);
    await waitForAlerts(prometheus, ['KvorumNoLeader', 'KvorumNodeDown']);
    tell('alerts: nodes are down, and there is no leader');
    await nodes.cluster.stop(3);
    await run.ok(['recover', nodes.dataOf(3), '--yes']);
    await nodes.start(3, { security: 'require', bootstrap: [] });
    for (const place of [1, 2]) {
      await nodes.start(place, { security: 'require', bootstrap: await nodes.joinArgs(3) });
    }
    await eventually('three voters', async () => {
      const { members } = JSON.parse(await run.ok(['member', 'list', '--json'])) as { members: MemberInfo[] };
      return members.filter(({ role }) => role === 'voter').length === 3 ? true : undefined;
    });
    store = await open(nodes, { user: 'app' }, 'app');
    orders.start(store, CALLERS);
    await waitForOrders(orders, orders.count + least);
    await orders.stop();
    await assertNoneMissing(orders, store);
    tell(`a cluster of the one that was left, two empty nodes joined: all ${orders.count} orders are there`);
  });

  await report.step('At the end', async (tell) => {
    await waitForAlerts(prometheus, []);
    for (const place of IDS) await run.ok(['audit', 'verify', nodes.auditOf(place)]);
    tell('the audit logs are whole, no alert is raised');
    tell(assertNoFailures(orders));
    await store.close();
    await nodes.cluster.stopAll();
    await prometheus.stop();
    await objects.stop();
  });
}

type NodeSummary = Pick<NodeStatus, 'health' | 'leader' | 'appliedIndex'>;

interface BackupStatus {
  readonly ranges: readonly { readonly from: { revision: number }; readonly to: { revision: number } }[];
}

interface Commands {
  /** Runs a command as root and returns its stdout. */
  ok(args: readonly string[], env?: NodeJS.ProcessEnv): Promise<string>;
  any(args: readonly string[], env?: NodeJS.ProcessEnv): Promise<ProcessResult>;
}

function commandsOf(nodes: DrilledNodes): Commands {
  const any: Commands['any'] = async (args, env = {}) =>
    kvorum([...(await nodes.flagsOf('root')), ...args], { env, limitMs: 120_000 });
  return {
    any,
    async ok(args, env) {
      const { status, stdout, stderr } = await any(args, env);
      if (status !== 0) throw new Error(`kvorum ${args.join(' ')} ended with ${status}: ${stderr}${stdout}`);
      return stdout;
    },
  };
}

/** Connects as a user. With `certificate`, connects over TLS as the user that the certificate names. */
async function open(
  nodes: DrilledNodes,
  as: { readonly user?: string; readonly password?: string },
  certificate?: string,
): Promise<Store> {
  const { endpoints } = nodes;
  const tls =
    certificate === undefined
      ? {}
      : { tls: { caFile: nodes.caFile, ...(await nodes.clientFiles(certificate)) } };
  const { user, password } = as;
  const login = password === undefined ? {} : { user: user!, password };
  return eventually('a store', () => connect({ endpoints, timeoutMs: CALL_LIMIT_MS, ...tls, ...login }));
}

const waitForOrders = (orders: Orders, count: number): Promise<true> =>
  eventually(`${count} orders`, () => (orders.count >= count ? true : undefined), 60_000);

function assertNoFailures({ failures, count }: Orders): string {
  if (failures.length > 0) throw new Error(`${failures.length} orders failed: ${failures[0]}`);
  return `${count.toLocaleString('en-US')} orders so far, none failed`;
}

async function assertNoneMissing(orders: Orders, store: Store): Promise<void> {
  const missing = await orders.missing(store);
  if (missing.length > 0)
    throw new Error(`${missing.length} of ${orders.count} orders are lost: ${missing[0]}`);
}

/** Waits until exactly these alerts are pending or firing. */
async function waitForAlerts(prometheus: Prometheus, expected: readonly string[]): Promise<void> {
  let raised: string[] = [];
  const look = async (): Promise<true | undefined> => {
    const rules = await prometheus.rules();
    raised = rules.filter(({ state = 'inactive' }) => state !== 'inactive').map(({ name }) => name);
    return raised.toSorted().join() === expected.join() ? true : undefined;
  };
  await eventually(`the alerts ${expected.join(', ') || 'to end'}`, look, 90_000).catch((error: unknown) => {
    throw new Error(`${error}; raised: ${raised.join(', ')}`);
  });
}

/** Waits until all nodes are healthy, have a leader and have caught up. */
async function waitUntilHealthy(run: Commands): Promise<void> {
  await eventually(
    'three nodes that are well',
    async () => {
      const { nodes } = JSON.parse(await run.ok(['status', '--json'])) as { nodes: NodeSummary[] };
      const isWell = nodes.every(
        ({ health, leader, appliedIndex }) =>
          health === 'ok' && leader !== 0 && appliedIndex >= nodes[0]!.appliedIndex - MAX_LAG,
      );
      return nodes.length === IDS.length && isWell ? true : undefined;
    },
    60_000,
  );
}
