/** The view of locks and elections, which the store does not tell apart: who holds one, and who waits. */
import { useRef, useState } from 'preact/hooks';
import { escapeKey, type Key, keyOf, parseKey, showKey, unescapeKey } from '../bytes.ts';
import { counted, formatCount } from '../format.ts';
import { href, pause, type ViewProps } from '../hooks.tsx';
import { rest, send } from '../rest.tsx';
import { Badge, type Column, Heading, KeyText, Table } from '../ui/controls.tsx';
import { LeaseLink } from './leases_view.tsx';
import { type Contender, type Lock, LockSearch, MAX_LOCKS, MAX_PLACES } from './lock_search.ts';
import { clockText, Finder, ItemHeading, POLL_MS, Problem, UNKNOWN, useCurrent, useRows } from './parts.tsx';

/** A search that spans several pages is repeated so seldom that it takes a twentieth of the time. */
const REST_FACTOR = 20;
const MAX_VALUE_BYTES = 100;

/** @param prefix as it is typed */
function useSearch(prefix: string, only?: Key) {
  const [progress, setProgress] = useState(0);
  const restMs = useRef(0);
  const search = async (signal: AbortSignal) => {
    await pause(restMs.current, signal);
    const found = new LockSearch(only);
    const atMs = Date.now();
    for (let cursor: string | undefined, examined = 0; ;) {
      const query = { prefixBase64: btoa(parseKey(prefix)), cursor };
      const page = await rest<{ entries: Contender[]; examined: number; cursor?: string }>('GET', 'locks', {
        query,
        signal,
      });
      found.add(page.entries);
      examined += page.examined;
      if (page.cursor === undefined) {
        restMs.current = cursor === undefined ? 0 : REST_FACTOR * (Date.now() - atMs);
        return { locks: [...found.locks.values()], hasMore: found.hasMore, examined, atMs };
      }
      cursor = page.cursor;
      setProgress(examined);
    }
  };
  const { data, error, reload } = useCurrent(search, [prefix], POLL_MS);
  const status = error === undefined && (
    <p class="muted">
      {data
        ? `As of ${clockText(data.atMs)}, among ${counted(data.examined, 'key')}.`
        : `Searching… ${counted(progress, 'key')} so far.`}
    </p>
  );
  const again = (): void => {
    restMs.current = 0;
    reload();
  };
  return { data, error, status, again };
}

/** What a candidate publishes. It is loaded only for the rows that are shown. */
function Value({ of }: { readonly of: Contender }) {
  const load = async (signal: AbortSignal) => {
    const response = await send('GET', 'kv', { query: { keyBase64: btoa(keyOf(of)) }, signal });
    const bytes = new Uint8Array(await response.arrayBuffer());
    return (
      escapeKey(String.fromCharCode(...bytes.subarray(0, MAX_VALUE_BYTES))) +
      (bytes.length > MAX_VALUE_BYTES ? '…' : '')
    );
  };
  const { data, error } = useCurrent(load, [of.key, of.modRevision]);
  return data ? (
    <bdi class="key long">{data}</bdi>
  ) : (
    <span class="muted">{error ? 'not available' : UNKNOWN}</span>
  );
}

function LockList({ prefix }: { readonly prefix: string }) {
  const { data, error, status, again } = useSearch(prefix);
  const { rows, pager } = useRows('locks', data?.locks);
  const columns: Column<Lock>[] = [
    {
      title: 'Name',
      cell: ({ name }) => (
        <a class="long" href={href('locks', { lock: escapeKey(name) })}>
          {name ? <KeyText of={name} /> : '(empty name)'}
        </a>
      ),
    },
    { title: 'Waiting', cell: ({ count }) => formatCount(count - 1) },
    { title: "Holder's value", cell: ({ places }) => <Value of={places[0]!} /> },
    { title: "Holder's lease", cell: ({ places }) => <LeaseLink lease={places[0]!.lease} /> },
    { title: 'Fencing token', kind: 'number', cell: ({ places }) => places[0]!.createRevision },
  ];
  const find = (text: string) =>
    text === prefix ? again() : location.assign(href('locks', { prefix: text }));
  return (
    <>
      <Heading title="Locks and elections">
        <Finder label="Name prefix" action="Search" value={prefix} onFind={find} />
      </Heading>
      <Problem error={error}>
        Locks are keys, and you may not read all of these. Search for a prefix that you may read.
      </Problem>
      {data?.hasMore && (
        <p class="notice warn">Only the first {MAX_LOCKS} are listed. Search for a longer prefix.</p>
      )}
      <Table
        label="Locks"
        columns={columns}
        rows={rows}
        id={({ name }) => name}
        empty={`No lock ${prefix && 'with this prefix '}is held, and no election has a leader.`}
      />
      <div class="heading">
        {status}
        {pager}
      </div>
    </>
  );
}

function OneLock({ name }: { readonly name: Key }) {
  const { data, error, status } = useSearch(showKey(`${name}/`), name);
  const { places = [], count = 0 } = data?.locks[0] ?? {};
  const { rows, pager } = useRows('waiters', data && places);
  const columns: Column<Contender>[] = [
    {
      title: 'Place',
      cell: (row) =>
        row === places[0] ? <Badge tone="good">holder</Badge> : `waiter ${places.indexOf(row)}`,
    },
    { title: 'Value', cell: (row) => <Value of={row} /> },
    { title: 'Lease', cell: ({ lease }) => <LeaseLink lease={lease} /> },
    { title: 'Fencing token', kind: 'number', cell: ({ createRevision }) => createRevision },
  ];
  return (
    <>
      <ItemHeading path="locks" list="Locks" name={showKey(name)} />
      <Problem error={error}>You may not read the keys of this lock.</Problem>
      {count > MAX_PLACES && (
        <p class="notice warn">
          Only the first {MAX_PLACES} of {formatCount(count)} are listed.
        </p>
      )}
      <Table
        label="Holder and waiters"
        columns={columns}
        rows={rows}
        id={keyOf}
        empty="Nobody holds this lock."
      />
      <div class="heading">
        {status}
        {pager}
      </div>
    </>
  );
}

export function LocksView({ params }: ViewProps) {
  const lock = params.get('lock');
  const prefix = params.get('prefix') ?? '';
  return lock === null ? (
    <LockList key={prefix} prefix={prefix} />
  ) : (
    <OneLock key={lock} name={unescapeKey(lock)} />
  );
}
