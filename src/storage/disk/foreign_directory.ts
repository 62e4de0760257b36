/**
 * Recognizes directories in which a new store is a mistake: those of other databases, backup archives, and
 * the parents and parts of data directories. An empty store there would look like the loss of all data.
 * It also recognizes paths that mean something else, or whose data would not last.
 *
 * Invariants:
 * - Nothing is written.
 * - A directory that already holds a store is accepted, whatever else is in it.
 */
import { existsSync } from 'node:fs';
import { resolve, sep } from 'node:path';
import { KvError } from '../../foundation/errors.ts';
import { type Disk, DiskError, parentOf } from './disk.ts';

/** Bounds the entries that are opened in a large directory. */
const MAX_PROBED_ENTRIES = 256;
const MAX_ANCESTORS = 3;
const HEADER_BYTES = 32;

interface Layout {
  readonly what: string;
  /** Paths that must all exist. A last part that is a pattern matches any entry. */
  readonly marks: readonly (readonly [...string[], string | RegExp])[];
  /** The subdirectories that belong to it. */
  readonly parts?: RegExp;
}

const ETCD_WAL = /^[0-9a-f]{16}-[0-9a-f]{16}\.wal$/;
const ZOOKEEPER_FILE = /^(log|snapshot)\.[0-9a-f]+$/;
const REDIS_FILE = /^appendonly\.aof|\.aof\.manifest$/;
const STORE: Layout = {
  what: 'a Kvorum data directory',
  marks: [['node.json'], ['log']],
  parts: /^(log|tree|snapshots)(\.|$)/,
};
const ETCD: Layout = { what: 'data of etcd', marks: [['member', /^(snap|wal)$/]], parts: /^member$/ };
const POSTGRES: Layout = {
  what: 'data of PostgreSQL',
  marks: [['PG_VERSION']],
  parts: /^(base|global|pg_.*)$/,
};

