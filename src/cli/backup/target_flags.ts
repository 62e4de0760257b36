/** The options that all `kvorum backup` commands share: the archive's location and encryption key. */

import type { Command } from 'commander';
import { readEncryptionKey } from '../../backup/archive/sealed_object.ts';
import type { OpenedArchive } from '../../backup/archived_past.ts';
import { realPorts } from '../../foundation/real_ports.ts';

export interface TargetFlags {
  readonly to: string;
  readonly encryptKeyFile?: string | undefined;
}

export const withTargetFlags = (command: Command): Command =>
  command
    .requiredOption('--to <place>', 'backup location: a directory, or s3://BUCKET/PREFIX')
    .option('--encrypt-key-file <file>', "file with the backup's encryption key");

/** @param create Whether to create a missing directory. */
export async function openArchive(
  { to, encryptKeyFile }: TargetFlags,
  create = false,
): Promise<OpenedArchive> {
  // Imported lazily, because other commands do not need these modules.
  const { openTarget } = await import('../../backup/targets/open_target.ts');
  const key = encryptKeyFile === undefined ? undefined : readEncryptionKey(encryptKeyFile);
  const ports = realPorts();
  return { target: await openTarget(to, { ports, env: process.env, create }), key, ports };
}
