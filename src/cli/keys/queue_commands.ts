/** `kvorum queue`: inspects and manages the queues of `kvorum/queue`. */
import type { Command } from 'commander';
import { counted } from '../../foundation/counted.ts';
import { formatDuration, parseDurationMs } from '../../foundation/durations.ts';
import { invalidArgument, KvError, messageOf, shortened } from '../../foundation/errors.ts';
import { decodeTextFile } from '../../foundation/text_file.ts';
import { queueNames } from '../../layers/queue/reads.ts';
import { type JobInfo, type JobState, type Queue, queue } from '../../layers/queue.ts';
import { type GlobalOptions, positiveInteger, withStore } from '../endpoints.ts';
import { isConfirmed, standardInput } from '../terminal/input.ts';
import { EXIT_ABSENT, note, print, printJson, table } from '../terminal/output.ts';

const NAMES_PER_PAGE = 100;
const SHOWN_LENGTH = 60;

interface AddFlags {
  readonly id?: string;
  readonly delay?: string;
  readonly priority?: string;
}

const timeOf = (ms: number | undefined): string => (Number.isFinite(ms) ? new Date(ms!).toISOString() : '-');

function sinceOf(job: JobInfo<unknown>): number {
  return job.state === 'dead' ? job.failedAtMs : job.state === 'active' ? job.claimedUntilMs : job.runAtMs;
}

function absent(message: string): void {
  note(message);
  process.exitCode = EXIT_ABSENT;
}

function parsePayload(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch (error) {
    throw invalidArgument(`the payload is not JSON (${messageOf(error)}); write text in double quotes`);
  }
}

