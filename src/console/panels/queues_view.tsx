/** The view of the job queues: their counts and rates, and the rules, schedules, jobs and groups of one. */
import { useEffect, useRef, useState } from 'preact/hooks';
import { counted, formatCount, formatRelative, formatSpan, formatTime } from '../format.ts';
import { href, useKept, type ViewProps } from '../hooks.tsx';
import { rest, session } from '../rest.tsx';
import { Badge, Button, type Column, ErrorLine, Heading, Table } from '../ui/controls.tsx';
import { formatJson } from '../value_formats.ts';
import {
  Figure,
  Finder,
  ItemHeading,
  nameText,
  OneLine,
  PAGE_ROWS,
  Problem,
  pathOf,
  type Question,
  Section,
  UNKNOWN,
  useCurrent,
  usePages,
  useQuestion,
  useRows,
} from './parts.tsx';

/** Counting a long queue takes a while. */
const POLL_MS = 5_000;
/** Few, so that the jobs below them stay in view. */
const SCHEDULE_ROWS = 5;
const MAX_SCHEDULES = 1_000;
const STATES = [
  ['ready', 'Ready'],
  ['delayed', 'Delayed'],
  ['active', 'Active'],
  ['dead', 'Dead'],
] as const;

type State = (typeof STATES)[number][0];
interface Activity {
  readonly lastMinute: Readonly<Record<'done' | 'failed', number>>;
  readonly newestFailure?: { readonly id: string; readonly error: string; readonly atMs: number };
  readonly waitingWorkers?: number;
}
interface Counts extends Readonly<Record<State | 'lagMs' | 'overdueSchedules', number>> {
  readonly name: string;
  readonly paused?: true;
  /** Absent if the leader does not report it. */
  readonly activity?: Activity;
}
interface QueuePage {
  readonly queues: readonly Counts[];
  readonly emptyQueues?: readonly Pick<Counts, 'name' | 'activity'>[];
  readonly unreadableQueues?: readonly Unreadable[];
  readonly cursor?: string;
}
interface Unreadable {
  readonly name: string;
  readonly problem: string;
}
type Rate = Readonly<Record<'limit' | 'windowMs', number>>;
type NumericRule =
  'visibilityMs' | 'maxAttempts' | 'backoffMs' | 'concurrency' | 'groupConcurrency' | 'keepDoneMs';
type Rules = Partial<Readonly<Record<NumericRule, number> & Record<'rate' | 'groupRate', Rate>>>;
interface Group {
  readonly name: string;
  readonly seated: readonly string[];
  readonly waiting: number;
}
interface Job extends Partial<Readonly<Record<'runAtMs' | 'claimedUntilMs' | 'failedAtMs', number>>> {
  readonly id: string;
  readonly attempts: number;
  readonly maxAttempts?: number;
  readonly priority: number;
  readonly payload: string;
  readonly group?: string;
  readonly progress?: number | string;
  readonly error?: string;
  readonly stack?: string;
  readonly cause?: string;
}
interface Schedule
  extends Partial<Readonly<Record<'everyMs' | 'nextRunMs' | 'lastRunMs' | 'overdueMs', number>>> {
  readonly name: string;
  readonly damaged?: true;
  readonly cron?: string;
  readonly timeZone?: string;
  readonly lastEnd?: {
    readonly outcome: keyof typeof END_TONES;
    readonly endedAtMs: number;
    readonly error?: string;
  };
}

/** The title of each state's time, and what it says without jobs. */
const TEXTS = {
  ready: ['Due', 'No job is ready.'],
  delayed: ['Runs', 'No job is delayed.'],
  active: ['Claim ends', 'No job is running.'],
  dead: ['Failed', 'No job has used up its attempts.'],
} as const;
/** The method, the path around the job's id, and the effect. */
const MOVES = {
  Retry: ['POST', 'dead', ['retry'], 'A worker will run the job again, with no attempts used.'],
  'Run now': ['POST', 'jobs', ['run'], 'The job stops waiting, and the next free worker runs it.'],
  Delete: ['DELETE', 'dead', [], 'The job and its payload are removed for good.'],
  Cancel: ['DELETE', 'jobs', [], 'The job and its payload are removed for good, and it does not run.'],
} as const;
const VERBS = { ready: ['Cancel'], delayed: ['Run now', 'Cancel'], dead: ['Retry', 'Delete'] } as const;
const END_TONES = { done: 'good', retrying: 'warn', dead: 'bad' } as const;
const NO_JOBS = { ready: 0, delayed: 0, active: 0, dead: 0, lagMs: 0, overdueSchedules: 0 };