const LAYOUTS: readonly Layout[] = [
  ETCD,
  { what: 'data of etcd', marks: [['snap', 'db']] },
  { what: 'data of etcd', marks: [[ETCD_WAL]] },
  POSTGRES,
  { what: 'data of LevelDB or RocksDB', marks: [['CURRENT'], [/^MANIFEST-\d+$/]] },
  { what: 'data of Badger', marks: [['MANIFEST'], [/^(KEYREGISTRY|\d+\.vlog)$/]] },
  { what: 'data of LMDB', marks: [[/^(data|lock)\.mdb$/]] },
  { what: 'data of Redis or Valkey', marks: [[REDIS_FILE]] },
  { what: 'data of Redis or Valkey', marks: [[/^(appendonlydir|dump\.rdb)$/]], parts: /^appendonlydir$/ },
  {
    what: 'data of MySQL or MariaDB',
    marks: [[/^(ibdata1|mysql\.ibd|aria_log_control)$/]],
    parts: /^(mysql|sys|performance_schema|#innodb_.*)$/,
  },
  {
    what: 'data of MongoDB',
    marks: [[/^(WiredTiger(\.wt|\.turtle)?|mongod\.lock)$/]],
    parts: /^(journal|diagnostic\.data)$/,
  },
  { what: 'data of Consul, Nomad or Vault', marks: [['raft', 'raft.db']], parts: /^(raft|serf)$/ },
  { what: 'data of Consul', marks: [['node-id'], [/^(raft|serf)$/]], parts: /^(raft|serf)$/ },
  { what: 'data of ZooKeeper', marks: [['version-2', ZOOKEEPER_FILE]], parts: /^version-2$/ },
  {
    what: 'a Kvorum backup archive',
    marks: [['generations', /^\d{8}-[0-9a-f]{16}$/]],
    parts: /^(generations|parts|leases|readers|unfinished|probe)$/,
  },
  {
    what: 'a Kvorum replica, which opens only with `join`,',
    marks: [['replica.json'], ['copy']],
    parts: /^copy$/,
  },
  { what: 'a Kvorum backup archive', marks: [['leases', /^\d{16}\.json$/]] },
  { what: 'a part of a Kvorum data directory', marks: [[/^([0-9a-f]{16}-[0-9a-f]{8}\.log|t-\d+\.kvt)$/]] },
  { what: 'a part of a Kvorum data directory', marks: [['MANIFEST'], ['tables']] },
];

/** Servers whose packages keep the data in a subdirectory of the path that operators know. */
const CHILD_LAYOUTS: readonly Layout[] = [STORE, ETCD];

/** Key-value stores in a single file of any name, by the bytes at its start. SQLite is a usual neighbour. */
const MAGIC_NUMBERS: readonly (readonly [what: string, pattern: RegExp])[] = [
  ['data of Redis or Valkey', /^(REDIS\d{4}|VALKEY\d{3})/],
  ['a bbolt database, as etcd and Consul write it', /^.{16}\xed\xda\f\xed/s],
  ['data of LMDB', /^.{12,24}\xde\xc0\xef\xbe/s],
];

const MISTAKEN_PATHS = [
  [
    /[/\\](file:)?:memory:/,
    ':memory: would be a folder on disk: for a store in memory, use open({ memory: true })',
  ],
  [/[/\\]~([/\\]|$)/, 'only a shell expands ~: use an absolute path, such as join(homedir(), NAME)'],
  [/[/\\]\.next([/\\]|$)/, 'next build deletes .next: use an absolute path outside the project'],
] as const;

/** @param path Absolute. @throws KvError INVALID_ARGUMENT */
export function refuseMistakenPath(what: string, path: string): void {
  const [, problem] = MISTAKEN_PATHS.find(([pattern]) => pattern.test(path)) ?? [];
  if (problem !== undefined)
    throw new KvError('INVALID_ARGUMENT', `cannot create ${what} in ${path}: ${problem}`, {
      details: { file: path },
    });
}

/**
 * @param isParent The stores go into subdirectories of `path`, so stores in there are expected.
 * @throws KvError INVALID_ARGUMENT; DiskError
 */
export async function refuseForeignDirectory(disk: Disk, path: string, isParent = false): Promise<void> {
  const isStore = await disk.exists(`${path}/node.json`);
  if (isStore && !isParent) return;
  if (!isParent) refuseMistakenPath('a store', path);
  const layouts = isParent ? [STORE, ...LAYOUTS] : LAYOUTS;
  const found =
    (await findLayout(disk, path, layouts)) ??
    (await findInEntries(disk, path, isParent ? [ETCD] : CHILD_LAYOUTS)) ??
    (await findInAncestors(disk, path));
  if (found === undefined) return;
  throw new KvError(
    'INVALID_ARGUMENT',
    `cannot create a store in ${path}: ${found}. Nothing was changed: check the path, or use a new, empty directory`,
    { details: { file: path } },
  );
}

async function findLayout(disk: Disk, path: string, layouts: readonly Layout[]): Promise<string | undefined> {
  const names = await namesIn(disk, path);
  for (const { what, marks } of layouts) {
    const found: string[] = [];
    for (const mark of marks) {
      const folders = mark.slice(0, -1).join('/');
      if (folders !== '' && !names.includes(String(mark[0]))) break;
      const last = mark.at(-1)!;
      const candidates = folders === '' ? names : await namesIn(disk, `${path}/${folders}`);
      const name = candidates.find((one) => (typeof last === 'string' ? one === last : last.test(one)));
      if (name !== undefined) found.push(folders === '' ? name : `${folders}/${name}`);
    }
    if (found.length === marks.length) return `found ${what} in ${path} (${found.join(', ')})`;
  }
  return undefined;
}

async function findInEntries(
  disk: Disk,
  path: string,
  layouts: readonly Layout[],
): Promise<string | undefined> {
  for (const name of (await namesIn(disk, path)).slice(0, MAX_PROBED_ENTRIES)) {
    const header = await headerOf(disk, `${path}/${name}`);
    const [what] = MAGIC_NUMBERS.find(([, pattern]) => pattern.test(header)) ?? [];
    if (what !== undefined) return `found ${what} in ${path} (${name})`;
    const found = header === '' ? await findLayout(disk, `${path}/${name}`, layouts) : undefined;
    if (found !== undefined) return found;
  }
  return undefined;
}

async function findInAncestors(disk: Disk, path: string): Promise<string | undefined> {
  let child = path.replaceAll(sep, '/').replace(/\/+$/, '');
  for (let depth = 0; depth < MAX_ANCESTORS && parentOf(child).length > 1; depth++) {
    const parent = parentOf(child);
    const name = child.slice(parent.length + 1);
    const layouts = [STORE, ...LAYOUTS].filter(({ parts }) => parts?.test(name));
    const found = layouts.length === 0 ? undefined : await findLayout(disk, parent, layouts);
    if (found !== undefined) return `${found}, and ${name} belongs to it`;
    child = parent;
  }
  return undefined;
}

/** Returns no names for a file, and for a directory that is missing or private, such as lost+found. */
async function namesIn(disk: Disk, path: string): Promise<string[]> {
  try {
    return await disk.list(path);
  } catch (error) {
    if (error instanceof DiskError) return [];
    throw error;
  }
}

/** Returns '' for anything but a readable file. */
async function headerOf(disk: Disk, path: string): Promise<string> {
  try {
    const file = await disk.open(path, 'read');
    try {
      const bytes = new Uint8Array(Math.min(HEADER_BYTES, file.sizeBytes()));
      await file.read(bytes, 0);
      return String.fromCharCode(...bytes);
    } finally {
      await file.close();
    }
  } catch (error) {
    if (error instanceof DiskError) return '';
    throw error;
  }
}

/** An empty path is an unset variable, which would create a store in the working directory. */
export function refuseEmptyPath(path: string): void {
  if (path.trim() === '' && !existsSync(resolve(path, 'node.json')))
    throw new KvError('INVALID_ARGUMENT', 'the path is empty: name a directory, or "." for the current one');
}
