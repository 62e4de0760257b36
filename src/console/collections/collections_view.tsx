/**
 * The view of the collections: their records, by id or by an index, and the state of their indexes. It reads
 * their keys (docs/internals/formats/collection.md), and edits a record as the Keys view does.
 */
import { useState } from 'preact/hooks';
import {
  escapeKey,
  type Key,
  type KeyName,
  keyOf,
  keyOfParts,
  parseKey,
  showKey,
  tupleParts,
  unescapeKey,
} from '../bytes.ts';
import { counted, formatCount, formatRelative } from '../format.ts';
import { href, type ViewProps } from '../hooks.tsx';
import { KeyPane } from '../keys/key_pane.tsx';
import { countOf, useCounted } from '../keys/store.tsx';
import type { Listing } from '../keys/tree.tsx';
import {
  Finder,
  ItemHeading,
  nameText,
  OneLine,
  PAGE_ROWS,
  Problem,
  Section,
  useCurrent,
  usePages,
} from '../panels/parts.tsx';
import { rest, session } from '../rest.tsx';
import { Badge, Button, type Column, ErrorLine, Heading, Table } from '../ui/controls.tsx';
import { fieldsOf, readingsOf } from './records.ts';

const POLL_MS = 5_000;
const MAX_FIELDS = 6;
const COLLECTION = keyOfParts('collection');

interface Stored extends KeyName {
  readonly value: string;
  readonly valueEncoding?: 'base64';
  readonly expiresAtMs?: number;
}

interface Index {
  readonly name: string;
  readonly unique: boolean;
  readonly computed?: boolean;
  readonly fields?: readonly string[];
  readonly state: string;
  /** Some records lack their entries until a program repairs them. */
  readonly hasMarks: boolean;
}

/** The prefix of a collection's view, and its name as a part. */
interface Place {
  readonly view: Key;
  readonly part: Key;
}

const nameOf = (part: Key): string => escapeKey(part.slice(1, -1));
const hrefOf = ({ view, part }: Place, record?: Key): string =>
  href('collections', {
    view: escapeKey(view) || undefined,
    name: nameOf(part),
    record: record && escapeKey(record),
  });
const sectionOf = ({ view, part }: Place, ...parts: readonly string[]): Key =>
  view + COLLECTION + part + keyOfParts(...parts);

async function readPage(start: Key, end: Key, limit: number, signal: AbortSignal) {
  const query = { startBase64: btoa(start), endBase64: btoa(end), limit };
  const { entries, cursor } = await rest<{ entries: Stored[]; cursor?: string }>('GET', 'kv', {
    query,
    signal,
  });
  return { entries, next: cursor && `${keyOf(entries.at(-1)!)}\0` };
}

const readOne = async (key: Key, signal: AbortSignal): Promise<Stored | undefined> =>
  (await readPage(key, `${key}\0`, 1, signal)).entries[0];

/** Skips from collection to collection, among the keys that the user may read. */
async function readCollections(view: Key, from: Key, signal: AbortSignal) {
  const prefix = `${view}${COLLECTION}\x02`;
  const found: (Place & { readonly records: number })[] = [];
  for (let start = from; ; ) {
    const query = { prefixBase64: btoa(prefix), startBase64: btoa(start), delimiter: '', limit: 1 };
    const [item] = (await rest<Listing>('GET', 'tree', { query, signal })).items;
    if (item === undefined || found.length === PAGE_ROWS) return { found, next: item && start };
    const part = /^.*?\0(?!\xff)/s.exec(keyOf(item).slice(prefix.length - 1))?.[0];
    start = part === undefined ? `${keyOf(item)}\0` : `${view}${COLLECTION}${part}\xff`;
    if (part !== undefined)
      found.push({ view, part, records: await countOf(sectionOf({ view, part }, 'record'), signal) });
  }
}

