/**
 * `kvorum queue`: inspects and manages the queues of `kvorum/queue`.
 *
 * A queue exists only through its keys, so `list` shows an empty one only while a worker waits on it. It
 * shows the queues that its user may read, and exits with 1 if it cannot count one.
 *
 * Invariant: people see the value of a rich payload or result. Programs get its stored form, which `add`
 * stores unchanged, and its value in `plain`.
 */

import type { Command } from 'commander';
import { parseRate } from '../../api/rate_text.ts';
import { parseRunTime } from '../../api/run_time.ts';
import { internalsOf } from '../../client/internals.ts';
import { richCodec } from '../../client/rich_codec.ts';
import { NO_OPTIONS } from '../../client/store_core.ts';
import { isWrapped, revived, split, wrapped } from '../../client/stored_value.ts';
import type { Codec, Store } from '../../client/types/store_types.ts';
import { parseExact } from '../../foundation/encoding/json_numbers.ts';
import { decodeTextFile } from '../../foundation/encoding/text_file.ts';
import { hasCode, invalidArgument, KvError, messageOf, shortened } from '../../foundation/errors.ts';
import { propertyOf } from '../../foundation/is_object.ts';
import { compareKeys } from '../../foundation/record.ts';
import { counted } from '../../foundation/wording/counted.ts';
import { findSimilarWord } from '../../foundation/wording/did_you_mean.ts';
import { formatDuration, parseDurationMs } from '../../foundation/wording/durations.ts';
import { shellQuote } from '../../foundation/wording/shell_quote.ts';
import { storedKey, USER_SPACE_END } from '../../kv/model/keyspace.ts';
import { QueueKeys, type Range } from '../../layer_rules/queue/job_keys.ts';
import { EXACT_PAYLOADS } from '../../layers/queue/context.ts';
import { NO_RULES } from '../../layers/queue/options.ts';
import { queueNames } from '../../layers/queue/reads.ts';
import { type Activities, activitiesIn, queuesBetween } from '../../layers/queue/reports/queue_activities.ts';
import { figuresOf, figuresOrProblemOf, isKnownEmpty } from '../../layers/queue/reports/queue_figures.ts';
import { prefixOfQueue } from '../../layers/queue/reports/queue_names.ts';
import {
  type JobInfo,
  type JobState,
  type Queue,
  queue,
  type Rate,
  type RuleChanges,
  type StoredQueueRules,
} from '../../layers/queue.ts';
import { type GlobalOptions, positiveInteger, withStore } from '../endpoints.ts';
import { readableRanges } from '../keys/readable_ranges.ts';
import { isConfirmed, standardInput } from '../terminal/input.ts';
import { EXIT_ABSENT, EXIT_FAILED, note, print, printJson, table } from '../terminal/output.ts';
import { shell } from '../terminal/shell_line.ts';

const NAMES_PER_PAGE = 100;
const SHOWN_LENGTH = 60;

const OUTCOME_NOTES = {
  kept: 'the id is taken, so nothing was added',
  replaced: 'replaced the job with this id',
  next: 'the job follows the running one with this id',
} as const;

type RuleFlag =
  | 'visibility'
  | 'maxAttempts'
  | 'backoff'
  | 'concurrency'
  | 'groupConcurrency'
  | 'rate'
  | 'groupRate'
  | 'keepDone';
type RuleFlags = Partial<Readonly<Record<RuleFlag, string>>>;
type Shown = { readonly payload: unknown } | { readonly result: unknown };
interface AddFlags extends Pick<RuleFlags, 'maxAttempts' | 'backoff'> {
  readonly id?: string;
  readonly group?: string;
  readonly delay?: string;
  readonly runAt?: string;
  readonly priority?: string;
  readonly replace?: boolean;
  readonly runAgain?: boolean;
}

