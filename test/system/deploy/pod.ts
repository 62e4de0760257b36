/**
 * Emulates the pods of a StatefulSet without Kubernetes. Each is a process with the manifest's command,
 * environment and volumes, on its own loopback address.
 *
 * If the test runs as root, a pod runs as the image's user and as PID 1 of a PID namespace, like a container.
 */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { chownSync, mkdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import type { StatefulSet } from 'kubernetes-types/apps/v1.js';
import type { Container, Volume } from 'kubernetes-types/core/v1.js';
import { signal, whenTestEnds } from '../../support/processes.ts';
import type { Image } from './image.ts';

const NAMESPACE = 'stores';
const ANY_HOST = '0.0.0.0';

/** A script that lets Node.js in a pod resolve the cluster's DNS names. */
const DNS_SHIM = `
import dns from 'node:dns';
import { syncBuiltinESMExports } from 'node:module';
const names = JSON.parse(process.env.POD_ADDRESSES);
const { lookup } = dns;
const known = dns.promises.lookup;
dns.lookup = (host, options, done) => lookup(names[host] ?? host, options, done);
dns.promises.lookup = (host, options) => known(names[host] ?? host, options);
syncBuiltinESMExports();
`;

export interface Pods {
  readonly image: Image;
  readonly set: StatefulSet;
  /** Returns the address of the pod with this ordinal. */
  address(pod: number): string;
  /** A directory with one subdirectory per config map and secret. */
  readonly files: string;
}

/** Returns true if the image's user can read and enter `path` and all its parents. */
const isWorldAccessible = (path: string): boolean =>
  (statSync(path).mode & 0o005) === 0o005 && (path === '/' || isWorldAccessible(dirname(path)));

/** Writes a secret as the kubelet does: readable by the pod's group, but not by others. */
export function writeSecret(folder: string, files: Readonly<Record<string, string>>, group: number): void {
  mkdirSync(folder, { recursive: true });
  for (const [name, text] of Object.entries(files)) {
    const file = join(folder, name);
    writeFileSync(file, text, { mode: isRoot ? 0o440 : 0o400 });
    if (isRoot) chownSync(file, 0, group);
  }
}

const isRoot = process.getuid?.() === 0 && isWorldAccessible(dirname(process.execPath));
const hasNamespaces = isRoot && spawnSync('unshare', ['--pid', '--fork', 'true']).status === 0;

export class Pod {
  readonly name: string;
  readonly address: string;
  readonly #pods: Pods;
  readonly #volume: string;
  #child: ChildProcess | undefined;
  #ended: Promise<number | null> = Promise.resolve(null);
  output = '';

  constructor(pods: Pods, number: number) {
    this.#pods = pods;
    this.name = `${pods.set.metadata!.name}-${number}`;
    this.address = pods.address(number);
    this.#volume = join(pods.image.root, 'volumes', this.name);
  }

  start(): void {
    const { image, set } = this.#pods;
    mkdirSync(this.#volume, { recursive: true });
    if (isRoot) chownSync(this.#volume, image.user, image.user);
    const container = set.spec!.template.spec!.containers[0]!;
    const [program, ...args] = [...image.entry, ...container.args!] as [string, ...string[]];
    const env = this.#environment(container);
    const asUser = isRoot
      ? [
          'setpriv',
          `--reuid=${image.user}`,
          `--regid=${image.user}`,
          '--clear-groups',
          '--no-new-privs',
          '--pdeathsig=KILL',
          program,
        ]
      : [program];
    const command = hasNamespaces ? ['unshare', '--pid', '--fork', '--kill-child', ...asUser] : asUser;
    const child = spawn(command[0]!, [...command.slice(1), ...args], { env, cwd: '/', stdio: 'pipe' });
    this.#child = child;
    this.output = '';
    for (const stream of [child.stdout, child.stderr])
      stream.on('data', (chunk: Buffer) => {
        this.output += chunk.toString();
      });
    whenTestEnds(() => this.signal('SIGKILL'));
    this.#ended = new Promise((resolve) => child.on('close', resolve));
  }

  /** Resolves with the exit code. */
  get ended(): Promise<number | null> {
    return this.#ended;
  }

  /** Signals the pod's first process, if it runs. */
  signal(name: NodeJS.Signals): void {
    const { pid, exitCode, signalCode } = this.#child!;
    if (pid === undefined || exitCode !== null || signalCode !== null) return;
    const children = `/proc/${pid}/task/${pid}/children`;
    const first = hasNamespaces ? Number(readFileSync(children, 'utf8').split(' ')[0]) : pid;
    if (first > 0) signal(first, name);
  }

  loseVolume(): void {
    rmSync(this.#volume, { recursive: true });
  }

  /** Fetches a probe endpoint. Returns its status and body, or undefined if the pod is unreachable. */
  async probe(page: string): Promise<readonly [number, string] | undefined> {
    const port = this.#pods.set.spec!.template.spec!.containers[0]!.ports!.find(
      ({ name }) => name === 'probes',
    );
    try {
      const answer = await fetch(`http://${this.address}:${port!.containerPort}${page}`);
      return [answer.status, await answer.text()];
    } catch {
      // The pod is not listening yet, or has exited.
      return undefined;
    }
  }

  #environment({ env = [], volumeMounts = [] }: Container): Record<string, string> {
    const { image, set } = this.#pods;
    const hosts = join(image.root, 'hosts.mjs');
    writeFileSync(hosts, DNS_SHIM);
    const peers = `${set.spec!.serviceName}.${NAMESPACE}.svc`;
    const names = Array.from({ length: 10 }, (_, i) => [
      `${set.metadata!.name}-${i}.${peers}`,
      this.#pods.address(i),
    ]);
    const known: Record<string, string> = {
      POD_ADDRESSES: JSON.stringify({
        ...Object.fromEntries(names),
        [`${set.metadata!.name}.${NAMESPACE}.svc`]: this.#pods.address(0),
      }),
      PATH: [join(image.root, 'usr/local/bin'), dirname(process.execPath), '/usr/bin', '/bin'].join(':'),
    };
    const fields: Record<string, string> = { 'metadata.name': this.name, 'metadata.namespace': NAMESPACE };
    const given = env.map(({ name, value, valueFrom }) => [
      name,
      value ?? fields[valueFrom!.fieldRef!.fieldPath]!,
    ]);
    for (const [name, value] of [...Object.entries(image.variables), ...given] as [string, string][]) {
      let text = value.replaceAll(/\$\((\w+)\)/g, (whole, other: string) => known[other] ?? whole);
      const mount = volumeMounts.find(({ mountPath }) => text.startsWith(`${mountPath}/`));
      if (mount !== undefined) text = this.#volumeOf(mount.name) + text.slice(mount.mountPath.length);
      known[name] = text.replace(ANY_HOST, this.address);
    }
    return { ...known, NODE_OPTIONS: `${known['NODE_OPTIONS']} --import ${hosts}` };
  }

  #volumeOf(name: string): string {
    const volume = this.#pods.set.spec!.template.spec!.volumes!.find((one: Volume) => one.name === name);
    const source = volume?.configMap?.name ?? volume?.secret?.secretName;
    return source === undefined ? this.#volume : join(this.#pods.files, source);
  }
}