function CollectionList({ view }: Pick<Place, 'view'>) {
  const { cursor = '', pager } = usePages<Key>('collections');
  const [mistake, setMistake] = useState<unknown>();
  const { data, error } = useCounted((signal) => readCollections(view, cursor, signal), [cursor]);
  const columns: Column<Place & { readonly records: number }>[] = [
    {
      title: 'Collection',
      cell: (place) => (
        <a class="key" href={hrefOf(place)}>
          {nameOf(place.part)}
        </a>
      ),
    },
    { title: 'Records', kind: 'number', cell: ({ records }) => formatCount(records) },
  ];
  const open = (typed: string): void => {
    try {
      location.assign(href('collections', { view: escapeKey(parseKey(typed)) || undefined }));
    } catch (error) {
      setMistake(error);
    }
  };
  const whose = session.caller?.user ? ' that you may read' : '';
  return (
    <>
      <Heading title="Collections">
        <Finder label="Prefix of a view" action="Open" value={showKey(view)} onFind={open} />
      </Heading>
      <ErrorLine error={mistake ?? error} />
      <Table
        label="Collections"
        columns={columns}
        rows={error ? undefined : data?.found}
        id={({ part }) => part}
        empty={`No collections${whose}${view ? ' below this prefix' : ''}. Programs make them with kvorum/collections.`}
      />
      {pager(data?.next)}
    </>
  );
}

async function readIndexes(place: Place, signal: AbortSignal): Promise<Index[]> {
  const registry: Index[] = JSON.parse((await readOne(sectionOf(place, 'indexes'), signal))?.value ?? '[]');
  const live = registry.filter(({ state }) => state !== 'dropped');
  const flags = await Promise.all(live.map(({ name }) => readOne(sectionOf(place, 'pending', name), signal)));
  return live.map((index, at) => ({ ...index, hasMarks: flags[at] !== undefined }));
}

interface Sought {
  /** Empty for the ids. */
  readonly index: string;
  readonly typed: string;
}

async function readRecords(place: Place, { index, typed }: Sought, from: Key, signal: AbortSignal) {
  const records = sectionOf(place, 'record');
  const base = index ? sectionOf(place, 'index', index) : records;
  for (const start of readingsOf(typed).map((reading) => base + reading)) {
    if (from && !from.startsWith(start)) continue;
    const { entries, next } = await readPage(from || start, `${start}\xff`, PAGE_ROWS, signal);
    if (entries.length === 0) continue;
    const ownerOf = ({ value }: Stored) =>
      readOne(records + keyOfParts(...[JSON.parse(value)].flat()), signal);
    const found = index ? await Promise.all(entries.map(ownerOf)) : entries;
    // A record has an entry for each of its values.
    return { rows: [...new Map(found.flatMap((one) => (one ? [[keyOf(one), one]] : []))).values()], next };
  }
  return { rows: [], next: undefined };
}

function Records({ place, sought }: { readonly place: Place; readonly sought: Sought }) {
  const { cursor = '', pager } = usePages<Key>('records');
  const { data, error } = useCurrent(
    async (signal) => {
      const { rows, next } = await readRecords(place, sought, cursor, signal);
      return { next, rows: rows.map((row) => ({ ...row, fields: fieldsOf(row.value) })) };
    },
    [cursor],
    POLL_MS,
  );
  const rows = data?.rows ?? [];
  type Row = (typeof rows)[number];
  const idOf = (row: Row): Key => keyOf(row).slice(sectionOf(place, 'record').length);
  const idText = (row: Row): string =>
    tupleParts(`\x14${idOf(row)}`)
      ?.slice(1)
      .map(({ text }) => text)
      .join(', ') ?? escapeKey(idOf(row));
  const names = [...new Set(rows.flatMap(({ fields }) => [...(fields?.keys() ?? [])]))];
  const columns: (Column<Row> | false)[] = [
    {
      title: 'ID',
      kind: 'brief',
      cell: (row) => (
        <a class="mono" href={hrefOf(place, idOf(row))}>
          {idText(row)}
        </a>
      ),
    },
    ...names.slice(0, MAX_FIELDS).map(
      (name): Column<Row> => ({
        title: nameText(name.slice(0, 40)) || '""',
        kind: 'text',
        cell: ({ fields }) => <OneLine text={fields?.get(name)} />,
      }),
    ),
    rows.some(({ fields }) => fields === undefined) && {
      title: 'Value',
      kind: 'text',
      cell: ({ fields, value, valueEncoding }) => (
        <OneLine text={fields ? '' : valueEncoding ? 'binary' : value} />
      ),
    },
    rows.some(({ expiresAtMs }) => expiresAtMs) && {
      title: 'Expires',
      kind: 'number',
      cell: ({ expiresAtMs }) => expiresAtMs && formatRelative(expiresAtMs),
    },
  ];
  return (
    <>
      <ErrorLine error={error} />
      <Table
        label="Records"
        columns={columns.filter((one) => one !== false)}
        rows={data?.rows}
        id={keyOf}
        empty={sought.typed ? 'No record has exactly this value.' : 'No records.'}
      />
      {names.length > MAX_FIELDS && (
        <p class="muted">Open a record to see {counted(names.length - MAX_FIELDS, 'more field')}.</p>
      )}
      {pager(data?.next)}
    </>
  );
}