const spanText = (ms: number): string => (ms < 1_000 ? `${ms} ms` : formatSpan(ms));
const lagText = (ms: number): string => (ms > 0 ? formatSpan(ms) : UNKNOWN);
const rateText = (activity: Activity | undefined, result: 'done' | 'failed'): string =>
  activity ? formatCount(activity.lastMinute[result]) : UNKNOWN;

const when = (ms: number | undefined) =>
  ms ? <span title={formatTime(ms)}>{formatRelative(ms)}</span> : '–';

const NewestError = ({ activity }: { readonly activity: Activity | undefined }) =>
  activity?.newestFailure ? (
    <span class="dated">
      <OneLine text={activity.newestFailure.error} />{' '}
      <span class="muted">{when(activity.newestFailure.atMs)}</span>
    </span>
  ) : (
    <span>{UNKNOWN}</span>
  );

const Details = ({ id, payload, error, stack = error, cause }: Job) => (
  <div class="stack">
    <p class="key muted">{nameText(id)}</p>
    <pre class="key">{formatJson(payload) ?? payload}</pre>
    {stack && <pre class="key failure">{cause ? `${stack}\nCaused by: ${cause}` : stack}</pre>}
  </div>
);

function QueueList() {
  const { cursor, pager } = usePages<string>('queues');
  const query = { limit: PAGE_ROWS, cursor };
  const { data, error } = useCurrent(
    (signal) => rest<QueuePage>('GET', 'queues', { query, signal }),
    [cursor],
    POLL_MS,
  );
  // A busy queue keeps its row, whether or not it is empty at the moment.
  const rows =
    data &&
    [...data.queues, ...(data.emptyQueues ?? []).map((queue) => ({ ...NO_JOBS, ...queue }))].sort((a, b) =>
      a.name < b.name ? -1 : 1,
    );
  const columns: Column<Counts>[] = [
    {
      title: 'Queue',
      cell: ({ name, paused, activity }) => (
        <>
          <a class="key" href={href('queues', { queue: name })}>
            {nameText(name)}
          </a>{' '}
          {paused && <Badge tone="warn">paused</Badge>}{' '}
          {activity?.waitingWorkers && (
            <span class="muted">{counted(activity.waitingWorkers, 'waiting worker')}</span>
          )}
        </>
      ),
    },
    ...STATES.map(
      ([state, title]): Column<Counts> => ({
        title,
        kind: 'number',
        cell: (row) =>
          state === 'dead' && row.dead > 0 ? (
            <Badge tone="bad">{formatCount(row.dead)}</Badge>
          ) : (
            formatCount(row[state])
          ),
      }),
    ),
    { title: 'Lag', kind: 'number', cell: ({ lagMs }) => lagText(lagMs) },
    {
      title: 'Overdue',
      kind: 'number',
      cell: ({ overdueSchedules: count }) =>
        count > 0 ? <Badge tone="bad">{counted(count, 'schedule')}</Badge> : UNKNOWN,
    },
    { title: 'Done/min', kind: 'number', cell: ({ activity }) => rateText(activity, 'done') },
    { title: 'Failed/min', kind: 'number', cell: ({ activity }) => rateText(activity, 'failed') },
    { title: 'Newest error', kind: 'text', cell: ({ activity }) => <NewestError activity={activity} /> },
  ];
  return (
    <>
      <Heading title="Queues">
        <Finder
          label="Queue name"
          action="Open"
          onFind={(queue) => location.assign(href('queues', { queue }))}
        />
      </Heading>
      <ErrorLine error={error} />
      {data?.unreadableQueues?.map(({ name, problem }) => (
        <p key={name} class="card" role="status">
          <a class="key" href={href('queues', { queue: name })}>
            {nameText(name)}
          </a>{' '}
          <Badge tone="bad">unreadable</Badge> {problem}
        </p>
      ))}
      <Table
        label="Queues"
        columns={columns}
        rows={rows}
        id={({ name }) => name}
        empty={
          cursor || data?.unreadableQueues
            ? 'No more queues.'
            : `No queue ${session.caller?.user ? 'that you may read ' : ''}has jobs. Programs add them with kvorum/queue.`
        }
      />
      {pager(data?.cursor)}
    </>
  );
}

