/** The jobs of a queue: those of a state or of a group, and one by its id, which may be done. */
import { useEffect, useState } from 'preact/hooks';
import { plainView } from '../../client/plain_view.ts';
import { textOf, utf8 } from '../bytes.ts';
import { formatRelative, formatSpan, formatTime } from '../format.ts';
import { href } from '../hooks.tsx';
import { hasCode, rest, send } from '../rest.tsx';
import { Badge, Button, type Column, ErrorLine, Table } from '../ui/controls.tsx';
import { formatJson } from '../value_formats.ts';
import {
  Figure,
  nameText,
  OneLine,
  PAGE_ROWS,
  pathOf,
  type Question,
  useCurrent,
  usePages,
} from './parts.tsx';

/** Counting a long queue takes a while. */
export const POLL_MS = 5_000;
export const STATES = [
  ['ready', 'Ready'],
  ['delayed', 'Delayed'],
  ['active', 'Active'],
  ['dead', 'Dead'],
] as const;

export type State = (typeof STATES)[number][0];
interface Job extends Partial<Readonly<Record<'runAtMs' | 'claimedUntilMs' | 'failedAtMs', number>>> {
  readonly id: string;
  readonly state: State;
  readonly attempts: number;
  readonly maxAttempts?: number;
  readonly priority: number;
  readonly payload: string;
  readonly group?: string;
  readonly progress?: unknown;
  readonly error?: string;
  readonly stack?: string;
  readonly cause?: string;
}
interface DoneJob {
  readonly state: 'done';
  readonly attempts: number;
  readonly doneAtMs: number;
  readonly group?: string;
  /** As plain JSON text. */
  readonly result?: string;
  readonly resultError?: string;
}
interface QueueProps {
  readonly name: string;
  /** Counts this view's changes. */
  readonly changes: number;
  ask(question: Question): void;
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
  Stop: [
    'DELETE',
    'jobs',
    [],
    'The job is removed for good, with any job that follows it under its id. Its handler is told to stop; what it has done so far stays.',
  ],
} as const;
const VERBS = {
  ready: ['Cancel'],
  delayed: ['Run now', 'Cancel'],
  active: ['Stop'],
  dead: ['Retry', 'Delete'],
} as const;
const STATE_TONES = {
  ready: undefined,
  delayed: undefined,
  active: 'warn',
  dead: 'bad',
  done: 'good',
} as const;

export const when = (ms: number | undefined) =>
  ms ? <span title={formatTime(ms)}>{formatRelative(ms)}</span> : '–';

const progressText = (progress: unknown): string =>
  typeof progress === 'string' ? progress : (JSON.stringify(progress) ?? '');

const StateBadge = ({ state }: { readonly state: keyof typeof STATE_TONES }) => (
  <Badge tone={STATE_TONES[state]}>{state}</Badge>
);

export const GroupLink = ({ queue, group }: Readonly<Record<'queue' | 'group', string>>) => (
  <a href={href('queues', { queue, group })}>
    <OneLine text={nameText(group)} />
  </a>
);

const Details = ({ id, payload, progress, error, stack = error, cause }: Job) => (
  <div class="stack">
    <p class="key muted">{nameText(id)}</p>
    <pre class="key">{formatJson(payload) ?? payload}</pre>
    {progress !== undefined && <pre class="key">Progress: {progressText(progress)}</pre>}
    {stack && <pre class="key failure">{cause ? `${stack}\nCaused by: ${cause}` : stack}</pre>}
  </div>
);

interface JobTableProps extends Omit<QueueProps, 'changes'> {
  readonly jobs: readonly Job[];
  /** That of all jobs. Without it, each row shows its own. */
  readonly state?: State | undefined;
  readonly empty?: string;
  /** The id of the job whose details show at first. */
  readonly first?: string;
}

