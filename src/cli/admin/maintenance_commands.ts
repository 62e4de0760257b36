/** The maintenance commands `kvorum compact`, `reclaim`, `hash` and `alarm`. */

import type { Command } from 'commander';
import type { AlarmOf, StoreAlarm } from '../../client/types/maintenance_types.ts';
import { KvError } from '../../foundation/errors.ts';
import { type GlobalOptions, positiveInteger, withAdmin } from '../endpoints.ts';
import { EXIT_FAILED, note, print, printJson, table } from '../terminal/output.ts';
import { addReclaim } from './reclaim_command.ts';

const HASH_DISPLAY_DIGITS = 16;
const EXIT_INCOMPLETE = 2;

export function addMaintenanceCommands(program: Command): void {
  const globals = (): GlobalOptions => program.opts<GlobalOptions>();

  program
    .command('compact')
    .description('discard the history before a revision')
    .argument('<revision>')
    .option('--physical', 'wait until the node has flushed, so that disk space can be freed')
    .addHelpText(
      'after',
      '\nA watch from exactly that revision still works, unless the revision replaced or deleted\n' +
        'more than 2 MiB or the disk is nearly full.\n\nExample:\n  kvorum compact 1200',
    )
    .action((revision: string, { physical }: { physical?: boolean }) =>
      withAdmin(globals(), async (admin) => {
        const compactRevision = positiveInteger('revision', revision, 0);
        const current = await admin.maintenance.compact(compactRevision, { physical });
        if (globals().json) printJson({ compactRevision, revision: current });
        else print(`compacted at ${compactRevision}; the current revision is ${current}`);
      }),
    );

  addReclaim(program);

  program
    .command('hash')
    .description(
      'compare the data hashes of all members; exit status 1 on a mismatch, 2 if a member returns no hash',
    )
    .addHelpText(
      'after',
      '\nA mismatch raises the CORRUPT alarm for the minority, or for all members if there is no majority.\n' +
        'The hash covers every readable version, so it does not depend on the space that a node has freed.\n\n' +
        'Example:\n  kvorum hash',
    )
    .action(() =>
      withAdmin(globals(), async (admin) => {
        // Hashing may take two minutes. An unreachable cluster must fail within --timeout.
        await admin.status();
        const compared = await admin.maintenance.hash();
        const silent = compared.members.filter(({ hash }) => hash === undefined).length;
        if (silent > 0) process.exitCode = EXIT_INCOMPLETE;
        if (compared.differing.length > 0) process.exitCode = EXIT_FAILED;
        if (globals().json) return printJson(compared);
        const rows = compared.members.map(({ id, hash, problem }) => [
          String(id),
          hash?.hash.slice(0, HASH_DISPLAY_DIGITS) ?? '-',
          String(hash?.versions ?? '-'),
          compared.differing.includes(id) ? 'DIFFERS' : problem,
        ]);
        print(table([['node', 'hash', 'versions', ''], ...rows]));
        note(`at revision ${compared.revision}, from ${compared.compactRevision} on`);
        if (silent > 0)
          note(`${silent} of ${rows.length} members returned no hash: the comparison is incomplete`);
      }),
    );

  const alarm = program.command('alarm').description('list, raise and clear alarms');
  alarm
    .command('list')
    .description('list active alarms')
    .action(() =>
      withAdmin(globals(), async (admin) => showAlarms(await admin.maintenance.alarms(), globals())),
    );
  for (const action of ['raise', 'clear'] as const) {
    alarm
      .command(action)
      .description(`${action} an alarm`)
      .argument('<type>', 'nospace or corrupt')
      .argument('[member]', 'id of the affected member', '0')
      .action((type: string, member: string) =>
        withAdmin(globals(), async (admin) => {
          const changed = await admin.maintenance.changeAlarm(action, parseAlarm(type, member));
          const verb = action === 'raise' ? 'active: ' : 'cleared: ';
          showAlarms(changed === undefined ? [] : [changed], globals(), verb);
        }),
      );
  }
  alarm.addHelpText('after', '\nExamples:\n  kvorum alarm list\n  kvorum alarm clear nospace 2');
}

function parseAlarm(type: string, member: string): AlarmOf {
  if (type !== 'nospace' && type !== 'corrupt')
    throw new KvError('INVALID_ARGUMENT', `the alarm is ${JSON.stringify(type)}, allowed: nospace, corrupt`);
  return { type, member: positiveInteger('member', member, 0) };
}

function showAlarms(alarms: readonly StoreAlarm[], { json }: GlobalOptions, verb = ''): void {
  if (json) return printJson({ alarms });
  if (alarms.length === 0) return note(verb === '' ? 'no alarms' : 'no such alarm');
  for (const { type, member } of alarms) print(`${verb}${type} ${member}`);
}