/** Has only the rules that are given. */
function parseRules(flags: RuleFlags): StoredQueueRules {
  const { visibility, maxAttempts, backoff, concurrency, groupConcurrency, rate, groupRate, keepDone } =
    flags;
  return {
    ...(visibility !== undefined && { visibilityMs: parseDurationMs('--visibility', visibility) }),
    ...(maxAttempts !== undefined && { maxAttempts: positiveInteger('--max-attempts', maxAttempts) }),
    ...(backoff !== undefined && { backoffMs: parseDurationMs('--backoff', backoff, 0) }),
    ...(concurrency !== undefined && { concurrency: positiveInteger('--concurrency', concurrency) }),
    ...(groupConcurrency !== undefined && {
      groupConcurrency: positiveInteger('--group-concurrency', groupConcurrency),
    }),
    ...(rate !== undefined && { rate: parseRate('--rate', rate) }),
    ...(groupRate !== undefined && { groupRate: parseRate('--group-rate', groupRate) }),
    ...(keepDone !== undefined && { keepDoneMs: parseDurationMs('--keep-done', keepDone) }),
  };
}

const RULE_NAMES: Readonly<Record<RuleFlag, keyof StoredQueueRules>> = {
  visibility: 'visibilityMs',
  maxAttempts: 'maxAttempts',
  backoff: 'backoffMs',
  concurrency: 'concurrency',
  groupConcurrency: 'groupConcurrency',
  rate: 'rate',
  groupRate: 'groupRate',
  keepDone: 'keepDoneMs',
};

/** The value `null` removes a rule. */
function parseRuleChanges(flags: RuleFlags): RuleChanges {
  const removed = Object.entries(RULE_NAMES).filter(([flag]) => propertyOf(flags, flag) === 'null');
  return {
    ...parseRules(Object.fromEntries(Object.entries(flags).filter(([, text]) => text !== 'null'))),
    ...Object.fromEntries(removed.map(([, name]) => [name, null])),
  };
}

/** Returns the name and the value of the field that holds the user's data. */
const dataOf = (item: Shown): ['payload' | 'result', unknown] =>
  'payload' in item ? ['payload', item.payload] : ['result', item.result];

function forPrograms(item: Shown): object {
  const [field, value] = dataOf(item);
  const { json, types } = split(value);
  return types === undefined && !isWrapped(json) ? item : { ...item, [field]: wrapped(value), plain: json };
}

const rateText = ({ limit, windowMs }: Rate): string => `${limit} per ${formatDuration(windowMs)}`;
const waitText = (ms: number): string => formatDuration(Math.ceil(ms / 1_000) * 1_000);
const errorText = (error: unknown): string =>
  error === undefined ? '' : shortened(String(error), SHOWN_LENGTH);
const cellOf = (value: unknown): string =>
  typeof value === 'string' ? value : (JSON.stringify(value) ?? '-');
const timeOf = (ms: number | undefined): string => new Date(ms ?? Number.NaN).toJSON() ?? '-';

function sinceOf(job: JobInfo<unknown>): number {
  return job.state === 'dead' ? job.failedAtMs : job.state === 'active' ? job.claimedUntilMs : job.runAtMs;
}

function absent(message: string): void {
  note(message);
  process.exitCode = EXIT_ABSENT;
}

/** @throws KvError INVALID_ARGUMENT */
function parsePayload(text: string): { readonly payload: unknown; readonly codec?: Codec<unknown> } {
  const json = parseJson(text);
  return isWrapped(json) ? { payload: revived(json), codec: richCodec() } : { payload: json };
}

function parseJson(text: string): unknown {
  try {
    return parseExact(text);
  } catch (error) {
    throw invalidArgument(`the payload is not JSON (${messageOf(error)}); write text in double quotes`);
  }
}

/** Returns the leader's reports on the queues in ranges of stored keys. */
async function activitiesOf(store: Store, ranges: readonly Range[]): Promise<Activities | undefined> {
  const { channel } = internalsOf(store).core;
  return activitiesIn(ranges, (range) => channel.call?.('queueActivity', [range], NO_OPTIONS)).catch(
    (error: unknown) => {
      // The list is of use without the reports, as when no leader answers.
      if (!hasCode(error, 'RATE_LIMITED')) throw error;
      return undefined;
    },
  );
}

/** Also returns the queues that have no keys, but waiting workers. */
async function readableQueues(store: Store, options: GlobalOptions) {
  const namesIn = async (within: readonly Range[] = [{ start: Buffer.of(), end: Buffer.of() }]) => {
    const names = new Set<string>();
    for (let after: string | undefined = ''; after !== undefined;) {
      const page = await queueNames(store, NAMES_PER_PAGE, after, within);
      for (const name of page.names) names.add(name);
      after = page.cursor;
    }
    const stored = within.map(({ start, end }) => ({
      start: storedKey(start),
      end: end.length > 0 ? storedKey(end) : USER_SPACE_END,
    }));
    const activities = await activitiesOf(store, queuesBetween(stored));
    for (const [name, { waitingWorkers }] of activities ?? []) if (waitingWorkers) names.add(name);
    return { names: [...names].sort((a, b) => compareKeys(Buffer.from(a), Buffer.from(b))), activities };
  };
  return namesIn().catch(async (error: unknown) => {
    const within = hasCode(error, 'PERMISSION_DENIED') && (await readableRanges(store, options));
    if (!within) throw error;
    return namesIn(within);
  });
}