interface JobsProps {
  readonly name: string;
  readonly state: State;
  /** Counts this view's changes. */
  readonly changes: number;
  ask(question: Question): void;
}

function Jobs({ name, state, changes, ask }: JobsProps) {
  const { cursor, pager } = usePages<string>('jobs', state);
  const [opened, setOpened] = useState<string>();
  const query = { state, limit: PAGE_ROWS, cursor };
  const { data, error, reload } = useCurrent(
    (signal) =>
      rest<{ jobs: Job[]; cursor?: string }>('GET', pathOf('queues', name, 'jobs'), { query, signal }),
    [cursor],
    POLL_MS,
  );
  useEffect(() => void (data && reload()), [changes]);
  const button = (verb: keyof typeof MOVES, job: Job) => {
    const [method, section, end, effect] = MOVES[verb];
    const isDanger = method === 'DELETE';
    const question = {
      title: verb === 'Run now' ? 'Run this job now?' : `${verb} this job?`,
      action: verb === 'Cancel' ? 'Cancel job' : verb,
      isDanger,
      children: [<OneLine key="payload" text={job.payload} />, <p key="effect">{effect}</p>],
      onSubmit: async () => rest(method, pathOf('queues', name, section, job.id, ...end)),
    };
    return (
      <Button
        kind={isDanger ? 'quiet removes' : 'quiet'}
        writes
        aria-label={`${verb} ${job.id}`}
        onClick={() => ask(question)}
      >
        {verb}
      </Button>
    );
  };
  const columns: (Column<Job> | false)[] = [
    {
      title: 'Payload',
      kind: 'text',
      cell: ({ id, payload }) => (
        <Button
          class="opener"
          aria-expanded={id === opened}
          onClick={() => setOpened(id === opened ? undefined : id)}
        >
          <OneLine text={payload} />
        </Button>
      ),
    },
    data?.jobs.some(({ error }) => error !== undefined) === true && {
      title: state === 'dead' ? 'Error' : 'Last error',
      kind: 'text',
      cell: ({ error }) => <OneLine text={String(error ?? '')} />,
    },
    {
      title: 'Job',
      kind: 'brief',
      cell: ({ id }) => (
        <span class="mono muted" title={id}>
          {nameText(id)}
        </span>
      ),
    },
    data?.jobs.some(({ group }) => group !== undefined) === true && {
      title: 'Group',
      kind: 'brief',
      cell: ({ group = '' }) => <OneLine text={nameText(group)} />,
    },
    data?.jobs.some(({ progress }) => progress !== undefined) === true && {
      title: 'Progress',
      kind: 'brief',
      cell: ({ progress = '' }) => <OneLine text={String(progress)} />,
    },
    data?.jobs.some(({ priority }) => priority !== 0) === true && {
      title: 'Priority',
      kind: 'number',
      cell: ({ priority }) => priority,
    },
    {
      title: 'Attempts',
      kind: 'number',
      cell: ({ attempts, maxAttempts }) => (maxAttempts ? `${attempts} of ${maxAttempts}` : attempts),
    },
    {
      title: TEXTS[state][0],
      kind: 'number',
      cell: (job) => when(job.runAtMs ?? job.claimedUntilMs ?? job.failedAtMs),
    },
    state !== 'active' && {
      title: 'Actions',
      kind: 'actions',
      cell: (job) => VERBS[state].map((verb) => button(verb, job)),
    },
  ];
  return (
    <>
      <ErrorLine error={error} />
      <Table
        label="Jobs"
        columns={columns.filter((one) => one !== false)}
        rows={data?.jobs}
        id={({ id }) => id}
        details={(job) => job.id === opened && <Details {...job} />}
        empty={cursor ? 'No more jobs.' : TEXTS[state][1]}
      />
      {pager(data?.cursor)}
    </>
  );
}

