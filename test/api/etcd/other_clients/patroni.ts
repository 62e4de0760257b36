/**
 * Runs two PostgreSQL servers managed by Patroni, with the cluster under test in place of etcd.
 *
 * PostgreSQL refuses to run as root. Under root, all processes and files therefore belong to Debian's
 * `postgres` user.
 */
import { execFileSync, spawn } from 'node:child_process';
import { chownSync, closeSync, existsSync, mkdirSync, openSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { freePorts } from '../../../support/free_ports.ts';
import { killOnExit, signal, temporaryDirectory, whenTestEnds } from '../../../support/processes.ts';
import { eventually } from '../../../support/waiting.ts';

const OWNER = 'postgres';
const START_LIMIT_MS = 90_000;

export interface PatroniOptions {
  readonly endpoints: readonly string[];
  readonly user: string;
  readonly password: string;
  /** The directory of the PostgreSQL binaries. */
  readonly binaries: string;
}

interface PatroniMember {
  readonly name: string;
  readonly home: string;
  readonly rest: number;
  readonly pid: number;
}

export class Patroni {
  readonly members: readonly PatroniMember[];

  private constructor(members: readonly PatroniMember[]) {
    this.members = members;
  }

  /** Starts both servers. Resolves when one is the primary and the other its replica. */
  static async start(options: PatroniOptions): Promise<Patroni> {
    const directory = ownedDirectory();
    const ports = await freePorts(4);
    const members = [0, 1].map((at) => startMember(directory, `pg${at + 1}`, ports.slice(2 * at), options));
    const patroni = new Patroni(members);
    await patroni.#until('a primary and a replica', async () => {
      const states = await Promise.all(members.map(({ rest }) => stateOf(rest)));
      return states
        .map(({ role }) => role)
        .sort()
        .join() === 'master,replica' && states.every(({ state }) => state === 'running')
        ? true
        : undefined;
    });
    return patroni;
  }

  /** Returns the name of the primary, or undefined unless there is exactly one. */
  async primary(): Promise<string | undefined> {
    const states = await Promise.all(this.members.map(({ rest }) => stateOf(rest)));
    const names = this.members.filter((_, at) => states[at]?.role === 'master').map(({ name }) => name);
    return names.length === 1 ? names[0] : undefined;
  }

  end(): void {
    for (const { name } of this.members) this.kill(name);
  }

  /** Kills a member and its PostgreSQL server, to simulate a machine failure. */
  kill(name: string): void {
    const member = this.members.find((one) => one.name === name);
    if (member === undefined) return;
    signal(member.pid, 'SIGKILL');
    killPostgres(member.home);
  }

  async #until(what: string, check: () => Promise<true | undefined>): Promise<void> {
    try {
      await eventually(what, check, START_LIMIT_MS);
    } catch (error) {
      const said = this.members.map(
        ({ name, home }) => `${name}:\n${readFileSync(join(home, 'log'), 'utf8').slice(-2_000)}`,
      );
      throw new Error(`${error instanceof Error ? error.message : String(error)}\n${said.join('\n')}`);
    }
  }
}

/** Creates a temporary directory owned by the PostgreSQL user. */
export function ownedDirectory(): string {
  const directory = temporaryDirectory();
  const owner = ownerOf();
  if (owner !== undefined) chownSync(directory, owner.uid, owner.gid);
  return directory;
}

/** Returns the uid and gid to run PostgreSQL as, or undefined for the current user. */
export function ownerOf(): { readonly uid: number; readonly gid: number } | undefined {
  if (process.getuid?.() !== 0) return undefined;
  const idOf = (flag: string): number => Number(execFileSync('id', [flag, OWNER], { encoding: 'utf8' }));
  return { uid: idOf('-u'), gid: idOf('-g') };
}

/** Kills PostgreSQL, which keeps running after Patroni dies. */
function killPostgres(home: string): void {
  const file = join(home, 'data', 'postmaster.pid');
  if (existsSync(file)) signal(Number(readFileSync(file, 'utf8').split('\n')[0]), 'SIGKILL');
}

function startMember(
  directory: string,
  name: string,
  ports: readonly number[],
  options: PatroniOptions,
): PatroniMember {
  const [rest, port] = ports as [number, number];
  const home = join(directory, name);
  mkdirSync(home);
  const file = join(home, 'patroni.json');
  // Patroni expects YAML, and JSON is valid YAML.
  writeFileSync(file, JSON.stringify(configOf(home, name, rest, port, options)));
  const owner = ownerOf();
  if (owner !== undefined) for (const path of [home, file]) chownSync(path, owner.uid, owner.gid);
  const env = { ...process.env, HOME: home };
  // Log to a file: PostgreSQL outlives Patroni and would keep a pipe open.
  const log = openSync(join(home, 'log'), 'w+');
  const child = spawn('patroni', [file], { cwd: home, env, stdio: ['ignore', log, log], ...owner });
  closeSync(log);
  killOnExit(child.pid!);
  whenTestEnds(() => killPostgres(home));
  return { name, home, rest, pid: child.pid! };
}

function configOf(home: string, name: string, rest: number, port: number, options: PatroniOptions): object {
  const { endpoints, user, password, binaries } = options;
  const login = (username: string) => ({ username, password: 'secret' });
  return {
    scope: 'demo',
    name,
    restapi: { listen: `127.0.0.1:${rest}`, connect_address: `127.0.0.1:${rest}` },
    etcd3: { hosts: endpoints, username: user, password },
    bootstrap: {
      // The shortest timeouts that Patroni allows.
      dcs: { ttl: 20, loop_wait: 2, retry_timeout: 5 },
      initdb: [{ encoding: 'UTF8' }, { locale: 'C' }],
    },
    postgresql: {
      listen: `127.0.0.1:${port}`,
      connect_address: `127.0.0.1:${port}`,
      data_dir: join(home, 'data'),
      bin_dir: binaries,
      pgpass: join(home, 'pgpass'),
      authentication: { superuser: login('postgres'), replication: login('replicator') },
      parameters: { unix_socket_directories: home, fsync: 'off', shared_buffers: '16MB' },
      pg_hba: [
        'local all all trust',
        'host all all 127.0.0.1/32 md5',
        'host replication all 127.0.0.1/32 md5',
      ],
    },
  };
}

async function stateOf(rest: number): Promise<{ readonly role?: string; readonly state?: string }> {
  try {
    const answer = await fetch(`http://127.0.0.1:${rest}/patroni`, { signal: AbortSignal.timeout(2_000) });
    return JSON.parse(await answer.text());
  } catch {
    // Patroni is not listening yet, or has exited.
    return {};
  }
}

/** Returns Debian's bin directory for the newest installed PostgreSQL. */
export function postgresBinDirectory(): string {
  const all = execFileSync('sh', ['-c', 'ls -d /usr/lib/postgresql/*/bin | sort -V'], { encoding: 'utf8' });
  return all.trim().split('\n').at(-1)!;
}
