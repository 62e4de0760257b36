/**
 * `kvorum restore`: creates a data directory from a snapshot or from a point in time in an archive. Can also
 * restore one prefix of a running cluster (restore_prefix_command.ts).
 */
import { resolve } from 'node:path';
import { type Command, Option } from 'commander';
import { KvError } from '../../foundation/errors.ts';
import type { ReplayTarget } from '../../node/offline/past_store.ts';
import type { NewDirectoryOptions } from '../../node/offline/restore.ts';
import { type GlobalOptions, positiveInteger } from '../endpoints.ts';
import { parseMembers } from '../serve.ts';
import { print, printJson } from '../terminal/output.ts';
import { parseTimestamp } from '../terminal/timestamps.ts';
import { configOption, offlineConfig } from './offline_config.ts';
import { type PrefixFlags, restorePrefixCommand } from './restore_prefix_command.ts';
import { withRestoreSource } from './restore_source.ts';

interface RestoreFlags extends PrefixFlags {
  readonly data?: string;
  readonly listen: string;
  readonly peerListen: string;
  readonly id?: string;
  readonly cluster?: string;
  readonly tree: string;
  readonly bumpRevision?: string;
  readonly at?: string;
  readonly revision?: string;
  readonly intoCluster?: boolean;
}

export function addRestore(program: Command): void {
  program
    .command('restore')
    .description('make a new cluster from a backup, or bring keys of the running cluster back')
    .argument('[file]', 'a snapshot, as kvorum or etcdctl snapshot save stores it or as nodes keep it')
    .option(
      '--from <place>',
      'instead of a file: where kvorum backup start writes to, a directory or s3://BUCKET/PREFIX',
    )
    .option('--encrypt-key-file <file>', 'the key of an encrypted archive')
    .option('--generation <n>', 'which history of the archive, as kvorum backup list numbers them')
    .option('--at <time>', 'the store as of then: 2026-12-18T10:00Z, "2026-12-18 10:00", 10:00, "2h ago"')
    .option('--revision <n>', 'the store as of this revision')
    .addOption(configOption())
    .optionsGroup('For a new cluster:')
    .option('--data <directory>', 'the directory to make; it must be missing or empty')
    .option('--listen <host:port>', 'where clients will reach the node, alone', '127.0.0.1:7400')
    .option('--peer-listen <host:port>', 'where other nodes will reach it', '127.0.0.1:7401')
    .option('--id <n>', 'with --cluster: which of the founders this node is')
    .option('--cluster <list>', 'several founders, as for serve: ID=PEERHOST:PORT/CLIENTHOST:PORT,...')
    .option('--tree <kind>', 'tables or rocksdb', 'tables')
    .option('--bump-revision <n>', 'how far the revision is raised (default 1000000000)')
    .optionsGroup('For the running cluster:')
    .option('--into-cluster', 'bring keys back that are missing now; needs --prefix, and --at or --revision')
    .option('--prefix <prefix>', 'only keys that begin with it are looked at; "" for all')
    .option('--replace', 'also give keys that have changed since their old value')
    .addOption(new Option('--exact', 'also delete keys that did not exist then').implies({ replace: true }))
    .option('--dry-run', 'only show what has changed')
    .option('--yes', 'do not ask')
    .addHelpText(
      'after',
      '\nIn a new cluster the revision is raised so that no client that saw more of the old store takes up something else; what lies below is compacted.\n' +
        'Without --from, --into-cluster reads the history that the cluster itself still has.\n' +
        '\nExamples:\n  kvorum restore backup.db --data ./restored && kvorum serve --data ./restored\n' +
        '  kvorum restore --from ./archive --at "2h ago" --data ./restored\n' +
        '  kvorum restore --into-cluster --prefix app/ --at "10 min ago"',
    )
    .action(async (file: string | undefined, flags: RestoreFlags) => {
      const globals = program.opts<GlobalOptions>();
      const moment = parseRestorePoint(flags);
      checkOptions(file, flags, moment);
      if (flags.intoCluster === true) return restorePrefixCommand(globals, flags, moment);
      const isJson = globals.json === true;
      if (file === undefined) return restoreFromArchive(flags, moment, isJson);
      const { restoreDirectory } = await import('../../node/offline/restore.ts');
      const restored = await restoreDirectory({ ...(await directoryOptions(flags)), file: resolve(file) });
      if (isJson) return printJson(restored);
      print(`cluster ${restored.clusterId}: ${restored.records} records, at revision ${restored.revision}`);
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
  const { from, data, intoCluster, prefix, replace, dryRun } = flags;
  const refuse = (message: string): never => {
    throw new KvError('INVALID_ARGUMENT', message);
  };
  const hasRestorePoint = (timeMs ?? revision) !== undefined;
  if (file !== undefined && from !== undefined) refuse('give either a snapshot file or --from');
  if (flags.generation !== undefined && from === undefined) refuse('--generation goes with --from');
  if (file !== undefined && hasRestorePoint)
    refuse('a snapshot file holds one moment only: --at and --revision go with --from or --into-cluster');
  if (intoCluster === true) {
    if (file !== undefined) refuse('--into-cluster takes no snapshot file');
    if (data !== undefined) refuse('give either --data, for a new cluster, or --into-cluster');
    if (prefix === undefined) refuse('--into-cluster needs --prefix: which keys? "" stands for all');
    if (!hasRestorePoint) refuse('--into-cluster needs --at or --revision: as of when?');
    return;
  }
  if (prefix !== undefined || replace === true || dryRun === true)
    refuse('--prefix, --replace, --exact and --dry-run go with --into-cluster');
  if (file === undefined && from === undefined)
    refuse('restore what? Name a snapshot file, or an archive with --from');
  if (data === undefined) refuse('--data is missing: the directory to make');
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
    `cluster ${restored.clusterId}: the store of revision ${restored.pastRevision} (${written}), now at revision ${restored.revision}`,
  );
}

async function directoryOptions(flags: RestoreFlags): Promise<NewDirectoryOptions> {
  // Imported lazily, because other commands do not need these modules.
  const [{ DEFAULT_BUMP_REVISION }, { NodeDisk }, { parseConfig }, { realPorts }, { checkFounders }] =
    await Promise.all([
      import('../../node/offline/raised_revision.ts'),
      import('../../storage/disk/node_disk.ts'),
      import('../../foundation/settings/config.ts'),
      import('../../real_ports.ts'),
      import('../../wiring/server/founders.ts'),
    ]);
  const { bumpRevision, cluster, data = '', listen, peerListen, tree, id = '1' } = flags;
  const members =
    cluster === undefined
      ? [{ id: 1, peerAddress: peerListen, clientAddress: listen }]
      : parseMembers(cluster);
  checkFounders(members);
  // Validates the addresses.
  parseConfig({ server: { clientListen: listen, peerListen } });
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
