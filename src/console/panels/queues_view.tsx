/** The view of the job queues: their counts and rates, and the rules and schedules of one. */
import { useRef, useState } from 'preact/hooks';
import { keyOfParts } from '../bytes.ts';
import { counted, formatCount, formatSpan, spanText } from '../format.ts';
import { href, useKept, type ViewProps } from '../hooks.tsx';
import { rest, session } from '../rest.tsx';
import { Badge, Button, type Column, ErrorLine, Heading, Table } from '../ui/controls.tsx';
import {
  Figure,
  Finder,
  ItemHeading,
  nameText,
  OneLine,
  PAGE_ROWS,
  Problem,
  pathOf,
  Section,
  UNKNOWN,
  useCurrent,
  usePages,
  useQuestion,
  useRows,
} from './parts.tsx';
import { Groups } from './queue_groups.tsx';
import { JobList, OneJob, POLL_MS, STATES, type State, when } from './queue_jobs.tsx';

/** Few, so that the jobs below them stay in view. */
const SCHEDULE_ROWS = 5;
const MAX_SCHEDULES = 1_000;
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

const END_TONES = { done: 'good', retrying: 'warn', dead: 'bad', cancelled: undefined } as const;
const NO_JOBS = { ready: 0, delayed: 0, active: 0, dead: 0, lagMs: 0, overdueSchedules: 0 };

const lagText = (ms: number): string => (ms > 0 ? formatSpan(ms) : UNKNOWN);
const rateText = (activity: Activity | undefined, result: 'done' | 'failed'): string =>
  activity ? formatCount(activity.lastMinute[result]) : UNKNOWN;

const NewestError = ({ activity }: { readonly activity: Activity | undefined }) =>
  activity?.newestFailure ? (
    <span class="dated">
      <OneLine text={activity.newestFailure.error} />{' '}
      <span class="muted">{when(activity.newestFailure.atMs)}</span>
    </span>
  ) : (
    <span>{UNKNOWN}</span>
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

const jobsIn = (counts: Counts): number => STATES.reduce((sum, [state]) => sum + counts[state], 0);

/** A queue is not registered. It exists while it has a key, or the leader has seen its workers. */
async function loadQueue(name: string, signal: AbortSignal) {
  const queue = await rest<Counts & { rules: Rules }>('GET', pathOf('queues', name), {
    query: { limit: 1 },
    signal,
  });
  const { lastMinute, waitingWorkers, newestFailure } = queue.activity ?? {};
  if (jobsIn(queue) > 0 || lastMinute?.done || waitingWorkers || newestFailure)
    return { ...queue, exists: true };
  const query = { prefixBase64: btoa(keyOfParts('queue', name)), limit: 1 };
  const { items } = await rest<{ items: unknown[] }>('GET', 'tree', { query, signal });
  return { ...queue, exists: items.length > 0 };
}

function OneQueue({ name, params }: ViewProps & { readonly name: string }) {
  const { data: loaded, error, reload } = useCurrent((signal) => loadQueue(name, signal), [], POLL_MS);
  // A queue whose last job ends while it is shown was not mistyped.
  const hasExisted = useRef(false);
  hasExisted.current ||= loaded?.exists === true;
  const data = hasExisted.current ? loaded : undefined;
  const [job, group] = [params.get('job'), params.get('group')];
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
  const actions = { name, changes, ask };
  const finder = (
    <div class="row">
      {(job || group) && <a href={href('queues', { queue: name })}>All jobs</a>}
      <Finder
        label="Job id"
        action="Find"
        value={job ?? ''}
        onFind={(id) => location.assign(href('queues', { queue: name, job: id || undefined }))}
      />
    </div>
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
      {loaded && !data && (
        <p class="card empty" role="status">
          There is no queue with this name, so check its spelling. A queue exists while it has jobs, results,
          schedules, rules or workers.
        </p>
      )}
      {data && <Summary {...data} />}
      {data && job && (
        <Section title={`Job ${nameText(job)}`} aside={finder}>
          <OneJob key={job} id={job} keepDoneMs={data.rules.keepDoneMs} {...actions} />
        </Section>
      )}
      {data && !job && group && (
        <Section title={`Jobs of the group ${nameText(group)}`} aside={finder}>
          <JobList key={group} group={group} {...actions} />
        </Section>
      )}
      {data && !job && !group && (
        <>
          <Schedules name={name} />
          <Section title="Jobs" aside={finder}>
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
            <JobList key={state} state={state} {...actions} />
          </Section>
          <Groups name={name} jobs={jobsIn(data)} changes={changes} />
        </>
      )}
      {dialog}
    </>
  );
}

export function QueuesView({ params }: ViewProps) {
  const name = params.get('queue');
  return name ? <OneQueue key={name} name={name} params={params} /> : <QueueList />;
}
