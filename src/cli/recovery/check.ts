/**
 * `kvorum check`: verifies an offline data directory without modifying it. With `--salvage`, it first
 * replaces a damaged log and damaged tables with their readable parts, and lists the keys that are lost.
 *
 * Exits with 0 if the directory is intact, and 1 if it is damaged or cannot be checked.
 */

import { readFile } from 'node:fs/promises';
import type { Command } from 'commander';
import { KvError, messageOf } from '../../foundation/errors.ts';
import { realPorts } from '../../foundation/real_ports.ts';
import { counted } from '../../foundation/wording/counted.ts';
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
      'single-node store only: keep what is intact in a damaged log or table, and list the lost keys',
    )
    .addOption(configOption())
    .addHelpText(
      'after',
      '\nExit status: 0 intact, also after a salvage with a loss; 1 damaged or not checked.\n' +
        '\nExample:\n  kvorum check ./data/node-1',
    )
    .action(async (directory: string, flags: ConfigFlag & { salvage?: boolean }) => {
      const lost = flags.salvage === true ? await salvageDirectory(directory, flags) : undefined;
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
      if (json) {
        const lostKeys = lost?.map((line): unknown => JSON.parse(line));
        return printJson({ ...report, damages: report.damages.map(forJson), ...(lostKeys && { lostKeys }) });
      }
      for (const line of lost ?? []) print(`lost: ${line}`);
      for (const damage of report.damages) print(damageLine(damage));
      for (const finding of report.notes) print(`note: ${damageLine(finding)}`);
      const { files, node } = report;
      for (const loss of report.losses) print(`LOST: ${loss}`);
      const undamaged = report.losses.length === 0 ? 'sound' : 'no damage is left, but writes were lost';
      const found = report.damages.length === 0 ? undamaged : counted(report.damages.length, 'damages');
      print(`node ${node.nodeId} of cluster ${node.clusterId}: ${files} files checked: ${found}`);
    });
}

/** Returns the lines of the list of lost keys. */
async function salvageDirectory(path: string, flags: ConfigFlag): Promise<string[]> {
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
  if (tree.state === 'unusable')
    note(`the store cannot start, restore it from a backup: ${messageOf(tree.error)}`);
  if (tree.state !== 'damaged') return [];
  if (tree.loss === undefined) {
    note('the damaged tables were rebuilt; every key was kept');
    return [];
  }
  note(`${tree.loss.message}. The store has a new cluster id and a raised revision`);
  return (await readFile(tree.loss.keysFile, 'utf8')).split('\n').slice(0, -1);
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
  // The store's own keys precede all those of users.
  if (key[0] === 0) return '""';
  const shown = Buffer.from(key.subarray(1, 1 + MAX_DISPLAY_KEY_BYTES)).toString('latin1');
  const escaped = shown.replace(
    /[^ -~]|["\\]/g,
    (c) => `\\x${c.charCodeAt(0).toString(16).padStart(2, '0')}`,
  );
  return `"${escaped}"${key.length > 1 + MAX_DISPLAY_KEY_BYTES ? '...' : ''}`;
}
