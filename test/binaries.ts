/**
 * Finds and installs the third-party servers that some tests compare against.
 *
 * A test file declares them in a comment such as `// needs: etcd, etcdctl`. In a full run, the runner
 * installs exactly the declared binaries (`installMissing`). The test calls `requireBinaries` and skips
 * itself if one is missing. A policy file stops package scripts from starting services during installation.
 */
import { spawnSync } from 'node:child_process';
import { accessSync, chmodSync, constants, existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { homedir } from 'node:os';
import { delimiter, join } from 'node:path';

/** Maps each binary to the Debian package that provides it. */
const PACKAGES = {
  etcd: 'etcd-server',
  etcdctl: 'etcd-client',
  'nats-server': 'nats-server',
  nginx: 'nginx',
  'redis-server': 'redis-server',
  patroni: 'patroni',
  pg_ctlcluster: 'postgresql',
  'python3-etcd3': 'python3-etcd3',
  'python3-etcd3gw': 'python3-etcd3gw',
  prometheus: 'prometheus',
  promtool: 'prometheus',
  jsonnet: 'jsonnet',
} as const;

/**
 * Maps binaries that Debian lacks to conda-forge packages. micromamba installs each into its own directory.
 */
const CONDA_PACKAGES = {
  bun: 'bun',
  deno: 'deno',
  helm: 'kubernetes-helm',
  kubectl: 'kubernetes-client',
  weed: 'seaweedfs',
} as const;

/** Maps each library to a file whose presence shows that it is installed. */
const LIBRARIES: Readonly<Record<string, string>> = {
  'python3-etcd3': '/usr/lib/python3/dist-packages/etcd3/__init__.py',
  'python3-etcd3gw': '/usr/lib/python3/dist-packages/etcd3gw/__init__.py',
};

type DebianName = keyof typeof PACKAGES;
type CondaName = keyof typeof CONDA_PACKAGES;
export type BinaryName = DebianName | CondaName;

const CONDA_FOLDER = join(homedir(), '.cache', 'kvorum-tests', 'programs');

/** Extra search directories. Debian installs servers outside a regular user's PATH. */
const EXTRA_SEARCH_PATHS = [
  '/usr/local/sbin',
  '/usr/sbin',
  '/usr/local/bin',
  '/usr/bin',
  ...Object.values(CONDA_PACKAGES).map((name) => join(CONDA_FOLDER, name, 'bin')),
];
const INSTALL_TIMEOUT_MS = 300_000;
const POLICY_FILE = '/usr/sbin/policy-rc.d';

export function isBinaryName(name: string): name is BinaryName {
  return Object.hasOwn(PACKAGES, name) || isCondaName(name);
}

function isCondaName(name: string): name is CondaName {
  return Object.hasOwn(CONDA_PACKAGES, name);
}

const isDebianName = (name: BinaryName): name is DebianName => !isCondaName(name);

/** The full path of a program, or undefined when it is not installed. */
export function findBinary(
  name: string,
  places: readonly string[] = [...(process.env['PATH'] ?? '').split(delimiter), ...EXTRA_SEARCH_PATHS],
): string | undefined {
  const library = LIBRARIES[name];
  if (library !== undefined) return existsSync(library) ? library : undefined;
  for (const place of places) {
    if (place === '') continue;
    const path = join(place, name);
    try {
      accessSync(path, constants.X_OK);
      return path;
    } catch {
      // Missing or not executable: try the next directory.
    }
  }
  return undefined;
}

/** Returns the `skipped:` message with install commands for the missing binaries. */
export function skippedLine(missing: readonly BinaryName[]): string {
  const packages = [...new Set(missing.filter(isDebianName).map((name) => PACKAGES[name]))];
  const fromConda = [...new Set(missing.filter(isCondaName).map((name) => CONDA_PACKAGES[name]))];
  const ways = [
    ...(packages.length > 0 ? [`apt-get install -y ${packages.join(' ')}`] : []),
    ...(fromConda.length > 0 ? [`micromamba install -c conda-forge ${fromConda.join(' ')}`] : []),
  ];
  return `skipped: ${missing.join(', ')} not installed; install with: ${ways.join('; ')}`;
}

/**
 * Returns the paths of the named programs. If any is missing, prints a `skipped: ...` line with install
 * commands, which the runner shows, and returns undefined.
 */
export function requireBinaries<Name extends BinaryName>(
  names: readonly Name[],
  places?: readonly string[],
): Record<Name, string> | undefined {
  const found: Partial<Record<Name, string>> = {};
  const missing: Name[] = [];
  for (const name of names) {
    const path = findBinary(name, places);
    if (path === undefined) missing.push(name);
    else found[name] = path;
  }
  if (missing.length > 0) {
    console.log(skippedLine(missing));
    return undefined;
  }
  return found as Record<Name, string>;
}

/**
 * Returns the binaries listed in the `// needs:` comments of a test source.
 * @throws Error if a name has no known package.
 */
export function declaredBinaries(source: string): BinaryName[] {
  const names: BinaryName[] = [];
  for (const match of source.matchAll(/^(?:\/\/| \*) needs: (.+)$/gm)) {
    for (const name of match[1]!.split(/[\s,]+/).filter((word) => word !== '')) {
      if (!isBinaryName(name))
        throw new Error(
          `needs: ${name}: not one of ${[...Object.keys(PACKAGES), ...Object.keys(CONDA_PACKAGES)].join(', ')}`,
        );
      names.push(name);
    }
  }
  return [...new Set(names)];
}

/** The system operations that installation uses. Tests substitute a fake. */
export interface Installer {
  /** True if apt can be used, which requires root on Debian. */
  readonly allowed: boolean;
  find(name: string): string | undefined;
  /** Runs apt-get non-interactively. Returns true on success. */
  apt(args: readonly string[]): boolean;
  /** Installs a conda-forge package. Returns false on failure or if micromamba is missing. */
  conda(packageName: string): boolean;
}

function systemInstaller(): Installer {
  return {
    allowed:
      process.getuid?.() === 0 && existsSync('/etc/debian_version') && findBinary('apt-get') !== undefined,
    find: (name) => findBinary(name),
    apt: (args) =>
      withoutServices(() => {
        const env = { ...process.env, DEBIAN_FRONTEND: 'noninteractive', RUNLEVEL: '1' };
        const { status, stderr } = spawnSync('apt-get', ['-qq', ...args], {
          env,
          stdio: ['ignore', 'ignore', 'pipe'],
          timeout: INSTALL_TIMEOUT_MS,
        });
        if (status !== 0) console.log(`apt-get ${args.join(' ')}: ${stderr.toString().trim()}`);
        return status === 0;
      }),
    conda: (packageName) => {
      const micromamba = findBinary('micromamba');
      if (micromamba === undefined) return false;
      const folder = join(CONDA_FOLDER, packageName);
      const args = ['create', '-y', '-q', '-p', folder, '-c', 'conda-forge', packageName];
      const { status, stderr } = spawnSync(micromamba, args, {
        stdio: ['ignore', 'ignore', 'pipe'],
        timeout: INSTALL_TIMEOUT_MS,
      });
      if (status !== 0) console.log(`micromamba ${args.join(' ')}: ${stderr.toString().trim()}`);
      return status === 0;
    },
  };
}

/**
 * Runs `work` with a policy-rc.d file that exits with 101, which stops Debian package scripts from starting
 * services. An existing policy file is left unchanged.
 */
function withoutServices<T>(work: () => T): T {
  if (existsSync(POLICY_FILE)) return work();
  writeFileSync(
    POLICY_FILE,
    '#!/bin/sh\n# kvorum tests: no service starts while packages are installed\nexit 101\n',
  );
  chmodSync(POLICY_FILE, 0o755);
  try {
    return work();
  } finally {
    if (readFileSync(POLICY_FILE, 'utf8').includes('kvorum tests')) rmSync(POLICY_FILE);
  }
}

/** Installs the missing binaries if permitted. Returns those that are still missing. */
export function installMissing(
  names: readonly BinaryName[],
  installer: Installer = systemInstaller(),
): BinaryName[] {
  const isMissing = (name: BinaryName): boolean => installer.find(name) === undefined;
  const missing = names.filter(isMissing);
  for (const name of new Set(missing.filter(isCondaName).map((one) => CONDA_PACKAGES[one])))
    installer.conda(name);
  const packages = [...new Set(missing.filter(isDebianName).map((name) => PACKAGES[name]))];
  if (packages.length === 0 || !installer.allowed) return missing.filter(isMissing);
  if (installer.apt(['update'])) installer.apt(['install', '-y', '--no-install-recommends', ...packages]);
  return missing.filter(isMissing);
}
