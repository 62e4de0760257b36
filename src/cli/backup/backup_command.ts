/** `kvorum backup`: continuous backups of a running cluster (docs/backup.md). */
import type { Command } from 'commander';
import type { GlobalOptions } from '../endpoints.ts';
import { type StartFlags, startBackup } from './backup_start.ts';
import {
  listBackup,
  type PruneFlags,
  pruneBackup,
  type StatusFlags,
  showStatus,
  type VerifyFlags,
  verifyBackup,
} from './backup_views.ts';
import { type TargetFlags, withTargetFlags } from './target_flags.ts';

export function addBackupCommands(program: Command): void {
  const backup = program
    .command('backup')
    .description('archive a running cluster all the time, to go back to any moment');
  const isJson = (): boolean => program.opts<GlobalOptions>().json === true;

  withTargetFlags(
    backup.command('start').description('archive until it is stopped; several may run, one works'),
  )
    .option('--every <time>', 'time between two snapshots', '6h')
    .option('--keep <time>', 'how far back one can go; forever: nothing is deleted', '7d')
    .option('--log-every <time>', 'the log is archived at the latest after so long', '5s')
    .option('--takeover-after <time>', 'another archiver takes over when one was silent for so long', '60s')
    .option('--reread <size>', 'how much of the archive is read again each day to find damage', '45GiB')
    .option('--compress', 'compress with gzip')
    .option('--metrics-listen <host:port>', 'serve /metrics for Prometheus there')
    .addHelpText(
      'after',
      `
Where rights are enforced it takes the action backup (--user).
Credentials for object stores: AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION, AWS_ENDPOINT_URL_S3, AWS_CA_BUNDLE, or a profile in ~/.aws.

Examples:
  kvorum backup start --to /mnt/backup/kvorum
  kvorum backup start --to s3://bucket/kvorum --keep 30d --compress --encrypt-key-file backup.key`,
    )
    .action((flags: StartFlags) => startBackup(program.opts<GlobalOptions>(), flags));

  withTargetFlags(
    backup
      .command('status')
      .description('from when to when one can go back, and whether the backup is up to date'),
  )
    .option('--max-lag <time>', 'a backup that is further behind is a problem', '2m')
    .addHelpText('after', '\nExit status: 0 fine, 1 behind, with gaps or without an archiver.')
    .action((flags: StatusFlags) => showStatus(flags, isJson()));

  withTargetFlags(backup.command('list').description('list the snapshots and the log after each')).action(
    (flags: TargetFlags) => listBackup(flags, isJson()),
  );

  withTargetFlags(backup.command('verify').description('open everything again and check it, whole'))
    .option('--newest', 'only the newest snapshot and the log after it')
    .addHelpText('after', '\nExit status: 0 sound, 1 not sound.')
    .action((flags: VerifyFlags) => verifyBackup(flags, isJson()));

  withTargetFlags(backup.command('prune').description('delete what is not needed to go back so far'))
    .requiredOption('--keep <time>', 'how far back one has to be able to go')
    .option('--dry-run', 'only say what would go')
    .action((flags: PruneFlags) => pruneBackup(flags, isJson()));
}