const INDEX_COLUMNS: readonly Column<Index>[] = [
  { title: 'Index', cell: ({ name }) => <bdi class="key">{nameText(name)}</bdi> },
  {
    title: 'On',
    cell: ({ name, computed, fields = [name] }) =>
      computed ? 'a function' : <bdi class="key">{nameText(fields.join(', '))}</bdi>,
  },
  { title: 'Kind', cell: ({ unique }) => (unique ? 'unique' : 'plain') },
  {
    title: 'State',
    cell: ({ state, hasMarks }) => (
      <Badge tone={state === 'ready' && !hasMarks ? 'good' : 'warn'}>
        {state === 'ready' && hasMarks ? 'awaits repair' : state}
      </Badge>
    ),
  },
];

function OneCollection({ place, record }: { readonly place: Place; readonly record: Key }) {
  const { data: indexes, error } = useCurrent((signal) => readIndexes(place, signal), [record], POLL_MS);
  const { data: count } = useCounted((signal) => countOf(sectionOf(place, 'record'), signal), []);
  const [sought, setSought] = useState<Sought>({ index: '', typed: '' });
  const used = indexes?.find(({ name }) => name === sought.index);
  return (
    <>
      <ItemHeading path="collections" list="Collections" name={nameOf(place.part)}>
        {count !== undefined && <span class="muted">{counted(count, 'record')}</span>}
      </ItemHeading>
      <Problem error={error}>You may not read the keys of this collection.</Problem>
      {record ? (
        <>
          <p class="muted">Saving keeps the indexes. Only the application can check its schema.</p>
          <div class="record">
            <KeyPane key={record} name={sectionOf(place, 'record') + record} back={hrefOf(place)} />
          </div>
        </>
      ) : (
        indexes && (
          <>
            <form
              class="row"
              onSubmit={(event) => {
                event.preventDefault();
                const fields = new FormData(event.currentTarget);
                setSought({ index: String(fields.get('index')), typed: String(fields.get('typed')) });
              }}
            >
              <select name="index" aria-label="Find by" defaultValue={sought.index}>
                <option value="">By ID</option>
                {indexes.map(({ name }) => (
                  <option key={name} value={name}>
                    By {nameText(name)}
                  </option>
                ))}
              </select>
              <input
                name="typed"
                class="spacer sought"
                aria-label="Sought value"
                placeholder={'ann, 42, or "ann", 42'}
                defaultValue={sought.typed}
                autocomplete="off"
                autocapitalize="off"
              />
              <Button type="submit">Find</Button>
            </form>
            {used && (used.state !== 'ready' || used.hasMarks) && (
              <p class="notice warn">
                This index is not up to date, so records may be missing here, or have another value.
              </p>
            )}
            <Records key={JSON.stringify(sought)} place={place} sought={sought} />
            <Section title="Indexes">
              <Table
                label="Indexes"
                columns={INDEX_COLUMNS}
                rows={indexes}
                id={({ name }) => name}
                empty="No indexes."
              />
            </Section>
          </>
        )
      )}
    </>
  );
}

export function CollectionsView({ params }: ViewProps) {
  const [view, name, record] = ['view', 'name', 'record'].map((one) =>
    unescapeKey(params.get(one) ?? ''),
  ) as [Key, Key, Key];
  if (!name) return <CollectionList key={view} view={view} />;
  return (
    <OneCollection
      key={JSON.stringify([view, name])}
      place={{ view, part: `\x02${name}\0` }}
      record={record}
    />
  );
}
