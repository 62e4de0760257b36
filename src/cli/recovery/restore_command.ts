/**
 * `kvorum restore`: creates a data directory from a snapshot or from a point in time in an archive.
 *
 * With `--into-cluster` it shows how the keys under a prefix of a running cluster have changed since a
 * restore point, asks for confirmation and restores them.
 */

import { existsSync, statSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { type Command, Option } from 'commander';
import type { ArchivedPastResult } from '../../backup/archived_past.ts';
import type { ChangeKind, PastEntry } from '../../backup/key_change.ts';
import type { PrefixDifference, RestoreMode } from '../../backup/restore_prefix.ts';
import { flatKey } from '../../client/requests/key_range.ts';
import { isTuple } from '../../client/requests/tuples.ts';
import type { AnyKey, Store } from '../../client/types/store_types.ts';
import { bytesBelow } from '../../foundation/encoding/tuple_layout.ts';
import { hasCode, KvError } from '../../foundation/errors.ts';
import { realPorts } from '../../foundation/real_ports.ts';
import { foreignEndpointIn, schemeOf } from '../../foundation/streams/address.ts';
import { counted } from '../../foundation/wording/counted.ts';
import { rangeContains } from '../../kv/model/keyspace.ts';
import type { ParentHistory } from '../../node/directory/lineage_record.ts';
import type { PointInTimeSource, ReplayProgress, ReplayTarget } from '../../node/offline/past_store.ts';
import type { NewDirectoryOptions } from '../../node/offline/restore.ts';
import { NodeDisk } from '../../storage/disk/node_disk.ts';
import { retryWhileHeld } from '../../storage/disk/node_retries.ts';
import { sharesPast } from '../../wire/messages/lineage.ts';
import { openArchive } from '../backup/target_flags.ts';
import { type ConfigFlag, configOption, offlineConfig } from '../config/setting_options.ts';
import { type GlobalOptions, positiveInteger, withAdmin, withStore } from '../endpoints.ts';
import {
  inStore,
  type KeyFlags,
  keyParser,
  readableKey,
  TEXT_OPTION,
  TUPLE_OPTION,
} from '../keys/key_syntax.ts';
import { noteRefusals, refusalsJson } from '../refused_records.ts';
import { parseMembers } from '../serve.ts';
import { assertWithinHistory, storeClockOffsetMs } from '../store_time.ts';
import { isConfirmed } from '../terminal/input.ts';
import { note, print, printJson, progressReporter, table } from '../terminal/output.ts';
import { parseTimestamp } from '../terminal/timestamps.ts';

interface RestoreFlags extends PrefixFlags {
  readonly data?: string;
  readonly listen: string;
  readonly peerListen: string;
  readonly id?: string;
  readonly cluster?: string;
  readonly transport?: string;
  readonly tree: string;
  readonly bumpRevision?: string;
  readonly at?: string;
  readonly revision?: string;
  readonly intoCluster?: boolean;
}

/** @param parent `snapshot` has the command too, as etcdutl does. */
export function addRestore(program: Command, parent = program): void {
  parent
    .command('restore')
    .description('create a new cluster from a backup, or restore keys into the running cluster')
    .argument('[file]', 'snapshot of Kvorum (kvorum snapshot save), or of etcd 3.4 to 3.7')
    .option(
      '--from <place>',
      'restore from an archive of kvorum backup start instead of a file: a directory or s3://BUCKET/PREFIX',
    )
    .option('--encrypt-key-file <file>', "file with the backup's encryption key")
    .option('--generation <n>', 'archive generation to restore, as shown by kvorum backup list')
    .option('--at <time>', 'point in time to restore: 2026-12-18T10:00Z, 10:00+01:00, "2h ago"')
    .option('--revision <n>', 'revision to restore')
    .addOption(configOption())
    .optionsGroup('For a new cluster:')
    .option(
      '--data <directory>',
      'data directory to create, which must be new or empty; with --into-cluster, the store to restore keys in',
    )
    .option(
      '--listen <host:port>',
      'client address of the restored node, for a single-node cluster',
      '127.0.0.1:7400',
    )
    .option('--peer-listen <host:port>', 'peer address of the restored node', '127.0.0.1:7401')
    .option('--id <n>', 'id of this node in --cluster')
    .option('--cluster <list>', 'initial members, as for serve: ID=PEERHOST:PORT/CLIENTHOST:PORT,...')
    .option('--transport <scheme>', 'scheme of the custom transport that addresses in --cluster use')
    .option('--tree <kind>', 'storage engine: tables or rocksdb', 'tables')
    .option(
      '--bump-revision <n>',
      'amount to add to the revision (default 1000000000; 0 for a snapshot of etcd)',
    )
    .optionsGroup('For the running cluster:')
    .option(
      '--into-cluster',
      'restore deleted keys into the running cluster; requires --prefix or --collection, and --at or --revision',
    )
    .option('--prefix <prefix>', 'restore only keys with this prefix; "" for all keys')
    .option('--collection <name>', 'restore only this collection, below --prefix if that is given')
    .option(...TUPLE_OPTION)
    .option(...TEXT_OPTION)
    .option('--replace', 'also revert modified keys to their old values')
    .addOption(
      new Option('--exact', 'also delete keys created after the restore point').implies({ replace: true }),
    )
    .option('--dry-run', 'show the changes without writing anything')
    .option('--yes', 'skip the confirmation prompt')
    .addHelpText(
      'after',
      '\nIn a new cluster the revision is raised and earlier revisions are compacted, so that clients ' +
        'of the old store never see a revision reused.\nWithout --from, --into-cluster reads the history ' +
        'that the cluster itself still has.\n--at rejects times before the first write, and times ' +
        'that a wrong clock has affected.' +
        '\n\nExamples:\n  kvorum restore backup.db --data ./restored && ' +
        'kvorum serve --data ./restored\n  kvorum restore --from ./archive --at "2h ago" --data ' +
        './restored\n  kvorum restore --into-cluster --prefix app/ --at "10 min ago"',
    )
    .action(async (file: string | undefined, flags: RestoreFlags) => {
      const globals = program.opts<GlobalOptions>();
      const moment = parseRestorePoint(flags);
      checkOptions(file, flags, moment);
      const { data = globals.data } = flags;
      if (flags.intoCluster === true)
        return restorePrefixCommand(data === undefined ? globals : { ...globals, data }, flags, moment);
      const isJson = globals.json === true;
      if (file === undefined) return restoreFromArchive(flags, moment, isJson);
      const options = { ...(await directoryOptions(flags)), file: resolve(file) };
      const { restoreIfEtcd } = await import('./etcd_restore.ts');
      if (await restoreIfEtcd(options, flags.bumpRevision !== undefined, isJson)) return;
      const { restoreDirectory } = await import('../../node/offline/restore.ts');
      const restored = await restoreDirectory(options);
      if (isJson) return printJson(restored);
      print(
        `cluster ${restored.clusterId}: ${counted(restored.records, 'records')}, at revision ${restored.revision}`,
      );
    });
}

function parseRestorePoint({ at, revision }: RestoreFlags): ReplayTarget {
  if (at !== undefined && revision !== undefined)
    throw new KvError('INVALID_ARGUMENT', 'give either --at or --revision');
  return {
    timeMs: at === undefined ? undefined : parseTimestamp('--at', at, Date.now()),
    revision: revision === undefined ? undefined : positiveInteger('--revision', revision),
  };
}

/** @throws KvError INVALID_ARGUMENT for an invalid combination of options */
function checkOptions(
  file: string | undefined,
  flags: RestoreFlags,
  { timeMs, revision }: ReplayTarget,
): void {
  const { from, data, intoCluster, prefix, collection, replace, dryRun } = flags;
  const refuse = (message: string): never => {
    throw new KvError('INVALID_ARGUMENT', message);
  };
  const hasRestorePoint = (timeMs ?? revision) !== undefined;
  if (file !== undefined && from !== undefined) refuse('give either a snapshot file or --from');
  if (from !== undefined && existsSync(from) && statSync(from).isFile())
    refuse(`${from} is a file, not an archive: give a snapshot file without --from`);
  if (flags.transport !== undefined && flags.cluster === undefined) refuse('--transport requires --cluster');
  if (flags.generation !== undefined && from === undefined) refuse('--generation requires --from');
  if (file !== undefined && hasRestorePoint)
    refuse('a snapshot file has a single revision: --at and --revision require --from or --into-cluster');
  if (intoCluster === true) {
    if (file !== undefined) refuse('--into-cluster takes no snapshot file');
    if ((prefix ?? collection) === undefined)
      refuse('--into-cluster needs --prefix or --collection; use --prefix "" for all keys');
    if (!hasRestorePoint) refuse('--into-cluster needs --at or --revision to select the restore point');
    return;
  }
  if ((prefix ?? collection) !== undefined || replace === true || dryRun === true)
    refuse('--prefix, --collection, --replace, --exact and --dry-run require --into-cluster');
  if (file === undefined && from === undefined)
    refuse('nothing to restore: specify a snapshot file, or an archive with --from');
  if (file !== undefined && statSync(file, { throwIfNoEntry: false })?.isDirectory())
    refuse(`${file} is a directory, not a snapshot file: use --from for an archive`);
  if (data === undefined) refuse('--data is missing: specify the data directory to create');
  if (/^(\s*$|~)/.test(data!))
    refuse(`--data is ${JSON.stringify(data)}, which is empty or unexpanded: begin the path with / or ./`);
}

async function restoreFromArchive(flags: RestoreFlags, moment: ReplayTarget, isJson: boolean): Promise<void> {
  const { restoreToPointInTime } = await import('../../node/offline/restore.ts');
  const options = await directoryOptions(flags);
  const { result: restored, ...source } = await withRestoreSource(flags, moment, isJson, (past) =>
    restoreToPointInTime(options, past),
  );
  if (isJson) return printJson({ ...restored, ...source });
  const written = new Date(restored.pastTimeMs).toISOString();
  print(
    `cluster ${restored.clusterId}: restored revision ${restored.pastRevision} (${written}), now at revision ${restored.revision}`,
  );
}

async function directoryOptions(flags: RestoreFlags): Promise<NewDirectoryOptions> {
  // Imported lazily, because other commands do not need these modules.
  const [{ DEFAULT_BUMP_REVISION }, { parseConfig }, { checkFounders }] = await Promise.all([
    import('../../node/offline/raised_revision.ts'),
    import('../../foundation/settings/config.ts'),
    import('../../server/founders.ts'),
  ]);
  const { bumpRevision, cluster, data = '', listen, peerListen, tree, id = '1' } = flags;
  const members =
    cluster === undefined
      ? [{ id: 1, peerAddress: peerListen, clientAddress: listen }]
      : parseMembers(cluster);
  checkFounders(members);
  // Validates the addresses.
  parseConfig({ server: { clientListen: listen, peerListen } });
  for (const member of members) {
    const foreign = foreignEndpointIn(member.peerAddress, flags.transport);
    if (foreign !== undefined)
      throw new KvError(
        'CONFIG_INVALID',
        `the address of node ${member.id} is ${JSON.stringify(foreign)}, allowed: HOST:PORT or nats://NAME; for a custom transport, add --transport ${schemeOf(foreign)}`,
      );
  }
  return {
    disk: new NodeDisk(),
    ports: realPorts(),
    config: await offlineConfig(flags, tree),
    path: resolve(data),
    nodeId: positiveInteger('--id', id),
    members,
    bumpRevision:
      bumpRevision === undefined
        ? DEFAULT_BUMP_REVISION
        : positiveInteger('--bump-revision', bumpRevision, 0),
  };
}

interface PrefixFlags extends ConfigFlag, SourceFlags, KeyFlags {
  readonly prefix?: string;
  readonly collection?: string;
  readonly replace?: boolean;
  readonly exact?: boolean;
  readonly dryRun?: boolean;
  readonly yes?: boolean;
}

interface PastKeys {
  read(prefix: AnyKey): AsyncIterable<PastEntry>;
  close(): Promise<void>;
}

async function restorePrefixCommand(
  globals: GlobalOptions,
  flags: PrefixFlags,
  moment: ReplayTarget,
): Promise<void> {
  const { prefixDifference, restorePrefix } = await import('../../backup/restore_prefix.ts');
  const mode: RestoreMode = flags.exact === true ? 'exact' : flags.replace === true ? 'replace' : 'missing';
  const isJson = globals.json === true;
  const offsetMs = await storeClockOffsetMs(globals, moment.timeMs === undefined ? undefined : '--at');
  const clock = { wallMs: (): number => Date.now() + offsetMs };
  await withStore(globals, async (store) => {
    const past = await openPastKeys(store, flags, moment, globals);
    try {
      const prefix = await prefixOf(store, past, flags);
      if (moment.timeMs !== undefined && flags.from === undefined) {
        const bytes = Buffer.from(flatKey(prefix));
        const key = isTuple(prefix) ? bytesBelow(bytes).start : bytes;
        await assertWithinHistory(globals, key, moment.timeMs, clock.wallMs());
      }
      const options = { store, prefix, mode, clock, past: () => past.read(prefix) };
      const difference = await prefixDifference(options);
      if (flags.collection !== undefined && Object.values(difference.counts).every((count) => count === 0))
        throw new KvError(
          'NOT_FOUND',
          `there is no collection ${JSON.stringify(flags.collection)}, now or at the restore point`,
        );
      if (!isJson) print(differenceTable(difference, mode, flags.prefix ?? ''));
      const count = countWrites(difference, mode);
      if (flags.dryRun === true || count === 0) {
        if (isJson) printJson(asJson(difference));
        return;
      }
      if (flags.yes !== true && !(await isConfirmed(`Continue (keys to write: ${count})?`))) {
        note('nothing was written');
        process.exitCode = 1;
        return;
      }
      const { refused = 0, refusals = [], ...restored } = await restorePrefix(options);
      if (refused > 0) process.exitCode = 1;
      if (isJson)
        return printJson({ ...asJson(difference), ...restored, ...refusalsJson({ refused, refusals }) });
      const { restored: back, deleted, skipped, revision } = restored;
      print(`keys restored: ${back}, deleted: ${deleted}${revision > 0 ? `, at revision ${revision}` : ''}`);
      if (skipped > 0) note(`keys skipped because of concurrent writes: ${skipped}`);
      noteRefusals({ refused, refusals });
    } finally {
      await past.close();
    }
  });
}

async function prefixOf(store: Store, past: PastKeys, flags: PrefixFlags): Promise<AnyKey> {
  const { prefix: typed, collection } = flags;
  const wasThere = async (key: AnyKey): Promise<boolean> => {
    try {
      for await (const _ of past.read(key)) return true;
    } catch (error) {
      if (!hasCode(error, 'PERMISSION_DENIED')) throw error;
    }
    return false;
  };
  const parse = await keyParser(
    { use: 'changes', prefixes: [typed] },
    flags,
    async (key) => (await wasThere(key)) || inStore(store)(key, true),
  );
  const prefix = typed === undefined ? [] : parse(typed);
  if (collection === undefined) return prefix;
  if (isTuple(prefix)) return [...prefix, 'collection', collection];
  return Buffer.concat([Buffer.from(prefix), Buffer.from(flatKey(['collection', collection]))]);
}

/**
 * Opens the keys at the restore point, from an archive if `--from` is set and otherwise from the cluster's
 * own history.
 */
async function openPastKeys(
  store: Store,
  flags: PrefixFlags,
  moment: ReplayTarget,
  globals: GlobalOptions,
): Promise<PastKeys> {
  if (flags.from === undefined) {
    const { revision, timeMs: atTimeMs } = moment;
    return { read: (prefix) => store.scan({ prefix, revision, atTimeMs }), close: async () => undefined };
  }
  const { openAtPointInTime, scanPrefix } = await import('../../node/offline/past_store.ts');
  const directory = await mkdtemp(join(tmpdir(), 'kvorum-restore-'));
  const removeDirectory = (): Promise<void> =>
    retryWhileHeld(() => rm(directory, { recursive: true, force: true }));
  try {
    const config = await offlineConfig(flags);
    const treeOptions = { disk: new NodeDisk(), path: join(directory, 'tree'), ports: realPorts() };
    const running = await withAdmin(globals, (admin) => admin.history());
    const { result } = await withRestoreSource(flags, moment, globals.json === true, async (source) => {
      await retryWhileHeld(() => rm(treeOptions.path, { recursive: true, force: true }));
      return { archived: source.parent, past: await openAtPointInTime({ ...treeOptions, config }, source) };
    });
    const { archived, past } = result;
    // Copying keys between clusters is a valid use, so this is no error.
    if (archived !== undefined && !isOwnPast(running, archived))
      note(
        `warning: the archive is from cluster ${archived.clusterId}, which is neither this cluster (${running.clusterId}) nor the cluster it was restored from`,
      );
    return {
      async *read(prefix) {
        const bytes = Buffer.from(flatKey(prefix));
        const { start, end } = bytesBelow(bytes);
        for await (const entry of scanPrefix(past, bytes))
          if (!isTuple(prefix) || rangeContains(start, end, entry.key)) yield entry;
      },
      close: async () => {
        await past.close();
        await removeDirectory();
      },
    };
  } catch (error) {
    await removeDirectory();
    throw error;
  }
}

function isOwnPast(running: ParentHistory, archived: ParentHistory): boolean {
  const marks = archived.lineage.terms.flatMap(({ mark }) => mark || []);
  const { parent } = running.lineage;
  // An archive of release 0.2.0 has no marks, so its cluster id is the only evidence.
  if (marks.length === 0) return [running.clusterId, parent?.clusterId].includes(archived.clusterId);
  return sharesPast(running.lineage, archived.lineage) || marks.includes(parent?.mark ?? '');
}

function countWrites({ counts }: PrefixDifference, mode: RestoreMode): number {
  const deletions = mode === 'exact' ? counts.added + counts.outlived : 0;
  return counts.missing + (mode === 'missing' ? 0 : counts.changed) + deletions;
}

/** Formats the changes since the restore point, with the planned action for each kind. */
function differenceTable({ counts, examples }: PrefixDifference, mode: RestoreMode, prefix: string): string {
  const deletion = mode === 'exact' ? 'are deleted' : 'stay; --exact deletes them';
  const labels: Readonly<Record<ChangeKind, readonly [string, string]>> = {
    missing: ['deleted since', 'are restored'],
    changed: [
      'changed since',
      mode === 'missing' ? 'stay; --replace reverts them' : 'revert to their old value and expiry',
    ],
    added: ['new since', deletion],
    outlived: ['rewritten since, and would have expired', deletion],
    ended: ['deleted since', 'are not restored: their lease or TTL has expired'],
    contender: ['entries of locks and elections', 'are neither restored nor deleted'],
    same: ['unchanged', ''],
  };
  const kinds = (Object.keys(labels) as ChangeKind[]).filter((kind) => counts[kind] > 0);
  if (kinds.length === 0)
    return `no key has the prefix ${JSON.stringify(prefix)}, now or at the restore point`;
  const rows = kinds.map((kind) => {
    const exampleKeys = kind === 'same' ? [] : examples[kind].map(readableKey);
    const more = exampleKeys.length > 0 && counts[kind] > exampleKeys.length ? ', ...' : '';
    return [String(counts[kind]), ...labels[kind], `${exampleKeys.join(', ')}${more}`];
  });
  return table([['keys', '', 'what happens', 'such as'], ...rows]);
}

const asJson = ({ counts }: PrefixDifference): object => ({ changes: counts });

interface SourceFlags {
  readonly from?: string;
  readonly encryptKeyFile?: string;
  readonly generation?: string;
}

/**
 * Runs `build` on the archive's state at `moment`, and prints what the operator should know about the choice.
 * @throws KvError as `readArchivedPast`
 */
async function withRestoreSource<T>(
  { from = '', encryptKeyFile, generation }: SourceFlags,
  moment: ReplayTarget,
  isQuiet: boolean,
  build: (past: PointInTimeSource) => Promise<T>,
): Promise<ArchivedPastResult<T>> {
  const { readArchivedPast } = await import('../../backup/archived_past.ts');
  const archive = await openArchive({ to: from, encryptKeyFile });
  try {
    const onProgress = isQuiet ? undefined : progressReporter(archive.ports.clock, progressLine);
    const read = await readArchivedPast(archive, { ...moment, generation }, (past) =>
      build({ ...past, onProgress }),
    );
    for (const line of read.notes) note(line);
    return read;
  } finally {
    archive.target.close();
  }
}

const progressLine = ({ entries, revision, timeMs }: ReplayProgress): string =>
  `${entries} entries after the snapshot: revision ${revision}, ${new Date(timeMs).toISOString()}`;
