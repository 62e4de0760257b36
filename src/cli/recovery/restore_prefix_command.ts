/**
 * `kvorum restore --into-cluster`: shows how the keys under a prefix have changed since a restore point, asks
 * for confirmation and restores them.
 */
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { ChangeKind, PastEntry, RestoreMode } from '../../backup/prefix_changes.ts';
import type { PrefixDifference } from '../../backup/restore_prefix.ts';
import type { Store } from '../../client/types/store_types.ts';
import type { ParentHistory } from '../../node/directory/lineage_record.ts';
import type { ReplayTarget } from '../../node/offline/past_store.ts';
import { sharesPast } from '../../wire/messages/lineage.ts';
import { type GlobalOptions, withAdmin, withStore } from '../endpoints.ts';
import { assertWithinHistory, storeClockOffsetMs } from '../store_time.ts';
import { isConfirmed } from '../terminal/confirm.ts';
import { displayKey, note, parseKeyArgument, print, printJson, table } from '../terminal/output.ts';
import { type ConfigFlag, offlineConfig } from './offline_config.ts';
import { type SourceFlags, withRestoreSource } from './restore_source.ts';

export interface PrefixFlags extends ConfigFlag, SourceFlags {
  readonly prefix?: string;
  readonly replace?: boolean;
  readonly exact?: boolean;
  readonly dryRun?: boolean;
  readonly yes?: boolean;
}

interface PastKeys {
  read(): AsyncIterable<PastEntry>;
  close(): Promise<void>;
}

export async function restorePrefixCommand(
  globals: GlobalOptions,
  flags: PrefixFlags,
  moment: ReplayTarget,
): Promise<void> {
  const { prefixDifference, restorePrefix } = await import('../../backup/restore_prefix.ts');
  const prefix = parseKeyArgument(flags.prefix ?? '');
  const mode: RestoreMode = flags.exact === true ? 'exact' : flags.replace === true ? 'replace' : 'missing';
  const isJson = globals.json === true;
  const offsetMs = await storeClockOffsetMs(globals, moment.timeMs === undefined ? undefined : '--at');
  const clock = { wallMs: (): number => Date.now() + offsetMs };
  if (moment.timeMs !== undefined && flags.from === undefined)
    await assertWithinHistory(globals, Buffer.from(prefix), moment.timeMs, clock.wallMs());
  await withStore(globals, async (store) => {
    const past = await openPastKeys(store, prefix, flags, moment, globals);
    try {
      const options = { store, prefix, mode, clock, past: () => past.read() };
      const difference = await prefixDifference(options);
      if (!isJson) print(differenceTable(difference, mode, flags.prefix ?? ''));
      const count = countWrites(difference, mode);
      if (flags.dryRun === true || count === 0) {
        if (isJson) printJson(asJson(difference));
        return;
      }
      if (flags.yes !== true && !(await isConfirmed(`Go on (keys to write: ${count})?`))) {
        note('nothing was written');
        process.exitCode = 1;
        return;
      }
      const restored = await restorePrefix(options);
      if (isJson) return printJson({ ...asJson(difference), ...restored });
      const { restored: back, deleted, skipped, revision } = restored;
      print(`keys restored: ${back}, deleted: ${deleted}, at revision ${revision}`);
      if (skipped > 0) note(`written by others meanwhile, and left as they are: ${skipped}`);
    } finally {
      await past.close();
    }
  });
}

/**
 * Opens the keys at the restore point, from an archive if `--from` is set and otherwise from the cluster's
 * own history.
 */
async function openPastKeys(
  store: Store,
  prefix: string | Uint8Array,
  flags: PrefixFlags,
  moment: ReplayTarget,
  globals: GlobalOptions,
): Promise<PastKeys> {
  if (flags.from === undefined) {
    const { revision, timeMs: atTimeMs } = moment;
    return { read: () => store.scan({ prefix, revision, atTimeMs }), close: async () => undefined };
  }
  const [{ openAtPointInTime, scanPrefix }, { NodeDisk }, { realPorts }] = await Promise.all([
    import('../../node/offline/past_store.ts'),
    import('../../storage/disk/node_disk.ts'),
    import('../../real_ports.ts'),
  ]);
  const directory = await mkdtemp(join(tmpdir(), 'kvorum-restore-'));
  const removeDirectory = (): Promise<void> => rm(directory, { recursive: true, force: true });
  try {
    const config = await offlineConfig(flags);
    const treeOptions = { disk: new NodeDisk(), path: join(directory, 'tree'), ports: realPorts() };
    const running = await withAdmin(globals, (admin) => admin.history());
    const { result } = await withRestoreSource(flags, moment, globals.json === true, async (source) => {
      await rm(treeOptions.path, { recursive: true, force: true });
      return { archived: source.parent, past: await openAtPointInTime({ ...treeOptions, config }, source) };
    });
    const { archived, past } = result;
    // Copying keys between clusters is a valid use, so this is no error.
    if (archived !== undefined && !isOwnPast(running, archived))
      note(
        `warning: the archive holds a history of cluster ${archived.clusterId} that is neither that of this cluster (${running.clusterId}) nor its parent`,
      );
    const bytes = typeof prefix === 'string' ? new TextEncoder().encode(prefix) : prefix;
    return {
      read: () => scanPrefix(past, bytes),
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
    missing: ['deleted since', 'come back'],
    changed: [
      'changed since',
      mode === 'missing' ? 'stay; --replace gives them their old value' : 'get their old value and expiry',
    ],
    added: ['new since', deletion],
    outlived: ['rewritten since, and would have expired', deletion],
    ended: ['deleted since', 'do not come back: their lease is gone, or their time is over'],
    contender: ['entries of locks and elections', 'are neither restored nor deleted'],
    same: ['unchanged', ''],
  };
  const kinds = (Object.keys(labels) as ChangeKind[]).filter((kind) => counts[kind] > 0);
  if (kinds.length === 0) return `no key has the prefix ${JSON.stringify(prefix)}, then or now`;
  const rows = kinds.map((kind) => {
    const exampleKeys = kind === 'same' ? [] : examples[kind].map(displayKey);
    const more = exampleKeys.length > 0 && counts[kind] > exampleKeys.length ? ', ...' : '';
    return [String(counts[kind]), ...labels[kind], `${exampleKeys.join(', ')}${more}`];
  });
  return table([['keys', '', 'what happens', 'such as'], ...rows]);
}

const asJson = ({ counts }: PrefixDifference): object => ({ changes: counts });