function JobTable({ name, jobs, state, empty, first, ask }: JobTableProps) {
  const [opened, setOpened] = useState(first);
  const button = (verb: keyof typeof MOVES, job: Job) => {
    const [method, section, end, effect] = MOVES[verb];
    const isDanger = method === 'DELETE';
    const question = {
      title: verb === 'Run now' ? 'Run this job now?' : `${verb} this job?`,
      action: verb === 'Cancel' || verb === 'Stop' ? `${verb} job` : verb,
      isDanger,
      children: [<OneLine key="payload" text={job.payload} />, <p key="effect">{effect}</p>],
      onSubmit: async () =>
        rest(method, pathOf('queues', name, section, job.id, ...end), {
          query: { running: verb === 'Stop' || undefined },
        }),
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
    jobs.some(({ error }) => error !== undefined) && {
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
    state === undefined && { title: 'State', kind: 'brief', cell: (job) => <StateBadge state={job.state} /> },
    jobs.some(({ group }) => group !== undefined) && {
      title: 'Group',
      kind: 'brief',
      cell: ({ group }) => group !== undefined && <GroupLink queue={name} group={group} />,
    },
    jobs.some(({ progress }) => progress !== undefined) && {
      title: 'Progress',
      kind: 'brief',
      cell: ({ progress }) => <OneLine text={progressText(progress)} />,
    },
    jobs.some(({ priority }) => priority !== 0) && {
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
      title: state ? TEXTS[state][0] : 'Time',
      kind: 'number',
      cell: (job) => (
        <>
          {state === undefined && <span class="muted">{TEXTS[job.state][0]} </span>}
          {when(job.runAtMs ?? job.claimedUntilMs ?? job.failedAtMs)}
        </>
      ),
    },
    {
      title: 'Actions',
      kind: 'actions',
      cell: (job) => VERBS[job.state].map((verb) => button(verb, job)),
    },
  ];
  return (
    <Table
      label="Jobs"
      columns={columns.filter((one) => one !== false)}
      rows={jobs}
      id={({ id }) => id}
      details={(job) => job.id === opened && <Details {...job} />}
      empty={empty}
    />
  );
}

/** Takes either a state or a group. */
export function JobList({
  name,
  state,
  group,
  changes,
  ask,
}: QueueProps & { readonly state?: State; readonly group?: string }) {
  const { cursor, pager } = usePages<string>('jobs', JSON.stringify([state, group]));
  const query = { state, limit: PAGE_ROWS, cursor };
  const path = group === undefined ? ['jobs'] : ['groups', group, 'jobs'];
  const { data, error, reload } = useCurrent(
    (signal) =>
      rest<{ jobs: Job[]; cursor?: string }>('GET', pathOf('queues', name, ...path), { query, signal }),
    [cursor],
    POLL_MS,
  );
  useEffect(() => void (data && reload()), [changes]);
  const empty = cursor
    ? 'No more jobs.'
    : state
      ? TEXTS[state][1]
      : 'No job of this group is waiting or running.';
  return (
    <>
      <ErrorLine error={error} />
      {data && <JobTable jobs={data.jobs} {...{ name, state, empty, ask }} />}
      {pager(data?.cursor)}
    </>
  );
}

function unlessMissing(error: unknown): undefined {
  if (!hasCode(error, 'NOT_FOUND')) throw error;
}

/** The result is the last field of the response. It stays text, because parsing would round its numbers. */
function parseDone(text: string): DoneJob {
  const [, head, result] = /^(.*?),"result":(.*)\}$/s.exec(text) ?? [];
  if (result === undefined) return JSON.parse(text);
  return { ...JSON.parse(`${head}}`), result: textOf(plainView(utf8(result)).bytes) };
}

/** In this order, a job that ends between the two requests is found. */
async function loadJob(queue: string, id: string, signal: AbortSignal) {
  const job = await rest<Job>('GET', pathOf('queues', queue, 'jobs', id), { signal }).catch(unlessMissing);
  const done = await send('GET', pathOf('queues', queue, 'done', id), { signal }).catch(unlessMissing);
  return { job, done: done && parseDone(await done.text()) };
}

const Done = ({
  queue,
  attempts,
  doneAtMs,
  group,
  result,
  resultError,
}: DoneJob & { readonly queue: string }) => (
  <>
    <dl class="card summary">
      <Figure label="State">
        <StateBadge state="done" />
      </Figure>
      <Figure label="Ended">{when(doneAtMs)}</Figure>
      <Figure label="Attempts">{attempts}</Figure>
      {group !== undefined && (
        <Figure label="Group">
          <GroupLink queue={queue} group={group} />
        </Figure>
      )}
    </dl>
    <dl class="card summary">
      <Figure label="Result">
        {resultError !== undefined ? (
          <p class="failure">The result was not kept: {resultError}</p>
        ) : result === undefined ? (
          <p>The job has returned no result.</p>
        ) : (
          <pre class="key">{formatJson(result) ?? result}</pre>
        )}
      </Figure>
    </dl>
  </>
);

export function OneJob({
  name,
  id,
  keepDoneMs,
  changes,
  ask,
}: QueueProps & { readonly id: string; readonly keepDoneMs: number | undefined }) {
  const { data, error, reload } = useCurrent((signal) => loadJob(name, id, signal), [], POLL_MS);
  useEffect(() => void (data && reload()), [changes]);
  if (data === undefined) return <ErrorLine error={error} />;
  const { job, done } = data;
  return (
    <>
      {job && <JobTable jobs={[job]} first={id} {...{ name, ask }} />}
      {job && done && <p class="muted">An earlier job with this id is done:</p>}
      {done && <Done queue={name} {...done} />}
      {!job && !done && (
        <p class="card empty" role="status">
          There is no job with this id.{' '}
          {keepDoneMs === undefined
            ? 'Without the rule keepDoneMs, a queue forgets a job when it is done.'
            : `The queue keeps a done job for ${formatSpan(keepDoneMs)}.`}
        </p>
      )}
    </>
  );
}
