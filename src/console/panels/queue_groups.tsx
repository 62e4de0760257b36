/** The groups of a queue, with the most jobs first. */
import { useEffect } from 'preact/hooks';
import { counted, formatCount } from '../format.ts';
import { rest } from '../rest.tsx';
import { type Column, ErrorLine, Table } from '../ui/controls.tsx';
import { nameText, OneLine, PAGE_ROWS, pathOf, Section, UNKNOWN, useCurrent, usePages } from './parts.tsx';
import { GroupLink, POLL_MS } from './queue_jobs.tsx';

/** The node reads all groups to rank them, so those of a long queue are polled less often. */
const [MANY_JOBS, SLOW_POLL_MS] = [10_000, 30_000];

interface Group {
  readonly name: string;
  readonly seated: readonly string[];
  readonly waiting: number;
}
interface GroupPage {
  readonly groups: readonly Group[];
  readonly total: number;
  readonly cursor?: string;
}
interface GroupsProps {
  readonly name: string;
  readonly jobs: number;
  /** Counts this view's changes. */
  readonly changes: number;
}

export function Groups({ name: queue, jobs, changes }: GroupsProps) {
  const { cursor, pager } = usePages<string>('groups');
  const query = { limit: PAGE_ROWS, cursor };
  const { data, error, reload } = useCurrent(
    (signal) => rest<GroupPage>('GET', pathOf('queues', queue, 'largest-groups'), { query, signal }),
    [cursor],
    jobs < MANY_JOBS ? POLL_MS : SLOW_POLL_MS,
  );
  useEffect(() => void (data && reload()), [changes]);
  const columns: Column<Group>[] = [
    { title: 'Group', kind: 'text', cell: ({ name }) => <GroupLink queue={queue} group={name} /> },
    {
      title: 'Seated jobs',
      kind: 'text',
      cell: ({ seated }) => <OneLine text={seated.map(nameText).join(', ') || UNKNOWN} />,
    },
    { title: 'Waiting', kind: 'number', cell: ({ waiting }) => formatCount(waiting) },
  ];
  if (!data?.groups.length && cursor === undefined) return <ErrorLine error={error} />;
  return (
    <Section
      title="Groups"
      aside={data && <span class="muted">{counted(data.total, 'group')}, with the most jobs first</span>}
    >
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
