/** The view of the logs: their lengths and lags, and the consumers and entries of one. */
import { useState } from 'preact/hooks';
import { formatCount, spanText } from '../format.ts';
import { href, type ViewProps } from '../hooks.tsx';
import { hasCode, rest, session } from '../rest.tsx';
import { Badge, Button, type Column, ErrorLine, Heading, Table } from '../ui/controls.tsx';
import { formatJson } from '../value_formats.ts';
import {
  Figure,
  Finder,
  ItemHeading,
  nameText,
  OneLine,
  PAGE_ROWS,
  POLL_MS,
  Problem,
  pathOf,
  Section,
  UNKNOWN,
  useCurrent,
  usePages,
  useRows,
} from './parts.tsx';

/** A page of logs takes a hundred reads. */
const LIST_POLL_MS = 5_000;
/** Few, so that the entries below them stay in view. */
const CONSUMER_ROWS = 5;

interface Consumer {
  readonly name: string;
  readonly position: string;
  readonly lag: number;
}
interface Log {
  readonly name: string;
  readonly length: number;
  readonly retention?: Partial<Readonly<Record<'keepMs' | 'maxEntries', number>>>;
  readonly consumers: readonly Consumer[];
}
interface LogPage {
  readonly logs: readonly Log[];
  readonly unreadableLogs?: readonly Readonly<Record<'name' | 'problem', string>>[];
  readonly cursor?: string;
}
type Entry = Readonly<Record<'position' | 'preview', string>>;

function retentionText({ retention }: Log): string {
  if (retention === undefined) return UNKNOWN;
  const { keepMs, maxEntries } = retention;
  const limits = [keepMs && spanText(keepMs), maxEntries && `at most ${formatCount(maxEntries)}`];
  return limits.filter(Boolean).join(', ') || 'unlimited';
}

const byLag = ({ consumers }: Log): Consumer[] => [...consumers].sort((a, b) => b.lag - a.lag);

function largestLagText(log: Log): string {
  const [last] = byLag(log);
  return last ? formatCount(last.lag) : UNKNOWN;
}

const LogLink = ({ name }: { readonly name: string }) => (
  <a class="key" href={href('logs', { log: name })}>
    {nameText(name)}
  </a>
);

function LogList() {
  const { cursor, pager } = usePages<string>('logs');
  const query = { limit: PAGE_ROWS, cursor };
  const { data, error } = useCurrent(
    (signal) => rest<LogPage>('GET', 'logs', { query, signal }),
    [cursor],
    LIST_POLL_MS,
  );
  const columns: Column<Log>[] = [
    { title: 'Log', cell: ({ name }) => <LogLink name={name} /> },
    { title: 'Retention', kind: 'text', cell: retentionText },
    { title: 'Entries', kind: 'number', cell: ({ length }) => formatCount(length) },
    { title: 'Consumers', kind: 'number', cell: ({ consumers }) => formatCount(consumers.length) },
    { title: 'Largest lag', kind: 'number', cell: largestLagText },
  ];
  return (
    <>
      <Heading title="Logs">
        <Finder label="Log name" action="Open" onFind={(log) => location.assign(href('logs', { log }))} />
      </Heading>
      <ErrorLine error={error} />
      {data?.unreadableLogs?.map(({ name, problem }) => (
        <p key={name} class="card" role="status">
          <LogLink name={name} /> <Badge tone="bad">unreadable</Badge> {problem}
        </p>
      ))}
      <Table
        label="Logs"
        columns={columns}
        rows={data?.logs}
        id={({ name }) => name}
        empty={
          cursor || data?.unreadableLogs
            ? 'No more logs.'
            : `There is no log${session.caller?.user ? ' that you may read' : ''}. Programs append to one with kvorum/log.`
        }
      />
      {pager(data?.cursor)}
    </>
  );
}

function Consumers({ log }: { readonly log: Log }) {
  const { rows, pager } = useRows('consumers', byLag(log), CONSUMER_ROWS);
  const columns: Column<Consumer>[] = [
    { title: 'Consumer', kind: 'text', cell: ({ name }) => <OneLine text={nameText(name)} /> },
    { title: 'Handled up to', kind: 'text', cell: ({ position }) => <OneLine text={position || UNKNOWN} /> },
    { title: 'Lag', kind: 'number', cell: ({ lag }) => formatCount(lag) },
  ];
  return (
    <Section title="Consumers">
      <Table
        label="Consumers"
        columns={columns}
        rows={rows}
        id={({ name }) => name}
        empty="This log has no consumer."
      />
      {pager}
    </Section>
  );
}

function Entries({ name }: { readonly name: string }) {
  const { cursor: before, pager } = usePages<string>('entries');
  const query = { reverse: true, preview: true, limit: PAGE_ROWS, before };
  const { data: newest, error } = useCurrent(
    (signal) =>
      rest<{ entries: Entry[]; more: boolean }>('GET', pathOf('logs', name, 'entries'), { query, signal }),
    [before],
    POLL_MS,
  );
  // The page stands still while an entry is open, because new entries would push that off it.
  const [open, setOpen] = useState<{ position: string; before: typeof before; page: typeof newest }>();
  const shown = newest && open?.before === before ? open : undefined;
  const [opened, data] = [shown?.position, shown?.page ?? newest];
  const columns: Column<Entry>[] = [
    {
      title: 'Value',
      kind: 'text',
      cell: ({ position, preview }) => (
        <Button
          class="opener"
          aria-expanded={position === opened}
          onClick={() => setOpen(position === opened ? undefined : { position, before, page: data })}
        >
          <OneLine text={preview} />
        </Button>
      ),
    },
    { title: 'Position', kind: 'brief', cell: ({ position }) => <span class="mono muted">{position}</span> },
  ];
  return (
    <Section
      title="Entries"
      aside={<span class="muted">newest first{shown && ', paused while one is open'}</span>}
    >
      <ErrorLine error={error} />
      <Table
        label="Entries"
        columns={columns}
        rows={data?.entries}
        id={({ position }) => position}
        details={({ position, preview }) =>
          position === opened && <pre class="key">{formatJson(preview) ?? preview}</pre>
        }
        empty={before ? 'No older entries.' : 'This log has no entries.'}
      />
      {pager(data?.more ? data.entries.at(-1)?.position : undefined)}
    </Section>
  );
}

function OneLog({ name }: { readonly name: string }) {
  const { data, error } = useCurrent(
    (signal) => rest<Log>('GET', pathOf('logs', name), { signal }),
    [],
    POLL_MS,
  );
  return (
    <>
      <ItemHeading path="logs" list="Logs" name={nameText(name)} />
      {hasCode(error, 'NOT_FOUND') ? (
        <p class="card empty" role="status">
          There is no log with this name, so check its spelling.
        </p>
      ) : (
        <Problem error={error}>You may not read the keys of this log.</Problem>
      )}
      {data && (
        <>
          <dl class="card summary">
            <Figure label="Entries">{formatCount(data.length)}</Figure>
            <Figure label="Largest lag">{largestLagText(data)}</Figure>
            <Figure label="Retention">{retentionText(data)}</Figure>
          </dl>
          <Consumers log={data} />
          <Entries name={name} />
        </>
      )}
    </>
  );
}

export function LogsView({ params }: ViewProps) {
  const name = params.get('log');
  return name ? <OneLog key={name} name={name} /> : <LogList />;
}