export function addQueueCommands(program: Command): void {
  const globals = (): GlobalOptions => program.opts<GlobalOptions>();
  const parent = program.command('queue').description('inspect and manage job queues');
  const command = (name: string, description: string): Command =>
    parent.command(name).description(description).argument('<queue>');
  const withQueue = (name: string, use: (jobs: Queue<unknown>) => Promise<void>): Promise<void> =>
    withStore(globals(), (store) => use(queue(store, name)));
  const report = (json: object, text: string): void => (globals().json ? printJson(json) : print(text));

  parent
    .command('list')
    .description('list queues with their counts, and the wait of the oldest ready job')
    .argument('[queue...]', 'by default, all')
    .action((given: string[]) =>
      withStore(globals(), async (store) => {
        const names = [...given];
        for (let after: string | undefined = ''; given.length === 0 && after !== undefined; ) {
          const page = await queueNames(store, NAMES_PER_PAGE, after);
          names.push(...page.names);
          after = page.cursor;
        }
        const queues = [];
        for (const name of names) {
          const jobs = queue(store, name);
          const [length, lagMs, paused] = await Promise.all([jobs.length(), jobs.lagMs(), jobs.isPaused()]);
          queues.push({ name, ...length, lagMs, paused });
        }
        if (globals().json) return printJson(queues);
        if (queues.length === 0) return note('no queues');
        const rows = queues.map(({ name, ready, delayed, active, dead, lagMs, paused }) => [
          name,
          ...[ready, delayed, active, dead].map(String),
          ready === 0 ? '-' : formatDuration(Math.ceil(lagMs / 1_000) * 1_000),
          paused ? 'paused' : '',
        ]);
        print(table([['queue', 'ready', 'delayed', 'active', 'dead', 'oldest', ''], ...rows]));
      }),
    );

  command('jobs', 'list the jobs of one state')
    .option('--state <state>', 'ready, delayed, active or dead', 'ready')
    .option('--limit <count>', 'at most this many, up to 1000', '20')
    .option('--cursor <cursor>', 'continue an earlier list')
    .action((name: string, flags: { state: JobState; limit: string; cursor?: string }) =>
      withQueue(name, async (jobs) => {
        const { state, cursor: after } = flags;
        const page = await jobs.list({
          state,
          limit: positiveInteger('--limit', flags.limit),
          cursor: after,
        });
        if (globals().json) return printJson({ jobs: page.entries, cursor: page.cursor });
        if (page.entries.length === 0) return note(`no ${state} jobs`);
        const time = { ready: 'since', delayed: 'runs at', active: 'claimed until', dead: 'failed at' }[
          state
        ];
        const rows = page.entries.map((job) => [
          job.id,
          String(job.attempts),
          String(job.priority),
          timeOf(sinceOf(job)),
          shortened(JSON.stringify(job.payload) ?? '-', SHOWN_LENGTH),
          job.state === 'dead' ? shortened(String(job.error), SHOWN_LENGTH) : '',
        ]);
        print(
          table([['id', 'attempts', 'priority', time, 'payload', state === 'dead' ? 'error' : ''], ...rows]),
        );
        if (page.cursor !== undefined) note(`more follow: --cursor ${page.cursor}`);
      }),
    );

  command('get', 'show a job as JSON')
    .argument('<id>')
    .action((name: string, id: string) =>
      withQueue(name, async (jobs) => {
        const job = await jobs.get(id);
        if (job === undefined) absent(`no job ${JSON.stringify(id)}`);
        else printJson(job);
      }),
    );

  command('add', 'add a job and print its id')
    .argument('[payload]', 'JSON; by default, standard input')
    .option('--id <id>', 'add nothing while a job has this id')
    .option('--delay <duration>', 'hold the job back, such as 10m')
    .option('--priority <number>', 'from -1000 to 1000; higher runs first')
    .addHelpText('after', `\nExample:\n  kvorum queue add mails '{"to":"ann"}' --id welcome-ann`)
    .action(async (name: string, text: string | undefined, { id, delay, priority = '0' }: AddFlags) => {
      const payload = parsePayload(text ?? decodeTextFile(await standardInput()));
      const delayMs = delay === undefined ? 0 : parseDurationMs('--delay', delay, 0);
      await withQueue(name, async (jobs) => {
        const added = await jobs.enqueue(payload, {
          id,
          delayMs,
          priority: Number(priority.trim() || Number.NaN),
        });
        report({ id: added }, added);
      });
    });

  command('cancel', 'delete a job that is not running')
    .argument('<id>')
    .action((name: string, id: string) =>
      withQueue(name, async (jobs) => {
        if (await jobs.cancel(id)) return report({ id }, 'cancelled');
        if ((await jobs.get(id)) === undefined) return absent(`no job ${JSON.stringify(id)}`);
        throw invalidArgument(`job ${JSON.stringify(id)} is running, and was not cancelled`);
      }),
    );

  command('retry', 'make one dead job ready again, or all')
    .argument('[id]')
    .option('--all', 'every dead job of the queue')
    .action((name: string, id: string | undefined, { all = false }: { all?: boolean }) => {
      if (all === (id !== undefined)) throw invalidArgument('give either the id of a job or --all');
      return withQueue(name, async (jobs) => {
        const retried = id === undefined ? await jobs.retryAllDead() : Number(await jobs.retryDead(id));
        if (id !== undefined && retried === 0) absent(`no dead job ${JSON.stringify(id)}`);
        else report({ retried }, `retried ${counted(retried, 'jobs')}`);
      });
    });

  command('clear', 'delete the ready and delayed jobs')
    .option('--state <state>', 'only the ready, the delayed or the dead ones')
    .option('--yes', 'do not ask')
    .action(async (name: string, { state, yes }: { state?: 'ready' | 'delayed' | 'dead'; yes?: boolean }) => {
      const question = `This deletes the ${state ?? 'ready and delayed'} jobs of ${JSON.stringify(name)}. Continue?`;
      if (!yes && !(await isConfirmed(question))) throw new KvError('CANCELLED', 'nothing was deleted');
      await withQueue(name, async (jobs) => {
        const deleted = await jobs.clear({ state });
        report({ deleted }, `deleted ${counted(deleted, 'jobs')}`);
      });
    });

  for (const [verb, description] of [
    ['pause', 'stop the claims of all workers'],
    ['resume', 'let workers claim again'],
  ] as const)
    command(verb, description).action((name: string) =>
      withQueue(name, async (jobs) => {
        await jobs[verb]();
        report({ paused: verb === 'pause' }, `${verb}d`);
      }),
    );

  command('schedules', 'list the schedules').action((name: string) =>
    withQueue(name, async (jobs) => {
      const schedules = await jobs.schedules();
      if (globals().json) return printJson(schedules);
      if (schedules.length === 0) return note('no schedules');
      const rows = schedules.map(({ name, everyMs = 0, cron, timeZone = 'UTC', nextRunMs }) => [
        name,
        cron === undefined ? `every ${formatDuration(everyMs)}` : `${cron} (${timeZone})`,
        timeOf(nextRunMs),
      ]);
      print(table([['name', 'rule', 'next run'], ...rows]));
    }),
  );

  command('unschedule', 'remove a schedule')
    .argument('<name>')
    .action((queueName: string, name: string) =>
      withQueue(queueName, async (jobs) => {
        if (await jobs.unschedule(name)) report({ name }, 'removed');
        else absent(`no schedule ${JSON.stringify(name)}`);
      }),
    );
}
