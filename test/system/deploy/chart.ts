/** Renders the Helm chart with the real Helm binary, without contacting a cluster. */
import { spawnSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { parseAllDocuments } from 'yaml';

export const ROOT = fileURLToPath(new URL('../../../../', import.meta.url));
export const CHART = join(ROOT, 'deploy/helm/kvorum');
const LIMIT_MS = 60_000;

/** Maps each API version in the chart to its module in `kubernetes-types`. */
const TYPE_MODULES: Readonly<Record<string, string>> = {
  v1: 'core/v1',
  'apps/v1': 'apps/v1',
  'policy/v1': 'policy/v1',
  'networking.k8s.io/v1': 'networking/v1',
};

export interface Manifest {
  readonly apiVersion: string;
  readonly kind: string;
  readonly metadata: { readonly name: string };
  readonly [field: string]: unknown;
}

export interface HelmResult {
  readonly status: number | null;
  readonly output: string;
}

/** The choice of protection in the manual and in the plain manifests. */
const WITH_TLS = { tls: { clients: { secret: 'kvorum-tls' }, peers: { secret: 'kvorum-tls' } } };

/** @param values the contents of the `--values` file, with `WITH_TLS` unless they have `tls` */
export function runHelm(
  helm: string,
  command: 'lint' | 'template',
  values: object = {},
  chart = CHART,
  ...flags: string[]
): HelmResult {
  const home = mkdtempSync(join(ROOT, 'build/helm-'));
  try {
    const file = join(home, 'values.json');
    writeFileSync(file, JSON.stringify({ ...WITH_TLS, ...values }));
    const name = command === 'template' ? ['kvorum'] : [];
    const args = [command, ...name, chart, '--values', file, '--namespace', 'stores', ...flags];
    const env = { HOME: home, KUBECONFIG: '/dev/null', PATH: process.env['PATH'] };
    const { status, stdout, stderr } = spawnSync(helm, args, { env, encoding: 'utf8', timeout: LIMIT_MS });
    return { status, output: status === 0 ? stdout : stdout + stderr };
  } finally {
    rmSync(home, { recursive: true });
  }
}

/** @throws Error if Helm rejects the values */
export function render(helm: string, values: object = {}): Manifest[] {
  const { status, output } = runHelm(helm, 'template', values);
  if (status !== 0) throw new Error(output);
  return parseManifests(output);
}

export const parseManifests = (text: string): Manifest[] =>
  parseAllDocuments(text).flatMap((document) => {
    if (document.errors.length > 0) throw document.errors[0];
    const value: unknown = document.toJS();
    return value === null ? [] : [value as Manifest];
  });

/**
 * Type-checks the manifests and returns the compiler errors, or an empty string. Skips custom resources,
 * which have no types.
 */
export function typeErrors(manifests: readonly Manifest[]): string {
  const folder = join(ROOT, 'build/manifests');
  mkdirSync(folder, { recursive: true });
  try {
    const constants = manifests.flatMap((manifest, at) => {
      const types = TYPE_MODULES[manifest.apiVersion];
      if (types === undefined) return [];
      const name = `${manifest.kind}${at}`;
      return [
        `import type { ${manifest.kind} as ${name} } from 'kubernetes-types/${types}';`,
        `export const manifest${at}: ${name} = ${JSON.stringify(manifest, null, 1)};`,
      ];
    });
    writeFileSync(join(folder, 'manifests.ts'), constants.join('\n'));
    const config = {
      compilerOptions: { noEmit: true, strict: true, module: 'preserve', skipLibCheck: true, types: [] },
      files: ['manifests.ts'],
    };
    writeFileSync(join(folder, 'tsconfig.json'), JSON.stringify(config));
    const compiler = join(ROOT, 'node_modules/typescript/bin/tsc');
    const args = [compiler, '--pretty', 'false', '--project', folder];
    const { stdout, stderr } = spawnSync(process.execPath, args, { encoding: 'utf8', timeout: LIMIT_MS });
    return stdout + stderr;
  } finally {
    rmSync(folder, { recursive: true });
  }
}