function Schedules({ name }: { readonly name: string }) {
  const { data, error } = useCurrent(
    (signal) =>
      rest<{ schedules: Schedule[]; cursor?: string }>('GET', pathOf('queues', name, 'schedules'), {
        query: { limit: MAX_SCHEDULES },
        signal,
      }),
    [],
    POLL_MS,
  );
  const rank = ({ overdueMs, lastEnd }: Schedule): number =>
    overdueMs ? 0 : lastEnd?.error === undefined ? 2 : 1;
  const sorted = data && [...data.schedules].sort((a, b) => rank(a) - rank(b));
  const { rows, pager } = useRows('schedules', sorted, SCHEDULE_ROWS);
  const columns: Column<Schedule>[] = [
    { title: 'Schedule', kind: 'brief', cell: ({ name }) => <OneLine text={nameText(name)} /> },
    {
      title: 'Rule',
      kind: 'brief',
      cell: ({ damaged, cron, timeZone = 'UTC', everyMs = 0 }) =>
        damaged ? (
          <Badge tone="bad">damaged</Badge>
        ) : cron ? (
          <span title={`${cron} (${timeZone})`}>
            <code>{cron}</code> <span class="muted">({timeZone})</span>
          </span>
        ) : (
          <span>every {spanText(everyMs)}</span>
        ),
    },
    {
      title: 'Last result',
      kind: 'text',
      cell: ({ lastEnd }) =>
        lastEnd ? (
          <span class="dated">
            <Badge tone={END_TONES[lastEnd.outcome]}>{lastEnd.outcome}</Badge>{' '}
            {lastEnd.error !== undefined && <OneLine text={lastEnd.error} />}{' '}
            <span class="muted">{when(lastEnd.endedAtMs)}</span>
          </span>
        ) : (
          UNKNOWN
        ),
    },
    { title: 'Last run', kind: 'number', cell: ({ lastRunMs }) => when(lastRunMs) },
    {
      title: 'Next run',
      kind: 'number',
      cell: ({ nextRunMs, overdueMs }) =>
        overdueMs ? <Badge tone="bad">overdue by {formatSpan(overdueMs)}</Badge> : when(nextRunMs),
    },
  ];
  if (!rows?.length) return <ErrorLine error={error} />;
  return (
    <Section title="Schedules">
      <Table label="Schedules" columns={columns} rows={rows} id={({ name }) => name} empty="" />
      {pager}
      {data?.cursor && <p class="muted">These are the first {formatCount(MAX_SCHEDULES)} by name.</p>}
    </Section>
  );
}

function Groups({ name }: { readonly name: string }) {
  const { cursor, pager } = usePages<string>('groups');
  const query = { limit: PAGE_ROWS, cursor };
  const { data, error } = useCurrent(
    (signal) =>
      rest<{ groups: Group[]; cursor?: string }>('GET', pathOf('queues', name, 'groups'), { query, signal }),
    [cursor],
    POLL_MS,
  );
  const columns: Column<Group>[] = [
    { title: 'Group', kind: 'text', cell: ({ name }) => <OneLine text={nameText(name)} /> },
    {
      title: 'Seated jobs',
      kind: 'text',
      cell: ({ seated }) => <OneLine text={seated.map(nameText).join(', ') || UNKNOWN} />,
    },
    { title: 'Waiting', kind: 'number', cell: ({ waiting }) => formatCount(waiting) },
  ];
  if (!data?.groups.length && cursor === undefined) return <ErrorLine error={error} />;
  return (
    <Section title="Groups">
      <ErrorLine error={error} />
      <Table
        label="Groups"
        columns={columns}
        rows={data?.groups}
        id={({ name }) => name}
        empty="No more groups."
      />
      {pager(data?.cursor)}
    </Section>
  );
}

