/** The view of the job queues: their counts, and the jobs and schedules of one. */
import { useEffect, useRef, useState } from 'preact/hooks';
import { counted, formatCount, formatRelative, formatSpan, formatTime } from '../format.ts';
import { href, type ViewProps } from '../hooks.tsx';
import { rest, session } from '../rest.tsx';
import { Badge, Button, type Column, ErrorLine, Heading, Table } from '../ui/controls.tsx';
import { formatJson } from '../value_formats.ts';
import {
  Finder,
  ItemHeading,
  nameText,
  OneLine,
  PAGE_ROWS,
  Problem,
  pathOf,
  type Question,
  Section,
  useCurrent,
  usePages,
  useQuestion,
  useRows,
} from './parts.tsx';

/** Counting a long queue takes a while. */
const POLL_MS = 5_000;
const STATES = [
  ['ready', 'Ready'],
  ['delayed', 'Delayed'],
  ['active', 'Active'],
  ['dead', 'Dead'],
] as const;

type State = (typeof STATES)[number][0];
type Counts = { readonly name: string; readonly paused?: true } & Readonly<Record<State, number>>;
interface Job extends Partial<Readonly<Record<'runAtMs' | 'claimedUntilMs' | 'failedAtMs', number>>> {
  readonly id: string;
  readonly attempts: number;
  readonly priority: number;
  readonly payload: string;
  readonly error?: string;
  readonly stack?: string;
  readonly cause?: string;
}
interface Schedule extends Partial<Readonly<Record<'everyMs' | 'nextRunMs' | 'lastRunMs', number>>> {
  readonly name: string;
  readonly cron?: string;
  readonly timeZone?: string;
}

/** The title of each state's time, and what it says without jobs. */
const TEXTS = {
  ready: ['Due', 'No job is ready.'],
  delayed: ['Runs', 'No job is delayed.'],
  active: ['Claim ends', 'No job is running.'],
  dead: ['Failed', 'No job has used up its attempts.'],
} as const;
const MOVES = {
  Retry: ['POST', 'dead', 'A worker will run the job again, with no attempts used.'],
  Delete: ['DELETE', 'dead', 'The job and its payload are removed for good.'],
  Cancel: ['DELETE', 'jobs', 'The job and its payload are removed for good, and it does not run.'],
} as const;

const when = (ms: number | undefined) =>
  ms ? <span title={formatTime(ms)}>{formatRelative(ms)}</span> : '–';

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
    (signal) => rest<{ queues: Counts[]; cursor?: string }>('GET', 'queues', { query, signal }),
    [cursor],
    POLL_MS,
  );
  const columns: Column<Counts>[] = [
    {
      title: 'Queue',
      cell: ({ name, paused }) => (
        <>
          <a class="key" href={href('queues', { queue: name })}>
            {nameText(name)}
          </a>{' '}
          {paused && <Badge tone="warn">paused</Badge>}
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
      <Problem error={error}>You may read only a part of a queue. Open another by its name.</Problem>
      <Table
        label="Queues"
        columns={columns}
        rows={data?.queues}
        id={({ name }) => name}
        empty={
          cursor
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
  const { cursor, pager } = usePages<string>('jobs');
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
    const [method, section, effect] = MOVES[verb];
    const isDanger = method === 'DELETE';
    const question = {
      title: `${verb} this job?`,
      action: verb === 'Cancel' ? 'Cancel job' : verb,
      isDanger,
      children: [<OneLine key="payload" text={job.payload} />, <p key="effect">{effect}</p>],
      onSubmit: async () =>
        rest(method, pathOf('queues', name, section, job.id, ...(isDanger ? [] : ['retry']))),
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
    state === 'dead' && {
      title: 'Error',
      kind: 'text',
      cell: ({ error }) => <OneLine text={String(error)} />,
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
    data?.jobs.some(({ priority }) => priority !== 0) === true && {
      title: 'Priority',
      kind: 'number',
      cell: ({ priority }) => priority,
    },
    { title: 'Attempts', kind: 'number', cell: ({ attempts }) => attempts },
    {
      title: TEXTS[state][0],
      kind: 'number',
      cell: (job) => when(job.runAtMs ?? job.claimedUntilMs ?? job.failedAtMs),
    },
    state !== 'active' && {
      title: 'Actions',
      kind: 'actions',
      cell: (job) =>
        state === 'dead' ? [button('Retry', job), button('Delete', job)] : button('Cancel', job),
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
    (signal) => rest<{ schedules: Schedule[] }>('GET', pathOf('queues', name, 'schedules'), { signal }),
    [],
    POLL_MS,
  );
  const { rows, pager } = useRows('schedules', data?.schedules);
  const columns: Column<Schedule>[] = [
    { title: 'Schedule', kind: 'text', cell: ({ name }) => <OneLine text={nameText(name)} /> },
    {
      title: 'Rule',
      kind: 'text',
      cell: ({ cron, timeZone = 'UTC', everyMs = 0 }) =>
        cron ? (
          <span>
            <code>{cron}</code> <span class="muted">({timeZone})</span>
          </span>
        ) : (
          `every ${everyMs < 1_000 ? `${everyMs} ms` : formatSpan(everyMs)}`
        ),
    },
    { title: 'Last run', kind: 'number', cell: ({ lastRunMs }) => when(lastRunMs) },
    { title: 'Next run', kind: 'number', cell: ({ nextRunMs }) => when(nextRunMs) },
  ];
  if (!rows?.length) return <ErrorLine error={error} />;
  return (
    <Section title="Schedules">
      <Table label="Schedules" columns={columns} rows={rows} id={({ name }) => name} empty="" />
      {pager}
    </Section>
  );
}

function OneQueue({ name }: { readonly name: string }) {
  const { data, error, reload } = useCurrent(
    (signal) => rest<Counts>('GET', pathOf('queues', name), { query: { limit: 1 }, signal }),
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
  const [state = first.current ?? 'ready', setState] = useState<State>();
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
          <Schedules name={name} />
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
