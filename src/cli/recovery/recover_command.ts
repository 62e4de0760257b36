/**
 * `kvorum recover`: turns a surviving member into a single-node cluster after a permanent loss of quorum.
 * Works offline.
 */

import { resolve } from 'node:path';
import type { Command } from 'commander';
import { KvError } from '../../foundation/errors.ts';
import { realPorts } from '../../foundation/real_ports.ts';
import type { Survivor } from '../../node/offline/survivor.ts';
import { NodeDisk } from '../../storage/disk/node_disk.ts';
import { type ConfigFlag, configOption, offlineConfig } from '../config/setting_options.ts';
import { type GlobalOptions, positiveInteger } from '../endpoints.ts';
import { isConfirmed } from '../terminal/input.ts';
import { note, print, printJson, progressReporter, table } from '../terminal/output.ts';

interface RecoverFlags extends ConfigFlag {
  readonly compare?: boolean;
  readonly yes?: boolean;
  readonly bumpRevision?: string;
}

export function addRecover(program: Command): void {
  program
    .command('recover')
    .description(
      "rebuild a single-node cluster from a stopped member's data directory after quorum is permanently lost",
    )
    .argument(
      '<directories...>',
      "the member's data directory; with --compare, the directories of all surviving members",
    )
    .option('--compare', 'only list the directories, most up to date first')
    .option('--yes', 'skip the confirmation prompt')
    .option('--bump-revision <n>', 'amount to add to the revision (default 1000000000)')
    .addOption(configOption())
    .addHelpText(
      'after',
      '\nWrites that only the lost nodes had are gone. Never start the lost nodes from their old directories again.\n' +
        'The old files stay in the directory, as NAME.before-recovery-N.\n' +
        '\nExamples:\n  kvorum recover --compare ./data-2 ./data-3\n  kvorum recover ./data-2 && kvorum serve --data ./data-2',
    )
    .action(async (directories: string[], flags: RecoverFlags) => {
      const isJson = program.opts<GlobalOptions>().json === true;
      if (flags.compare === true) return printSurvivorComparison(directories, isJson);
      const [directory] = directories;
      if (directory === undefined || directories.length > 1)
        throw new KvError(
          'INVALID_ARGUMENT',
          'only one directory can be recovered: use --compare to find the most up-to-date one',
        );
      await recover(directory, flags, isJson);
    });
}

async function printSurvivorComparison(directories: readonly string[], isJson: boolean): Promise<void> {
  const { compareSurvivors, lockAndInspectSurvivor } = await import('../../node/offline/survivor.ts');
  const survivors: Survivor[] = [];
  for (const directory of directories) {
    try {
      survivors.push(await lockAndInspectSurvivor(new NodeDisk(), directory));
    } catch (error) {
      // Report this directory and continue, because the others may still have the data.
      if (!(error instanceof KvError) || directories.length === 1) throw error;
      note(`${error.message} [${error.code}]`);
    }
  }
  const clusters = new Set(survivors.map(({ identity }) => identity.clusterId));
  if (clusters.size > 1)
    throw new KvError(
      'INVALID_ARGUMENT',
      `the directories belong to ${clusters.size} clusters: compare directories of one cluster only (${survivors.map(({ path, identity }) => `${path}: ${identity.clusterId}`).join(', ')})`,
    );
  if (survivors.length === 0) throw new KvError('NOT_FOUND', 'none of the directories can be recovered');
  const sorted = survivors.sort((a, b) => compareSurvivors(b, a));
  if (isJson) return printJson(sorted.map(asJson));
  const rows = sorted.map((one) => [
    one.path,
    String(one.identity.nodeId),
    String(one.lastTerm),
    String(one.lastIndex),
    timeText(one),
    one.damages.length === 0 ? 'sound' : 'damaged',
  ]);
  print(table([['directory', 'node', 'term', 'last entry', 'written', 'state'], ...rows]));
  note(`${sorted[0]!.path} is the most up to date: kvorum recover ${sorted[0]!.path}`);
}

async function recover(directory: string, flags: RecoverFlags, isJson: boolean): Promise<void> {
  const [{ recoverDirectory }, { DEFAULT_BUMP_REVISION }] = await Promise.all([
    import('../../node/offline/recover.ts'),
    import('../../node/offline/raised_revision.ts'),
  ]);
  const { bumpRevision } = flags;
  const ports = realPorts();
  const progressLine = (done: number, total: number): string => `${done} of ${total} log entries applied`;
  let survivor: Survivor | undefined;
  const recovered = await recoverDirectory({
    disk: new NodeDisk(),
    path: resolve(directory),
    ports,
    config: await offlineConfig(flags),
    onProgress: isJson ? undefined : progressReporter(ports.clock, progressLine),
    bumpRevision:
      bumpRevision === undefined
        ? DEFAULT_BUMP_REVISION
        : positiveInteger('--bump-revision', bumpRevision, 0),
    confirm: async (found) => {
      survivor = found;
      if (!isJson) for (const line of warningsOf(found)) note(line);
      return flags.yes === true || isConfirmed(`Create a new single-node cluster from ${directory}?`);
    },
  });
  if (recovered === undefined) {
    note('nothing was changed');
    process.exitCode = 1;
    return;
  }
  if (isJson) return printJson({ ...recovered, ...(survivor && { from: asJson(survivor) }) });
  print(
    `recovered cluster ${recovered.clusterId} with node ${recovered.nodeId} as its only member; start it with: kvorum serve --data ${directory}`,
  );
  note(
    `the old files are in ${directory} as NAME${recovered.setAside}; remove them once you have verified the cluster`,
  );
}

const timeText = ({ timeMs }: Survivor): string => (timeMs === 0 ? '-' : new Date(timeMs).toISOString());

/** Returns the warnings that the operator must see before confirming. */
function warningsOf(survivor: Survivor): string[] {
  const { identity, lastIndex, lastTerm, committedIndex, damages } = survivor;
  const lost = lostMembers(survivor);
  const lines = [
    `node ${identity.nodeId} of cluster ${identity.clusterId} holds entries up to ${lastIndex} of term ${lastTerm}, the newest written at ${timeText(survivor)}`,
    'WRITES MAY BE LOST: writes stored only on the lost nodes are gone, even if they were acknowledged. If other members survive, compare them first (--compare).',
  ];
  if (committedIndex < lastIndex)
    lines.push(
      `The entries from ${committedIndex + 1} on are kept, although this node did not know them to be committed: their writes may have returned an error or no response.`,
    );
  for (const damage of damages) lines.push(`DAMAGED: ${damage}`);
  if (survivor.loss !== undefined) lines.push(`LOST: ${survivor.loss.message}`);
  if (lost.length > 0)
    lines.push(
      `Never start ${lost.map(({ id, clientAddress }) => `node ${id} (${clientAddress})`).join(', ')} from the old directories again: together they could revive the old cluster (split brain).`,
    );
  return lines;
}

const lostMembers = ({ configuration, identity }: Survivor): Survivor['configuration']['members'] =>
  configuration.members.filter(({ id }) => id !== identity.nodeId);

function asJson(survivor: Survivor): object {
  const { path, identity, lastTerm, lastIndex, committedIndex, timeMs, damages, loss } = survivor;
  const { nodeId, clusterId } = identity;
  const others = lostMembers(survivor);
  return { path, nodeId, clusterId, lastTerm, lastIndex, committedIndex, timeMs, damages, loss, others };
}