function rulesText(rules: Rules): string {
  const { visibilityMs, maxAttempts, backoffMs, concurrency, groupConcurrency, rate, groupRate, keepDoneMs } =
    rules;
  const perWindow = ({ limit, windowMs }: Rate): string => `${formatCount(limit)} per ${spanText(windowMs)}`;
  const parts = [
    visibilityMs !== undefined && `visibility ${spanText(visibilityMs)}`,
    maxAttempts !== undefined && counted(maxAttempts, 'attempt'),
    backoffMs !== undefined && `backoff ${spanText(backoffMs)}`,
    concurrency !== undefined && `concurrency ${formatCount(concurrency)}`,
    groupConcurrency !== undefined && `group concurrency ${groupConcurrency}`,
    rate && `rate ${perWindow(rate)}`,
    groupRate && `group rate ${perWindow(groupRate)}`,
    keepDoneMs !== undefined && `done jobs kept for ${spanText(keepDoneMs)}`,
  ];
  return parts.filter(Boolean).join(', ') || 'none, so each worker uses its own';
}

const Summary = ({ lagMs, activity, rules }: Counts & { readonly rules: Rules }) => (
  <dl class="card summary">
    <Figure label="Lag">{lagText(lagMs)}</Figure>
    <Figure label="Done/min">{rateText(activity, 'done')}</Figure>
    <Figure label="Failed/min">{rateText(activity, 'failed')}</Figure>
    <Figure label="Stored rules">{rulesText(rules)}</Figure>
    <Figure label="Newest error">
      <NewestError activity={activity} />
    </Figure>
  </dl>
);

function OneQueue({ name }: { readonly name: string }) {
  const { data, error, reload } = useCurrent(
    (signal) =>
      rest<Counts & { rules: Rules }>('GET', pathOf('queues', name), { query: { limit: 1 }, signal }),
    [],
    POLL_MS,
  );
  const [changes, setChanges] = useState(0);
  const { dialog, ask } = useQuestion(() => {
    reload();
    setChanges((count) => count + 1);
  });
  // The list does not change under the reader when the counts do.
  const first = useRef<State>(undefined);
  first.current ??= data && (['dead', 'ready', 'active', 'delayed'] as const).find((one) => data[one] > 0);
  const [state = first.current ?? 'ready', setState] = useKept<State | undefined>('state', undefined);
  const button = (label: string, verb: string, title: string, effect: string) => (
    <Button
      writes
      onClick={() =>
        ask({
          title,
          action: label,
          children: <p>{effect}</p>,
          onSubmit: async () => rest('POST', pathOf('queues', name, verb)),
        })
      }
    >
      {label}
    </Button>
  );
  return (
    <>
      <ItemHeading path="queues" list="Queues" name={nameText(name)}>
        {data?.paused && <Badge tone="warn">Paused</Badge>}
        {data &&
          data.dead > 0 &&
          button(
            'Retry all',
            'retry',
            `Retry ${counted(data.dead, 'dead job')}?`,
            'Workers will run every dead job again, with no attempts used.',
          )}
        {data &&
          (data.paused
            ? button('Resume', 'resume', 'Resume this queue?', 'Workers claim jobs again.')
            : button(
                'Pause',
                'pause',
                'Pause this queue?',
                'No worker claims a job until you resume it. Running jobs go on.',
              ))}
      </ItemHeading>
      <Problem error={error}>You may not read the keys of this queue.</Problem>
      {data && (
        <>
          <Summary {...data} />
          <Schedules name={name} />
          <Section title="Jobs">
            <div class="states">
              {STATES.map(([one, title]) => (
                <Button
                  key={one}
                  class={one === 'dead' && data.dead > 0 ? 'alarming' : undefined}
                  aria-pressed={one === state}
                  onClick={() => setState(one)}
                >
                  {title} <strong class="amount">{formatCount(data[one])}</strong>
                </Button>
              ))}
            </div>
            <Jobs key={state} {...{ name, state, changes, ask }} />
          </Section>
          <Groups name={name} />
        </>
      )}
      {dialog}
    </>
  );
}

export function QueuesView({ params }: ViewProps) {
  const name = params.get('queue');
  return name ? <OneQueue key={name} name={name} /> : <QueueList />;
}
