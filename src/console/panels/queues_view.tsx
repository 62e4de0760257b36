/** The view of the job queues: their counts, and the next and the dead jobs of one. */
import { formatCount, formatSpan } from '../format.ts';
import { href, type ViewProps } from '../hooks.tsx';
import { rest } from '../rest.tsx';
import { Badge, Button, type Column, Heading, Table } from '../ui/controls.tsx';
import {
  Figure,
  Finder,
  ItemHeading,
  nameText,
  PAGE_ROWS,
  Problem,
  pathOf,
  Section,
  useCurrent,
  usePages,
  useQuestion,
} from './parts.tsx';

/** Counting a long queue takes a while. */
const POLL_MS = 5_000;
const JOB_ROWS = 10;
const STATES = [
  ['ready', 'Ready'],
  ['delayed', 'Delayed'],
  ['active', 'Active'],
  ['dead', 'Dead'],
] as const;

type Counts = { readonly name: string } & Readonly<Record<(typeof STATES)[number][0], number>>;
interface Job {
  readonly id: string;
  readonly attempts: number;
  readonly payload: string;
}
interface DeadJob extends Job {
  readonly error: string;
  readonly failedAtMs: number;
}
type Queue = Counts & { readonly waitingJobs: Job[]; readonly deadJobs: DeadJob[]; readonly cursor?: string };

const SHORT_LENGTH = 60;

function LongText({ text }: { readonly text: string }) {
  if (text.length <= SHORT_LENGTH) return <bdi class="key long">{text}</bdi>;
  return (
    <details class="key long">
      <summary>{text.slice(0, SHORT_LENGTH / 2)}…</summary>
      <bdi>{text}</bdi>
    </details>
  );
}

const PAYLOAD: Column<Job> = { title: 'Payload', cell: ({ payload }) => <LongText text={payload} /> };
const DETAILS: readonly Column<Job>[] = [
  { title: 'Job', cell: ({ id }) => <span class="mono muted">{id}</span> },
  { title: 'Attempts', kind: 'number', cell: ({ attempts }) => attempts },
];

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
      cell: ({ name }) => (
        <a class="key" href={href('queues', { queue: name })}>
          {nameText(name)}
        </a>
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
      <Problem error={error}>
        You may not read the keys of all queues. Open one that you may read by its name.
      </Problem>
      <Table
        label="Queues"
        columns={columns}
        rows={data?.queues}
        id={({ name }) => name}
        empty={cursor ? 'No more queues.' : 'No queue has jobs. Programs add them with kvorum/queue.'}
      />
      {pager(data?.cursor)}
    </>
  );
}

function OneQueue({ name }: { readonly name: string }) {
  const { cursor, pager } = usePages<string>('dead jobs');
  const query = { limit: JOB_ROWS, cursor };
  const { data, error, reload } = useCurrent(
    (signal) => rest<Queue>('GET', pathOf('queues', name), { query, signal }),
    [name, cursor],
    POLL_MS,
  );
  const { dialog, ask } = useQuestion(reload);
  const button = (action: 'Retry' | 'Delete', { id, payload }: Job) => {
    const isDanger = action === 'Delete';
    const children = (
      <>
        <LongText text={payload} />
        <p>
          {isDanger
            ? 'The job and its payload are removed for good.'
            : 'A worker will run the job again, with no attempts used.'}
        </p>
      </>
    );
    const onSubmit = async () =>
      rest(isDanger ? 'DELETE' : 'POST', pathOf('queues', name, 'dead', id, ...(isDanger ? [] : ['retry'])));
    return (
      <Button
        kind="quiet"
        writes
        aria-label={`${action} ${id}`}
        onClick={() => ask({ title: `${action} this job?`, action, isDanger, children, onSubmit })}
      >
        {action}
      </Button>
    );
  };
  const deadColumns: Column<DeadJob>[] = [
    PAYLOAD,
    { title: 'Error', cell: (job) => <LongText text={job.error} /> },
    ...DETAILS,
    {
      title: 'Failed',
      kind: 'number',
      cell: ({ failedAtMs }) => `${formatSpan(Date.now() - failedAtMs)} ago`,
    },
    { title: 'Actions', kind: 'actions', cell: (job) => [button('Retry', job), button('Delete', job)] },
  ];
  return (
    <>
      <ItemHeading path="queues" list="Queues" name={nameText(name)} />
      <Problem error={error}>You may not read the keys of this queue.</Problem>
      {data && (
        <>
          <dl class="card padded figures">
            {STATES.map(([state, title]) => (
              <Figure key={state} label={title}>
                {formatCount(data[state])}
              </Figure>
            ))}
          </dl>
          <Section
            title="Next jobs"
            aside={
              data.ready > JOB_ROWS && (
                <span class="muted">
                  The first {JOB_ROWS} of {formatCount(data.ready)}
                </span>
              )
            }
          >
            <Table
              label="Next jobs"
              columns={[PAYLOAD, ...DETAILS]}
              rows={data.waitingJobs}
              id={({ id }) => id}
              empty="No job is ready."
            />
          </Section>
          <Section title="Dead jobs">
            <Table
              label="Dead jobs"
              columns={deadColumns}
              rows={data.deadJobs}
              id={({ id }) => id}
              empty={cursor ? 'No more dead jobs.' : 'No job has used up its attempts.'}
            />
          </Section>
        </>
      )}
      {pager(data?.cursor)}
      {dialog}
    </>
  );
}

export function QueuesView({ params }: ViewProps) {
  const name = params.get('queue');
  return name ? <OneQueue key={name} name={name} /> : <QueueList />;
}
