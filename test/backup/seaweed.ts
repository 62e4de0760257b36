/**
 * Starts SeaweedFS, an S3-compatible object store, on free loopback ports with a temporary data directory.
 * The bucket is named `bucket`.
 */
import { spawn } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { AwsClient } from 'aws4fetch';
import { freePorts } from '../support/free_ports.ts';
import { temporaryDirectory, whenTestEnds } from '../support/processes.ts';
import { eventually } from '../support/waiting.ts';
import { ACCESS_KEY, SECRET_KEY } from './s3_stub.ts';

export interface Seaweed {
  /** The environment variables that `kvorum backup` needs to connect. */
  readonly env: Readonly<Record<string, string>>;
  stop(): Promise<void>;
}

/** @param program the path of `weed` */
export async function startSeaweed(program: string): Promise<Seaweed> {
  const directory = temporaryDirectory();
  const identities = [
    { name: 'test', credentials: [{ accessKey: ACCESS_KEY, secretKey: SECRET_KEY }], actions: ['Admin'] },
  ];
  const config = join(directory, 's3.json');
  writeFileSync(config, JSON.stringify({ identities }));
  const names = ['master', 'volume', 'filer', 's3'];
  const ports = await freePorts(2 * names.length);
  const portFlags = names.flatMap((name, at) => [
    `-${name}.port=${ports[2 * at]}`,
    `-${name}.port.grpc=${ports[2 * at + 1]}`,
  ]);
  const child = spawn(
    program,
    [
      ...['server', `-dir=${directory}`, '-ip=127.0.0.1', '-ip.bind=127.0.0.1', '-master.telemetry=false'],
      ...[
        '-s3',
        `-s3.config=${config}`,
        '-s3.port.iceberg=0',
        // The only master would otherwise wait for an election timeout before it elects itself.
        '-master.peers=none',
        '-volume.max=10',
        '-master.volumeSizeLimitMB=64',
      ],
      ...portFlags,
    ],
    { stdio: ['ignore', 'ignore', 'pipe'], env: { HOME: directory, PATH: process.env['PATH'] } },
  );
  const said: Buffer[] = [];
  child.stderr.on('data', (chunk: Buffer) => said.push(chunk));
  whenTestEnds(() => child.kill('SIGKILL'));
  const ended = new Promise((resolve) => child.on('exit', resolve));
  const endpoint = `http://127.0.0.1:${ports[6]}`;
  const client = new AwsClient({
    accessKeyId: ACCESS_KEY,
    secretAccessKey: SECRET_KEY,
    service: 's3',
    region: 'us-east-1',
    retries: 0,
  });
  await eventually('a bucket in SeaweedFS', async () => {
    if (child.exitCode !== null)
      throw new Error(`weed has ended: ${Buffer.concat(said).toString().slice(-2_000)}`);
    const made = await client.fetch(`${endpoint}/bucket`, { method: 'PUT' });
    if (!made.ok) throw new Error(`${made.status} ${await made.text()}`);
    const written = await client.fetch(`${endpoint}/bucket/ready`, { method: 'PUT', body: 'x' });
    if (!written.ok) throw new Error(`${written.status} ${await written.text()}`);
    await client.fetch(`${endpoint}/bucket/ready`, { method: 'DELETE' });
    return true;
  });
  return {
    env: {
      AWS_ACCESS_KEY_ID: ACCESS_KEY,
      AWS_SECRET_ACCESS_KEY: SECRET_KEY,
      AWS_ENDPOINT_URL_S3: endpoint,
      HOME: directory,
    },
    stop: async () => {
      child.kill('SIGKILL');
      await ended;
    },
  };
}
