/**
 * Tests the Dockerfile and compose.yaml without a container engine: environment variables are valid settings,
 * health checks detect an unhealthy node, and the build context is small.
 */
import { spawn } from 'node:child_process';
import { readdirSync, readFileSync, statSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { parse } from 'yaml';
import { environmentSettings, unknownVariables } from '../../../src/cli/config/effective_settings.ts';
import { parseMembers } from '../../../src/cli/serve.ts';
import { parseConfig } from '../../../src/foundation/settings/config.ts';
import { test } from '../../support/suite.ts';
import { ROOT } from './chart.ts';
import { instruction, lastStage } from './image.ts';

const MAX_CONTEXT_BYTES = 16 * 1024 * 1024;

interface Service {
  readonly environment: Readonly<Record<string, string | number>>;
  readonly healthcheck: { readonly test: readonly string[] };
  readonly volumes: readonly string[];
  readonly ports: readonly string[];
}

const compose: { services: Record<string, Service>; volumes: Record<string, null> } = parse(
  readFileSync(join(ROOT, 'compose.yaml'), 'utf8'),
  { merge: true },
);

/** Runs a health check against a stub node that responds with `status`. Returns the exit code. */
async function checkHealth(command: readonly string[], path: string, status: number): Promise<number | null> {
  const server = createServer((request, response) =>
    response.writeHead(request.url === path ? status : 404).end(),
  );
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  const { port } = server.address() as AddressInfo;
  const [program, ...args] = command.map((word) => word.replace(':7402/', `:${port}/`)) as [
    string,
    ...string[],
  ];
  assert.is(program, 'node');
  const child = spawn(process.execPath, args, { stdio: 'ignore' });
  const code = await new Promise<number | null>((resolve) => child.on('close', resolve));
  server.closeAllConnections();
  server.close();
  return code;
}

test('the Docker image and its three-node example set only valid settings, for one cluster', () => {
  const variables = [...instruction(lastStage(), 'ENV').matchAll(/(\w+)=(\S+)/g)].map(([, name, value]) => [
    name,
    value,
  ]);
  const image: Record<string, string> = Object.fromEntries(variables);
  const services = Object.values(compose.services);
  assert.is(services.length, 3);
  for (const { environment, volumes } of services) {
    const own = Object.entries(environment).map(([name, value]) => [name, String(value)]);
    const all: Record<string, string> = { ...image, ...Object.fromEntries(own) };
    assert.equal(unknownVariables(all), []);
    const config = parseConfig(environmentSettings(all).settings);
    assert.is(config.probes.listen, '0.0.0.0:7402');
    assert.ok(all['KVORUM_DATA']!.startsWith(`${volumes[0]!.split(':')[1]}/`), 'data is on the volume');
    const members = parseMembers(all['KVORUM_CLUSTER']!);
    assert.ok(
      members[Number(all['KVORUM_ID']) - 1]!.peerAddress in
        { 'kvorum-1:7401': 0, 'kvorum-2:7401': 0, 'kvorum-3:7401': 0 },
    );
    assert.equal(
      members.map(({ peerAddress }) => peerAddress.split(':')[0]),
      Object.keys(compose.services),
    );
  }
  assert.equal(
    services.map(({ environment }) => environment['KVORUM_ID']),
    [1, 2, 3],
  );
  assert.equal(
    services.map(({ volumes }) => volumes[0]!.split(':')[0]),
    Object.keys(compose.volumes),
  );
  assert.ok(services.every(({ ports }) => ports.every((port) => port.startsWith('127.0.0.1:'))));
});

test('container health checks exit with 0 only when the node reports healthy', async () => {
  const image: string[] = JSON.parse(/CMD (\[.*\])$/.exec(instruction(lastStage(), 'HEALTHCHECK'))![1]!);
  const [first] = Object.values(compose.services);
  const checks = [
    [image, '/livez'],
    [first!.healthcheck.test.slice(1), '/readyz'],
  ] as const;
  for (const [command, path] of checks) {
    assert.equal(
      await Promise.all([checkHealth(command, path, 200), checkHealth(command, path, 503)]),
      [0, 1],
    );
  }
});

test('the Docker image builds and runs on a single Node LTS release', () => {
  const text = readFileSync(join(ROOT, 'Dockerfile'), 'utf8');
  const [build, run] = [...text.matchAll(/^FROM node:(\d+)-/gm)].map(([, major]) => Number(major));
  assert.is(build, run);
  assert.ok(run! >= 24, `Node ${run}`);
});

test('the Docker image lets any user in group 0 write to the data volume', () => {
  assert.match(instruction(lastStage(), 'RUN'), '--group=0 --mode=0770 /var/lib/kvorum');
});

test('the Docker build context contains only the files that the image needs', () => {
  const lines = readFileSync(join(ROOT, '.dockerignore'), 'utf8').split('\n');
  assert.ok(lines.includes('*'));
  const sent = lines.filter((line) => line.startsWith('!')).map((line) => join(ROOT, line.slice(1)));
  const sizeOf = (path: string): number =>
    statSync(path).isFile()
      ? statSync(path).size
      : readdirSync(path).reduce((sum, name) => sum + sizeOf(join(path, name)), 0);
  assert.ok(sent.reduce((sum, path) => sum + sizeOf(path), 0) < MAX_CONTEXT_BYTES);
});

test.run();
