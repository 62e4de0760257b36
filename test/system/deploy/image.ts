/**
 * Emulates the Docker image without a container engine: its files in a directory, its environment and its
 * command.
 */
import { chmodSync, cpSync, mkdirSync, mkdtempSync, readFileSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { ROOT } from './chart.ts';

interface Package {
  readonly dev?: boolean;
  readonly optional?: boolean;
  readonly devOptional?: boolean;
}

export interface Image {
  /** The directory that acts as `/`. */
  readonly root: string;
  /** The variables that ENV sets. */
  readonly variables: Readonly<Record<string, string>>;
  /** The ENTRYPOINT command. */
  readonly entry: readonly string[];
  /** The id from USER, also used as the group id. */
  readonly user: number;
}

/** Returns the instructions of the Dockerfile's last stage, with continuation lines joined. */
export function lastStage(): string[] {
  const text = readFileSync(join(ROOT, 'Dockerfile'), 'utf8').replaceAll(/^#.*\n/gm, '');
  return text
    .replaceAll(/\\\n\s*/g, '')
    .split(/^FROM .*$/m)
    .at(-1)!
    .split('\n');
}

export function instruction(instructions: readonly string[], name: string): string {
  const line = instructions.find((one) => one.startsWith(`${name} `));
  if (line === undefined) throw new Error(`the Dockerfile has no ${name}`);
  return line.slice(name.length + 1);
}

/** Emulates the COPY instructions: copies the build output and the packages that remain after `npm prune`. */
export function makeImage(): Image {
  const instructions = lastStage();
  const root = mkdtempSync(join(tmpdir(), 'kvorum-image-'));
  chmodSync(root, 0o755);
  const { packages }: { packages: Record<string, Package> } = JSON.parse(
    readFileSync(join(ROOT, 'package-lock.json'), 'utf8'),
  );
  const kept = Object.entries(packages)
    .filter(([path, { dev, optional, devOptional }]) => path !== '' && !(dev || optional || devOptional))
    .map(([path]) => path);
  for (const line of instructions.filter((one) => one.startsWith('COPY '))) {
    const [to, ...from] = line.split(' ').slice(2).reverse() as [string, ...string[]];
    for (const one of from) {
      const name = one.replace(/^\/kvorum\//, '');
      const target = join(root, to.endsWith('/') ? `${to}${name}` : to);
      const sources = name === 'node_modules' ? kept : [name];
      for (const source of sources) {
        const place = name === 'node_modules' ? join(dirname(target), source) : target;
        mkdirSync(dirname(place), { recursive: true });
        cpSync(join(ROOT, source), place, { recursive: true });
      }
    }
  }
  const link = /ln --symbolic (\S+) (\S+)/.exec(instruction(instructions, 'RUN'))!;
  mkdirSync(join(root, dirname(link[2]!)), { recursive: true });
  symlinkSync(join(root, link[1]!), join(root, link[2]!));
  const variables = [...instruction(instructions, 'ENV').matchAll(/(\w+)=(\S+)/g)].map(([, name, value]) => [
    name,
    value,
  ]);
  return {
    root,
    variables: Object.fromEntries(variables),
    entry: JSON.parse(instruction(instructions, 'ENTRYPOINT')),
    user: Number(instruction(instructions, 'USER').split(':')[0]),
  };
}
