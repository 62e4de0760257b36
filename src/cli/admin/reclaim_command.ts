/** `kvorum reclaim`: drops the history, gives its disk space back and erases it. */
import type { Command } from 'commander';
import type { NotReached, ReclaimProgress, ReclaimResult } from '../../client/types/maintenance_types.ts';
import { KvError } from '../../foundation/errors.ts';
import { type GlobalOptions, withAdmin } from '../endpoints.ts';
import { isConfirmed } from '../terminal/input.ts';
import { note, print, printJson, table } from '../terminal/output.ts';

const EXIT_INCOMPLETE = 2;
const QUESTION =
  'This erases all history, and the files that a repair or recovery has set aside. It cannot be undone. Continue?';
const STEPS: Readonly<Record<ReclaimProgress['step'], string>> = {
  waiting: 'waiting to catch up, or for another reclaim',
  files: 'removing unused files',
  tables: 'rewriting tables',
  log: 'truncating the log',
  backup: 'waiting for the continuous backup',
  snapshots: 'waiting for the readers of a snapshot',
  unreachable: 'unreachable',
  ended: 'ended',
};

export function addReclaim(program: Command): void {
  program
    .command('reclaim')
    .description('erase the history and give its disk space back; exit status 2 if a member is not reached')
    .option('--keep-history', 'erase only the history that is already compacted')
    .option('--yes', 'do not ask before dropping the history')
    .addHelpText(
      'after',
      '\nThe members reclaim one at a time, and keep serving. It is safe to interrupt and to repeat.\n' +
        'After an interruption, the current member finishes and the others do not begin.\n' +
        'It also deletes what a repair or recovery has set aside, unless you keep the history.\n' +
        'It closes sessions that keep a key or value for a retry: a REST client gets SESSION_EXPIRED,\n' +
        'and a write that is being retried fails with maybeApplied.\n' +
        'With --data on a closed store, tables get the default settings, but compressed ones stay so.\n\n' +
        'If a member is incomplete:\n' +
        '  unreachable or lagging    let it catch up, or remove it\n' +
        '  waits for a backup        let the backup run; if it is gone, wait 15 minutes,\n' +
        '                            or delete log.archived while the store is closed\n' +
        '  sends a snapshot          wait for the transfer\n' +
        '  no space for one merge    free a few times storage.tableSizeBytes\n' +
        '  a damaged table           repair or salvage the store\n' +
        '  RocksDB                   restore a snapshot with --tree tables, or replace the member\n\n' +
        'Examples:\n  kvorum reclaim --keep-history\n  kvorum reclaim --yes',
    )
    .action(async ({ keepHistory, yes }: { keepHistory?: boolean; yes?: boolean }) => {
      const globals = program.opts<GlobalOptions>();
      if (!keepHistory && !yes && !(await isConfirmed(QUESTION)))
        throw new KvError('CANCELLED', 'nothing was erased');
      const onProgress = globals.json ? undefined : showProgress;
      const result = await withAdmin(globals, ({ maintenance }) =>
        maintenance.reclaim({ keepHistory, onProgress }),
      );
      if (!result.complete) process.exitCode = EXIT_INCOMPLETE;
      if (globals.json) printJson(result);
      else showResult(result);
    });
}

const mib = (bytes: number): string => `${(bytes / 2 ** 20).toFixed(1)} MiB`;

function showProgress({ member, step, doneBytes, leftBytes }: ReclaimProgress): void {
  const amounts = step === 'tables' ? `, ${mib(doneBytes)} done, about ${mib(leftBytes)} left` : '';
  note(`node ${member}: ${STEPS[step]}${amounts}`);
}

function showResult({ complete, compactRevision, members, notReached }: ReclaimResult): void {
  const rows = members.map(({ id, beforeBytes, afterBytes, problem }) => [
    String(id),
    ...[beforeBytes, afterBytes].map((bytes) => (bytes === 0 ? '-' : mib(bytes))),
    problem === '' ? 'done' : 'INCOMPLETE',
  ]);
  print(table([['node', 'before', 'after', ''], ...rows]));
  for (const place of notReached) print(`not reached: ${nameOf(place)}: ${place.problem}`);
  if (!complete) print('the reclaim is incomplete: remove the causes above, and run it again');
  else if (compactRevision === 0) print('no history is compacted, so none was erased');
  else print(`erased from every member what was deleted or overwritten up to revision ${compactRevision}`);
}

function nameOf({ type, members }: NotReached): string {
  const nodes = `node ${members.join(', ')}`;
  if (type === 'member') return nodes;
  return `${type === 'audit' ? 'audit logs' : type} (${members.length === 0 ? 'if any' : `in use at ${nodes}`})`;
}
