/** Nodes and clients leave a NATS server in lame duck mode before it closes their connections. */
// needs: nats-server
import { connect as connectNats } from '@nats-io/transport-node';
import * as assert from 'uvu/assert';
import { connect } from '../../../src/client/connect.ts';
import { NatsBus } from '../../../src/foundation/nats/nats_bus.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import { startTestServer } from '../../api/conformance/one_server.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { type CertificateFiles, testCertificates } from '../../support/certificates.ts';
import { freePorts } from '../../support/free_ports.ts';
import { NatsServer } from '../../support/nats_server.ts';
import { RecordedLogger } from '../../support/recorded_logger.ts';
import { test } from '../../support/suite.ts';
import { until } from '../../support/waiting.ts';

const binaries = requireBinaries(['nats-server']);

/** Longer than the tests wait, so the server itself closes no connection. */
const GRACE = 'lame_duck_grace_period: "100s"';

/** Returns a server's configuration for a cluster of two, in which the second joins the first. */
async function clusterConfigs(extra = ''): Promise<{ configs: string[]; monitor: string }> {
  const [first, second, monitor] = await freePorts(3);
  const cluster = (port: number | undefined, routes: string): string =>
    `${GRACE}\n${extra}\ncluster { name: test, listen: "127.0.0.1:${port}", routes: [${routes}] }`;
  return {
    configs: [
      `${cluster(first, '')}\nhttp: "127.0.0.1:${monitor}"`,
      cluster(second, `"nats://127.0.0.1:${first}"`),
    ],
    monitor: `http://127.0.0.1:${monitor}`,
  };
}

async function countOf(
  monitor: string,
  name: 'connections' | 'total_connections' | 'routes',
): Promise<number> {
  return ((await (await fetch(`${monitor}/varz`)).json()) as Record<typeof name, number>)[name];
}

if (binaries !== undefined) {
  const binary = binaries['nats-server'];

  test('requests and a watch continue when a NATS server in lame duck mode hands over to another', async () => {
    const { configs, monitor } = await clusterConfigs();
    const [lame, other] = [
      await NatsServer.start(binary, configs[0]),
      await NatsServer.start(binary, configs[1]),
    ];
    await until(async () => (await countOf(monitor, 'routes')) > 0, 'the route');
    const logger = new RecordedLogger();
    const node = await startTestServer({ nats: { servers: lame.address } }, logger);
    const store = await connect({ nats: { servers: [lame.address] }, timeoutMs: 20_000 });
    const plain = await connectNats({ servers: other.address });
    try {
      const { revision } = await store.put('key', '0');
      const watch = store.watch({ key: 'key', fromRevision: revision + 1 });
      lame.enterLameDuckMode();
      let puts = 0;
      await until(async () => {
        await store.put('key', String(++puts));
        // This client does not retry: a lost request or response fails the test.
        await plain.request('kvorum.main.v1.status', Uint8Array.of(0), { timeout: 5_000 });
        return (await countOf(monitor, 'connections')) === 0;
      }, 'both to leave the server');
      await lame.kill();
      await store.put('key', String(++puts));
      let seen = 0;
      for await (const event of watch) {
        assert.is(event.revision, revision + ++seen);
        if (seen === puts) break;
      }
      assert.not.match(logger.messagesAt('info').join('\n'), 'cut off');
    } finally {
      await Promise.all([plain.close(), store.close()]);
      await node.stop();
      await Promise.all([lame.stop(), other.stop()]);
    }
  });

  test("verifies a discovered NATS server's certificate against the seed server's host name", async () => {
    const { ca, issue, remove } = await testCertificates();
    const { certificate, key }: CertificateFiles = await issue('named', {
      usage: 'server',
      hosts: ['localhost'],
    });
    const { configs, monitor } = await clusterConfigs(
      `tls { cert_file: "${certificate}", key_file: "${key}" }`,
    );
    const [lame, other] = [await NatsServer.start(binary, configs[0]), new NatsServer(binary, configs[1])];
    const servers = [lame.address.replace('127.0.0.1', 'localhost')];
    const bus = new NatsBus({ servers, name: 'test', ports: realPorts(), tlsCaFile: ca.certificate });
    try {
      await until(() => bus.connected, 'the connection');
      await other.start();
      await until(async () => (await countOf(monitor, 'routes')) > 0, 'the route');
      lame.enterLameDuckMode();
      await until(async () => (await countOf(monitor, 'connections')) === 0, 'the bus to leave');
      assert.equal([bus.connected, bus.problem], [true, undefined]);
    } finally {
      await bus.close();
      await Promise.all([lame.stop(), other.stop()]);
      remove();
    }
  });

  test('stays on the only NATS server until it closes, then reconnects with one subscription', async () => {
    const monitor = `127.0.0.1:${(await freePorts(1))[0]}`;
    const server = await NatsServer.start(binary, `${GRACE}\nhttp: "${monitor}"`);
    const bus = new NatsBus({ servers: [server.address], name: 'test', ports: realPorts() });
    const received: string[] = [];
    bus.subscribe('*', ({ subject }) => void received.push(subject));
    const echo = (subject: string): Promise<void> => {
      bus.publish(subject, new Uint8Array(0));
      return until(() => received.includes(subject), subject);
    };
    try {
      await until(() => bus.connected, 'the connection');
      server.enterLameDuckMode();
      await until(() => /refused/.test(bus.problem ?? ''), 'an attempt to move');
      await echo('before');
      await server.kill();
      await until(() => !bus.connected, 'the disconnect');
      await server.start();
      await until(() => bus.connected, 'the reconnect');
      // The bus may still move to a second connection. Meanwhile, a message may arrive twice (bus.ts).
      const connectionsEver = () => countOf(`http://${monitor}`, 'total_connections');
      let subject = 'after';
      await until(async () => {
        const before = await connectionsEver();
        if ((await countOf(`http://${monitor}`, 'connections')) !== 1) return false;
        subject += '_';
        await echo(subject);
        await bus.flush();
        return (await connectionsEver()) === before;
      }, 'a message outside a move');
      assert.equal(
        received.filter((one) => one === 'before' || one === subject),
        ['before', subject],
      );
    } finally {
      await bus.close();
      await server.stop();
    }
  });
}

test.run();
