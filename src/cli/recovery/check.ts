/**
 * `kvorum check`: verifies an offline data directory without modifying it. With `--salvage`, it first
 * replaces a damaged log with its readable part. It then replays the puts whose previous record is damaged.
 *
 * Exits with 0 if the directory is intact, and 1 if it is damaged or cannot be checked.
 */

import type { Command } from 'commander';
import { counted } from '../../foundation/counted.ts';
import { KvError, messageOf } from '../../foundation/errors.ts';
import { realPorts } from '../../foundation/real_ports.ts';
import type { Damage } from '../../node/offline/check_directory.ts';
import { NodeDisk } from '../../storage/disk/node_disk.ts';
import { type ConfigFlag, configOption, offlineConfig } from '../config/setting_options.ts';
import type { GlobalOptions } from '../endpoints.ts';
import { EXIT_FAILED, note, print, printJson } from '../terminal/output.ts';

const MAX_DISPLAY_KEY_BYTES = 60;

export function addCheck(program: Command): void {
  program
    .command('check')
    .description('verify a data directory offline: every checksum of the log, the tree and the snapshots')
    .argument('<directory>', "a node's data directory, e.g. ./data/node-1")
    .option(
      '--salvage',
      'single-node store only: keep the readable part of a damaged log, and replay past a damaged block',
    )
    .addOption(configOption())
    .addHelpText('after', '\nExample:\n  kvorum check ./data/node-1')
    .action(async (directory: string, flags: ConfigFlag & { salvage?: boolean }) => {
      if (flags.salvage === true) await salvageDirectory(directory, flags);
      // Imported lazily, because other commands do not need these modules.
      const [{ checkDirectory }, { SingleBar }] = await Promise.all([
        import('../../node/offline/check_directory.ts'),
        // A bundle gives a CommonJS package that is imported lazily no named exports.
        import('cli-progress').then((module) => module.default),
      ]);
      const json = program.opts<GlobalOptions>().json === true;
      const bar = new SingleBar({ format: 'checking {bar} {value}/{total} files', stream: process.stderr });
      let started = false;
      const report = await checkDirectory(new NodeDisk(), directory, (done, total) => {
        if (json) return;
        if (started) bar.update(done);
        else bar.start(total, done);
        started = true;
      });
      if (started) bar.stop();
      if (report.files === 1 && report.damages.length === 0)
        throw new KvError('NOT_FOUND', `${directory} holds node.json but no data: there is nothing to check`);
      if (report.damages.length > 0) process.exitCode = EXIT_FAILED;
      if (json) return printJson({ ...report, damages: report.damages.map(forJson) });
      for (const damage of report.damages) print(damageLine(damage));
      for (const finding of report.notes) print(`note: ${damageLine(finding)}`);
      const { files, node } = report;
      for (const loss of report.losses) print(`LOST: ${loss}`);
      const undamaged = report.losses.length === 0 ? 'sound' : 'no damage is left, but writes were lost';
      const found = report.damages.length === 0 ? undamaged : counted(report.damages.length, 'damages');
      print(`node ${node.nodeId} of cluster ${node.clusterId}: ${files} files checked: ${found}`);
    });
}

async function salvageDirectory(path: string, flags: ConfigFlag): Promise<void> {
  const { salvage } = await import('../../node/offline/salvage.ts');
  const tree = await salvage({
    disk: new NodeDisk(),
    path,
    ports: realPorts(),
    config: await offlineConfig(flags),
    onLogSalvaged: ({ lastIndex, setAside, loss }) => {
      note(`the store resumes after entry ${lastIndex}; the damaged log was moved to ${setAside}`);
      if (loss === undefined) note('every entry was kept');
      else
        note(
          `${loss}. The store has a new cluster id and a raised revision, so that no revision is used twice`,
        );
    },
    onKeyRestarted: (key) => note(`key ${keyText(key)} has its newest value, but its version count restarts`),
  });
  if (tree.state === 'damaged') note('the store can start; reads of the damaged blocks will fail');
  if (tree.state === 'unusable')
    note(`the store cannot start, restore it from a backup: ${messageOf(tree.error)}`);
}

function damageLine({ file, offset, problem, keyRange }: Damage): string {
  const keys =
    keyRange === undefined
      ? ''
      : ` (keys from ${keyText(keyRange.start)} to before ${keyText(keyRange.end)})`;
  return `${file}${offset === undefined ? '' : ` at byte ${offset}`}: ${problem}${keys}`;
}

/** Formats key ranges for JSON in the same way as for text output. */
function forJson({ keyRange, ...damage }: Damage): object {
  if (keyRange === undefined) return damage;
  return { ...damage, keyRange: { start: keyText(keyRange.start), end: keyText(keyRange.end) } };
}

/** Formats a stored key without its key-space byte, escaped and truncated. */
function keyText(key: Uint8Array | undefined): string {
  if (key === undefined) return 'the end';
  const shown = Buffer.from(key.subarray(1, 1 + MAX_DISPLAY_KEY_BYTES)).toString('latin1');
  const escaped = shown.replace(
    /[^ -~]|["\\]/g,
    (c) => `\\x${c.charCodeAt(0).toString(16).padStart(2, '0')}`,
  );
  return `"${escaped}"${key.length > 1 + MAX_DISPLAY_KEY_BYTES ? '...' : ''}`;
}