/** Only a note, because a queue is also empty before its first job and after its last. */
async function noteIfEmpty(store: Store, name: string): Promise<void> {
  if (!(await isKnownEmpty(store, name))) return;
  const { names } = await queueNames(store, NAMES_PER_PAGE, '').catch((error: unknown) => {
    // The warning is still printed, without a suggestion.
    if (!(error instanceof KvError)) throw error;
    return { names: [] };
  });
  const meant = findSimilarWord(
    name,
    names.filter((other) => other !== name),
  );
  const advice = meant === undefined ? 'check its name' : `did you mean ${JSON.stringify(meant)}?`;
  note(`warning: the queue ${JSON.stringify(name)} has no jobs or schedules; ${advice}`);
}

export function addQueueCommands(program: Command): void {
  const globals = (): GlobalOptions => program.opts<GlobalOptions>();
  const parent = program.command('queue').description('inspect and manage job queues');
  const command = (name: string, description: string): Command =>
    parent.command(name).description(description).argument('<queue>');
  /** @param use Returns true if it has deleted or started something, after which the queue may be empty. */
  const withQueue = (name: string, use: (jobs: Queue<unknown>) => Promise<unknown>): Promise<void> =>
    withStore(globals(), async (store) => {
      // The check comes last, because its reads count against rate limits.
      if ((await use(queue(store, name, { codec: EXACT_PAYLOADS }))) !== true) await noteIfEmpty(store, name);
    });
  const report = (json: object, text: string): void => (globals().json ? printJson(json) : print(text));

  parent
    .command('list')
    .description('list queues with their counts, and the wait of the oldest ready job or overdue run')
    .argument('[queue...]', 'by default, all')
    .action((given: string[]) =>
      withStore(globals(), async (store) => {
        const all = given.length > 0 ? undefined : await readableQueues(store, globals());
        const queues = [];
        for (const name of all?.names ?? given) {
          const figures = await (given.length === 1 ? figuresOf : figuresOrProblemOf)(store, name);
          const range = new QueueKeys(prefixOfQueue(name)).all;
          const activities =
            all || 'problem' in figures ? all?.activities : await activitiesOf(store, [range]);
          queues.push({ ...figures, waitingWorkers: activities?.get(name)?.waitingWorkers });
        }
        if (all === undefined)
          for (const { name, waitingWorkers } of queues) if (!waitingWorkers) await noteIfEmpty(store, name);
        if (queues.some((one) => 'problem' in one)) process.exitCode = EXIT_FAILED;
        if (globals().json) return printJson(queues);
        if (queues.length === 0) return note('no queues');
        const rows = queues.map((one) => {
          if ('problem' in one) return [one.name, '-', '-', '-', '-', '-', `unreadable: ${one.problem}`];
          const { name, ready, delayed, active, dead, lagMs, paused, overdueSchedules, waitingWorkers } = one;
          return [
            name,
            ...[ready, delayed, active, dead].map(String),
            ready === 0 && lagMs === 0 ? '-' : waitText(lagMs),
            [
              paused && 'paused',
              overdueSchedules > 0 && counted(overdueSchedules, 'overdue schedules'),
              waitingWorkers && counted(waitingWorkers, 'waiting workers'),
            ]
              .filter(Boolean)
              .join(', '),
          ];
        });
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
        if (globals().json) return printJson({ jobs: page.entries.map(forPrograms), cursor: page.cursor });
        if (page.entries.length === 0) return note(`no ${state} jobs`);
        const time = { ready: 'since', delayed: 'runs at', active: 'claimed until', dead: 'failed at' }[
          state
        ];
        const optional = (['group', 'progress'] as const).filter((field) =>
          page.entries.some((job) => field in job),
        );
        const rows = page.entries.map((job) => [
          job.id,
          ...optional.map((field) => shortened(cellOf(propertyOf(job, field)), SHOWN_LENGTH)),
          String(job.attempts),
          String(job.priority),
          timeOf(sinceOf(job)),
          shortened(JSON.stringify(split(job.payload).json) ?? '-', SHOWN_LENGTH),
          errorText(job.error),
        ]);
        const hasErrors = page.entries.some(({ error }) => error !== undefined);
        print(
          table([
            ['id', ...optional, 'attempts', 'priority', time, 'payload', hasErrors ? 'error' : ''],
            ...rows,
          ]),
        );
        if (page.cursor !== undefined) note(`more follow: --cursor ${page.cursor}`);
      }),
    );

  command('groups', 'list the groups that have jobs')
    .option('--limit <count>', 'at most this many, up to 1000', '20')
    .option('--cursor <cursor>', 'continue an earlier list')
    .action((name: string, flags: { limit: string; cursor?: string }) =>
      withQueue(name, async (jobs) => {
        const limit = positiveInteger('--limit', flags.limit);
        const { entries, cursor } = await jobs.groups({ limit, cursor: flags.cursor });
        if (globals().json) return printJson({ groups: entries, cursor });
        if (entries.length === 0) return note('no groups');
        const rows = entries.map(({ name, waiting, seated }) => [
          name,
          String(waiting),
          shortened(seated.join(' '), SHOWN_LENGTH) || '-',
        ]);
        print(table([['group', 'waiting', 'seated'], ...rows]));
        if (cursor !== undefined) note(`more follow: --cursor ${shellQuote(cursor)}`);
      }),
    );

  command('get', 'show a job as JSON, or a done one with its result')
    .argument('<id>')
    .action((name: string, id: string) =>
      withQueue(name, async (jobs) => {
        const job = (await jobs.get(id)) ?? (await jobs.getDone(id));
        if (job === undefined) return absent(`no job ${JSON.stringify(id)}`);
        const [field, value] = dataOf(job);
        if (globals().json || !(process.stdout.isTTY || shell.line !== undefined))
          printJson(forPrograms(job));
        else printJson({ ...job, [field]: split(value).json });
      }),
    );

  command('add', 'add a job and print its id')
    .argument('[payload]', 'JSON; by default, standard input')
    .option('--id <id>', 'add nothing while a job has this id')
    .option('--group <name>', 'run the job after the earlier ones of this group')
    .option('--delay <duration>', 'hold the job back, such as 10m')
    .option('--run-at <time>', 'hold the job back until a time, such as 2026-05-01T12:00Z')
    .option('--replace', 'replace a waiting or dead job with this id, or follow a running one')
    .option('--run-again', 'if a job with this id is running, run this one after it')
    .option('--max-attempts <count>', "attempts of this job; by default, the queue's")
    .option('--backoff <duration>', "first retry delay of this job; by default, the queue's")
    .option('--priority <number>', 'from -1000 to 1000; higher runs first')
    .addHelpText('after', `\nExample:\n  kvorum queue add mails '{"to":"ann"}' --id welcome-ann`)
    .action(async (name: string, text: string | undefined, flags: AddFlags) => {
      const { group, delay, priority = '0', replace, runAgain } = flags;
      const { payload, codec } = parsePayload(text ?? decodeTextFile(await standardInput()));
      const delayMs = delay === undefined ? 0 : parseDurationMs('--delay', delay, 0);
      const runAt = flags.runAt === undefined ? undefined : parseRunTime('--run-at', flags.runAt);
      const options = { id: flags.id, group, delayMs, runAt, replace, runAgain, ...parseRules(flags) };
      await withStore(globals(), async (store) => {
        const { id, outcome, revision } = await queue(store, name, codec && { codec }).add(payload, {
          ...options,
          priority: Number(priority.trim() || Number.NaN),
        });
        report({ id, added: outcome === 'added', outcome, revision }, id);
        if (outcome !== 'added' && !globals().json) note(OUTCOME_NOTES[outcome]);
      });
    });

  command('run', 'end the delay or backoff of a waiting job')
    .argument('<id>')
    .action((name: string, id: string) =>
      withQueue(name, async (jobs) => {
        if (await jobs.runNow(id)) {
          report({ id }, 'ready');
          return true;
        }
        const state = (await jobs.get(id))?.state;
        if (state === undefined) return absent(`no job ${JSON.stringify(id)}`);
        throw invalidArgument(
          `job ${JSON.stringify(id)} is ${state === 'dead' ? 'dead: use "queue retry"' : 'running'}`,
        );
      }),
    );

  command('cancel', 'delete a job')
    .argument('<id>')
    .option('--running', 'also stop a running job')
    .action((name: string, id: string, { running }: { running?: boolean }) =>
      withQueue(name, async (jobs) => {
        if (await jobs.cancel(id, { running })) {
          report({ id }, 'cancelled');
          return true;
        }
        if ((await jobs.get(id)) === undefined) return absent(`no job ${JSON.stringify(id)}`);
        throw invalidArgument(
          `job ${JSON.stringify(id)} is running, and was not cancelled; no job follows it now: --running stops it`,
        );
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
        return retried > 0;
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
        return deleted > 0;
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

  command('rules', 'show or change the stored rules, which bind every worker')
    .option('--visibility <duration>', 'how long a claim lasts')
    .option('--max-attempts <count>', 'claims before a job becomes a dead letter')
    .option('--backoff <duration>', 'first retry delay, which doubles')
    .option('--concurrency <count>', 'claims at once among all workers')
    .option('--group-concurrency <count>', 'jobs of one group that run at once, up to 100')
    .option('--rate <rate>', 'claims in a window among all workers, such as 10/1s')
    .option('--group-rate <rate>', 'claims in a window for each group')
    .option('--keep-done <duration>', 'how long a done job and its result are kept')
    .option('--reset', 'remove the rules that are not given')
    .addHelpText(
      'after',
      '\nThe value null removes a rule.\n\nExample:\n  kvorum queue rules mails --max-attempts 10 --concurrency 4',
    )
    .action((name: string, flags: RuleFlags & { readonly reset?: boolean }) => {
      const given = { ...(flags.reset && NO_RULES), ...parseRuleChanges(flags) };
      return withQueue(name, async (jobs) => {
        if (Object.keys(given).length > 0) await jobs.setRules(given);
        const rules = await jobs.rules();
        if (globals().json) return printJson(rules);
        const row = <T>(rule: string, value: T | undefined, format: (value: T) => string) =>
          value === undefined ? [] : [[rule, format(value)]];
        const rows = [
          ...row('visibility', rules.visibilityMs, formatDuration),
          ...row('max-attempts', rules.maxAttempts, String),
          ...row('backoff', rules.backoffMs, formatDuration),
          ...row('concurrency', rules.concurrency, String),
          ...row('group-concurrency', rules.groupConcurrency, String),
          ...row('rate', rules.rate, rateText),
          ...row('group-rate', rules.groupRate, rateText),
          ...row('keep-done', rules.keepDoneMs, formatDuration),
        ];
        if (rows.length === 0) note('no stored rules');
        else print(table([['rule', 'value'], ...rows]));
      });
    });

  command('schedules', 'list the schedules, and how their last runs ended').action((name: string) =>
    withQueue(name, async (jobs) => {
      const schedules = await jobs.schedules();
      if (globals().json) return printJson(schedules.map(forPrograms));
      if (schedules.length === 0) return note('no schedules');
      const rows = schedules.map(
        ({ name, everyMs = 0, cron, timeZone = 'UTC', nextRunMs, overdueMs, lastEnd }) => [
          name,
          cron === undefined ? `every ${formatDuration(everyMs)}` : `${cron} (${timeZone})`,
          timeOf(nextRunMs),
          overdueMs === undefined ? '-' : waitText(overdueMs),
          lastEnd === undefined ? '-' : `${lastEnd.outcome} ${timeOf(lastEnd.endedAtMs)}`,
          errorText(lastEnd?.error),
        ],
      );
      const hasErrors = schedules.some(({ lastEnd }) => lastEnd?.error !== undefined);
      print(table([['name', 'rule', 'next run', 'overdue', 'last end', hasErrors ? 'error' : ''], ...rows]));
    }),
  );

  command('unschedule', 'remove a schedule')
    .argument('<name>')
    .action((queueName: string, name: string) =>
      withQueue(queueName, async (jobs) => {
        const isRemoved = await jobs.unschedule(name);
        if (isRemoved) report({ name }, 'removed');
        else absent(`no schedule ${JSON.stringify(name)}`);
        return isRemoved;
      }),
    );
}
