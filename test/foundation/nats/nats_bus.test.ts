/** Tests bus subscriptions that the server rejects or that end while the bus is disconnected. */
// needs: nats-server

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { inspect } from 'node:util';
import * as assert from 'uvu/assert';
import { NatsBus } from '../../../src/foundation/nats/nats_bus.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { NatsServer } from '../../support/nats_server.ts';
import { test } from '../../support/suite.ts';
import { until } from '../../support/waiting.ts';

const binaries = requireBinaries(['nats-server']);

if (binaries !== undefined) {
  test('retries a NATS subscription that is denied, reports it once, and keeps the others', async () => {
    const rights = 'permissions { publish: ">", subscribe: "allowed" }';
    const server = await NatsServer.start(
      binaries['nats-server'],
      `authorization { users = [{ user: a, password: b, ${rights} }] }`,
    );
    const real = realPorts();
    let retries = 0;
    const ports = {
      ...real,
      timers: {
        ...real.timers,
        after: (_delayMs: number, run: () => void) => {
          retries++;
          return real.timers.after(10, run);
        },
      },
    };
    const reports: string[] = [];
    const report = (message: string): void => void reports.push(message);
    const bus = new NatsBus({
      servers: [server.address],
      user: 'a',
      password: 'b',
      name: 'test',
      ports,
      report,
    });
    let received = 0;
    for (const subject of ['refused.1', 'refused.2', 'refused.3']) bus.subscribe(subject, () => undefined);
    bus.subscribe('allowed', () => void received++);
    await until(() => retries >= 30, 'many tries');
    bus.publish('allowed', new Uint8Array(0));
    await until(() => received === 1, 'the message');
    assert.is(reports.filter((message) => /refused/.test(message)).length, 3, reports.join('\n'));
    assert.match(bus.problem ?? '', /refused/);
    await bus.close();
    await server.stop();
  });

  test('reads the NATS password from the URL or a file, and never includes it in errors', async () => {
    const server = await NatsServer.start(
      binaries['nats-server'],
      'authorization { user: "a", password: "p@1:2" }',
    );
    const passwordFile = join(server.folder, 'password');
    writeFileSync(passwordFile, 'p@1:2\r\n');
    const reports: unknown[] = [];
    const report = (...told: unknown[]): void => void reports.push(inspect(told));
    const common = { name: 'test', ports: realPorts(), report };
    const buses = [
      new NatsBus({ ...common, servers: [`nats://a:p@1:2@${server.address}`] }),
      new NatsBus({ ...common, servers: [server.address], user: 'a', passwordFile }),
    ];
    const broken = new NatsBus({ ...common, servers: ['nats://a:p@1:2@[::'] });
    await until(() => buses.every(({ connected }) => connected), 'both are let in');
    await until(() => broken.problem !== undefined, 'the address without an end is named');
    assert.not.match(reports.join('\n'), 'p@1:2');
    await Promise.all([...buses, broken].map((bus) => bus.close()));
    await server.stop();
  });

  test('does not restore a NATS subscription that was drained while disconnected', async () => {
    const server = await NatsServer.start(binaries['nats-server']);
    const bus = new NatsBus({ servers: [server.address], name: 'test', ports: realPorts() });
    const received: string[] = [];
    const left = bus.subscribe('left', ({ subject }) => void received.push(subject));
    bus.subscribe('kept', ({ subject }) => void received.push(subject));
    await until(() => bus.connected, 'the connection');
    await server.kill();
    await until(() => !bus.connected, 'the loss');
    await left.drain();
    await server.start();
    await until(() => bus.connected, 'the connection again');
    bus.publish('left', new Uint8Array(0));
    bus.publish('kept', new Uint8Array(0));
    await until(() => received.length > 0, 'what was kept');
    assert.equal(received, ['kept']);
    await bus.close();
    await server.stop();
  });

  test.run();
}
