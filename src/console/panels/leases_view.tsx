/** The view of the leases: a page of them, or one with its keys. */
import { type KeyName, keyOf } from '../bytes.ts';
import { counted, formatCount, formatSpan } from '../format.ts';
import { href, type ViewProps } from '../hooks.tsx';
import { hasCode, rest } from '../rest.tsx';
import { Button, type Column, ErrorLine, Heading, KeyList, KeyText, Table } from '../ui/controls.tsx';
import {
  Figure,
  Finder,
  ItemHeading,
  PAGE_ROWS,
  POLL_MS,
  Problem,
  pathOf,
  type Question,
  useCurrent,
  usePages,
  useQuestion,
  useRows,
} from './parts.tsx';

interface Lease {
  readonly lease: string;
  readonly ttlMs: number;
  readonly remainingMs: number;
}

const loadLease = (lease: string, signal: AbortSignal) =>
  rest<Lease & { keys: KeyName[] }>('GET', pathOf('leases', lease), { signal });

export const LeaseLink = ({ lease }: Pick<Lease, 'lease'>) => (
  <a class="mono" href={href('leases', { lease })}>
    {lease}
  </a>
);

const Remaining = ({ ttlMs, remainingMs }: Lease) => (
  <span class="remaining">
    <progress max={ttlMs} value={remainingMs} aria-hidden="true" /> {formatSpan(remainingMs)}
  </span>
);

const SHOWN_KEYS = 8;

function Loss({ lease }: Pick<Lease, 'lease'>) {
  const { data, error } = useCurrent((signal) => loadLease(lease, signal), [lease], POLL_MS);
  const keys = data?.keys.slice(0, SHOWN_KEYS).map(keyOf) ?? [];
  return (
    <>
      <p>
        This ends the lease, deletes its {data ? counted(data.keys.length, 'key') : 'keys'} and releases its
        locks.
      </p>
      {error !== undefined && <p class="notice warn">Its keys cannot be shown.</p>}
      <KeyList keys={keys} count={data?.keys.length ?? 0} />
    </>
  );
}

const revoking = (lease: string): Question => ({
  title: `Revoke lease ${lease}?`,
  action: 'Revoke',
  isDanger: true,
  children: <Loss lease={lease} />,
  onSubmit: async () => rest('DELETE', pathOf('leases', lease)),
});

function LeaseList() {
  const { cursor, pager } = usePages<string>('leases');
  const query = { limit: PAGE_ROWS, cursor };
  const { data, error, reload } = useCurrent(
    (signal) => rest<{ times: Lease[]; count: number; cursor?: string }>('GET', 'leases', { query, signal }),
    [cursor],
    POLL_MS,
  );
  const { dialog, ask } = useQuestion(reload);
  const columns: Column<Lease>[] = [
    { title: 'Lease', cell: ({ lease }) => <LeaseLink lease={lease} /> },
    { title: 'Remaining', cell: (row) => <Remaining {...row} /> },
    { title: 'Granted for', kind: 'number', cell: ({ ttlMs }) => formatSpan(ttlMs) },
    {
      title: 'Actions',
      kind: 'actions',
      cell: ({ lease }) => (
        <Button
          kind="quiet removes"
          writes
          aria-label={`Revoke ${lease}`}
          onClick={() => ask(revoking(lease))}
        >
          Revoke
        </Button>
      ),
    },
  ];
  return (
    <>
      <Heading title="Leases">
        {data && <span class="muted">{counted(data.count, 'lease')}</span>}
        <Finder
          label="Lease ID"
          action="Open"
          onFind={(lease) => location.assign(href('leases', { lease: lease.trim() }))}
        />
      </Heading>
      <ErrorLine error={error} />
      <Table
        label="Leases"
        columns={columns}
        rows={data?.times}
        id={({ lease }) => lease}
        empty={
          cursor ? 'No more leases.' : 'No leases. A lease deletes its keys when its owner stops renewing it.'
        }
      />
      {pager(data?.cursor)}
      {dialog}
    </>
  );
}

function OneLease({ lease }: Pick<Lease, 'lease'>) {
  const { data, error, reload } = useCurrent((signal) => loadLease(lease, signal), [lease], POLL_MS);
  const { dialog, ask } = useQuestion(reload);
  const { rows, pager } = useRows('keys', data?.keys);
  const columns = [{ title: 'Key', cell: (row: KeyName) => <KeyText of={keyOf(row)} isLink /> }];
  return (
    <>
      <ItemHeading path="leases" list="Leases" name={lease}>
        {data && (
          <Button writes onClick={() => ask(revoking(lease))}>
            Revoke
          </Button>
        )}
      </ItemHeading>
      {hasCode(error, 'LEASE_NOT_FOUND') ? (
        <p class="card empty">This lease has expired, was revoked, or never existed.</p>
      ) : (
        <Problem error={error}>This lease has keys that you may not read.</Problem>
      )}
      {data && (
        <dl class="card padded figures">
          <Figure label="Remaining">{formatSpan(data.remainingMs)}</Figure>
          <Figure label="Granted for">{formatSpan(data.ttlMs)}</Figure>
          <Figure label="Keys">{formatCount(data.keys.length)}</Figure>
        </dl>
      )}
      <Table label="Keys" columns={columns} rows={rows} id={keyOf} empty="No keys are attached." />
      {pager}
      {dialog}
    </>
  );
}

export function LeasesView({ params }: ViewProps) {
  const lease = params.get('lease');
  return lease ? <OneLease key={lease} lease={lease} /> : <LeaseList />;
}
