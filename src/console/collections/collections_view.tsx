/**
 * The view of the collections: their records, by id or by an index, and the state of their indexes. It reads
 * their keys (docs/internals/formats/collection.md), and edits a record as the Keys view does.
 */

import { useState } from 'preact/hooks';
import { plainView } from '../../client/plain_view.ts';
import { AFTER_PARTS, STRING_TAG, stringParts } from '../../foundation/encoding/tuple_layout.ts';
import { parseRegistry, type Registered } from '../../layers/collections/registered.ts';
import {
  escapeKey,
  type Key,
  type KeyName,
  keyOf,
  keyOfParts,
  parseKey,
  showKey,
  textOf,
  unescapeKey,
  utf8,
} from '../bytes.ts';
import { counted, formatCount, formatRelative } from '../format.ts';
import { href, useKept, type ViewProps } from '../hooks.tsx';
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
import { hasCode, rest, session } from '../rest.tsx';
import { Badge, Button, type Column, ErrorLine, Field, Heading, Table } from '../ui/controls.tsx';
import { beginsWithDate, fieldsOf, partsIn, type Question, spansOf, valueParts } from './records.ts';

const POLL_MS = 5_000;
const MAX_FIELDS = 6;
const MAX_NAMED_FIELDS = 20;
/** Bounds the reads for a page if many entries do not match. */
const MAX_READS = 50;
const ORDERS = { dates: 'Dates newest first', up: 'Ascending', down: 'Descending' } as const;
const COLLECTION = keyOfParts('collection');

interface Stored extends KeyName {
  readonly value: string;
  readonly valueEncoding?: 'base64';
  readonly expiresAtMs?: number;
}

interface Index extends Registered {
  /** Some records lack their entries until a program repairs them. */
  readonly hasMarks: boolean;
}

/** The prefix of a collection's view, and its name as a part. */
interface Place {
  readonly view: Key;
  readonly part: Key;
}

interface Listed extends Place {
  /** The count, or why there is none. */
  readonly records: number | string;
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

async function readPage(start: Key, end: Key, limit: number, signal: AbortSignal, reverse = false) {
  const query = { startBase64: btoa(start), endBase64: btoa(end), limit, reverse };
  return rest<{ entries: Stored[]; cursor?: string }>('GET', 'kv', { query, signal });
}

const readOne = async (key: Key, signal: AbortSignal): Promise<Stored | undefined> =>
  (await readPage(key, `${key}\0`, 1, signal)).entries[0];

/** Skips from collection to collection, among the keys that the user may read. */
async function readCollections(view: Key, from: Key, signal: AbortSignal) {
  const prefix = `${view}${COLLECTION}${STRING_TAG}`;
  const found: Listed[] = [];
  for (let start = from; ;) {
    const query = { prefixBase64: btoa(prefix), startBase64: btoa(start), delimiter: '', limit: 1 };
    const [item] = (await rest<Listing>('GET', 'tree', { query, signal })).items;
    if (item === undefined || found.length === PAGE_ROWS) return { found, next: item && start };
    const part = /^.*?\0(?!\xff)/s.exec(keyOf(item).slice(prefix.length - 1))?.[0];
    start = part === undefined ? `${keyOf(item)}\0` : `${view}${COLLECTION}${part}${AFTER_PARTS}`;
    if (part === undefined) continue;
    const records = await countOf(sectionOf({ view, part }, 'record'), signal).catch((error: unknown) => {
      if (!hasCode(error, 'RATE_LIMITED')) throw error;
      return 'at its rate limit';
    });
    found.push({ view, part, records });
  }
}

function CollectionList({ view }: Pick<Place, 'view'>) {
  const { cursor = '', pager } = usePages<Key>('collections');
  const [mistake, setMistake] = useState<unknown>();
  const { data, error } = useCounted((signal) => readCollections(view, cursor, signal), [cursor]);
  const columns: Column<Listed>[] = [
    {
      title: 'Collection',
      cell: (place) => (
        <a class="key" href={hrefOf(place)}>
          {nameOf(place.part)}
        </a>
      ),
    },
    {
      title: 'Records',
      kind: 'number',
      cell: ({ records }) =>
        typeof records === 'string' ? <Badge tone="warn">{records}</Badge> : formatCount(records),
    },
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
        empty={
          cursor
            ? 'No more collections.'
            : `No collections${whose}${view ? ' below this prefix' : ''}. Programs make them with kvorum/collections.`
        }
      />
      {pager(data?.next)}
    </>
  );
}

async function readIndexes(place: Place, signal: AbortSignal): Promise<Index[]> {
  const stored = await readOne(sectionOf(place, 'indexes'), signal);
  const registry = parseRegistry(new TextEncoder().encode(stored?.value ?? '[]'));
  if (registry === undefined) throw new Error('The key "indexes" of this collection is no list of indexes.');
  const live = registry.filter(({ state }) => state !== 'dropped');
  const flags = await Promise.all(live.map(({ name }) => readOne(sectionOf(place, 'pending', name), signal)));
  return live.map((index, at) => ({ ...index, hasMarks: flags[at] !== undefined }));
}

interface Sought extends Question {
  /** Empty for the ids. */
  readonly index: string;
  readonly order: string;
}

/** The keys that remain to be read. */
interface Cursor {
  readonly start: Key;
  readonly end: Key;
  readonly parts: number;
  readonly reverse: boolean;
}

interface Search {
  readonly place: Place;
  readonly sought: Sought;
  readonly isUnique: boolean;
}

const baseOf = ({ place, sought: { index } }: Search): Key =>
  index ? sectionOf(place, 'index', index) : sectionOf(place, 'record');

async function readMatches(search: Search, from: Cursor, signal: AbortSignal) {
  const { length } = baseOf(search);
  const matches = (entry: Stored): boolean =>
    !search.sought.index || valueParts(keyOf(entry).slice(length), search.isUnique) >= from.parts;
  const found: Stored[] = [];
  let next = from;
  for (let reads = 0; found.length < PAGE_ROWS && reads < MAX_READS; reads++) {
    const { start, end, reverse } = next;
    const { entries, cursor } = await readPage(start, end, PAGE_ROWS, signal, reverse);
    const taken = entries.filter(matches).slice(0, PAGE_ROWS - found.length);
    found.push(...taken);
    const last = (found.length === PAGE_ROWS ? taken : entries).at(-1);
    if (last === undefined || (cursor === undefined && last === entries.at(-1)))
      return { found, next: undefined };
    next = reverse ? { ...next, end: keyOf(last) } : { ...next, start: `${keyOf(last)}\0` };
  }
  return { found, next };
}

/** Takes the first meaning of the question that finds something. */
async function readFirstMatches(search: Search, signal: AbortSignal) {
  const [base, { order }] = [baseOf(search), search.sought];
  for (const span of spansOf(search.sought)) {
    const [start, end] = [base + span.start, base + span.end];
    const [last] = start < end ? (await readPage(start, end, 1, signal, true)).entries : [];
    if (last === undefined) continue;
    const isDated = span.isDated || beginsWithDate(keyOf(last).slice(base.length + span.shared));
    const reverse = order === 'down' || (order === 'dates' && isDated);
    const page = await readMatches(search, { start, end, parts: span.parts, reverse }, signal);
    if (page.found.length > 0 || page.next !== undefined) return page;
  }
  return { found: [], next: undefined };
}

function rowOf(record: Stored) {
  const { bytes, damage } = plainView(utf8(record.value));
  const value = damage ? `damaged: ${damage.message}` : textOf(bytes)!;
  return { ...record, value, fields: fieldsOf(value) };
}

async function readRecords(search: Search, cursor: Cursor | undefined, signal: AbortSignal) {
  const { found, next } = await (cursor
    ? readMatches(search, cursor, signal)
    : readFirstMatches(search, signal));
  const ownerOf = ({ value }: Stored) =>
    readOne(sectionOf(search.place, 'record') + keyOfParts(...[JSON.parse(value)].flat()), signal);
  const records = search.sought.index ? await Promise.all(found.map(ownerOf)) : found;
  // A record has an entry for each of its values.
  const distinct = new Map(records.flatMap((one) => (one ? [[keyOf(one), one]] : [])));
  return { rows: [...distinct.values()].map(rowOf), next };
}

const fieldTitle = (name: string): string => nameText(name.slice(0, 40)) || '""';

function Records({ cursor, pager, ...search }: Search & ReturnType<typeof usePages<Cursor>>) {
  const { place, sought } = search;
  const { data, error } = useCurrent(
    (signal) => readRecords(search, cursor, signal),
    [JSON.stringify(cursor)],
    POLL_MS,
  );
  const rows = data?.rows ?? [];
  type Row = (typeof rows)[number];
  const idOf = (row: Row): Key => keyOf(row).slice(sectionOf(place, 'record').length);
  const idText = (row: Row): string =>
    partsIn(idOf(row))
      ?.map(({ text }) => text)
      .join(', ') ?? escapeKey(idOf(row));
  const names = [...new Set(rows.flatMap(({ fields }) => [...(fields?.keys() ?? [])]))];
  const hidden = names.slice(MAX_FIELDS);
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
        title: fieldTitle(name),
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
      {hidden.length > 0 && (
        <p class="notice">
          The table shows {MAX_FIELDS} of {counted(names.length, 'field')}; open a record to see all. Hidden:{' '}
          <bdi class="mono">{hidden.slice(0, MAX_NAMED_FIELDS).map(fieldTitle).join(', ')}</bdi>
          {hidden.length > MAX_NAMED_FIELDS && ', …'}
        </p>
      )}
      <Table
        label="Records"
        columns={columns.filter((one) => one !== false)}
        rows={data?.rows}
        id={keyOf}
        empty={
          cursor && !data?.next
            ? 'No more records.'
            : sought.typed || sought.from || sought.to
              ? `No record matches${data?.next ? ' on this page' : ''}.`
              : 'No records.'
        }
      />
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

interface FindProps {
  readonly indexes: readonly Index[];
  readonly sought: Sought;
  onFind(sought: Sought): void;
}

function FindForm({ indexes, sought, onFind }: FindProps) {
  const input = (name: keyof Question, label: string, placeholder: string) => (
    <Field label={label}>
      <input
        name={name}
        placeholder={placeholder}
        defaultValue={sought[name]}
        autocomplete="off"
        autocapitalize="off"
      />
    </Field>
  );
  const select = (name: 'index' | 'order', label: string, options: readonly (readonly string[])[]) => (
    <Field label={label}>
      <select name={name} aria-label={label}>
        {options.map(([value, title]) => (
          <option key={value} value={value} selected={value === sought[name]}>
            {title}
          </option>
        ))}
      </select>
    </Field>
  );
  return (
    <form
      class="row find"
      onSubmit={(event) => {
        event.preventDefault();
        const fields = new FormData(event.currentTarget);
        const of = (name: keyof Sought): string => String(fields.get(name));
        onFind({
          index: of('index'),
          typed: of('typed'),
          from: of('from'),
          to: of('to'),
          order: of('order'),
        });
      }}
    >
      {select('index', 'Find by', [
        ['', 'By ID'],
        ...indexes.map(({ name }) => [name, `By ${nameText(name)}`]),
      ])}
      {input('typed', 'Sought value', 'ann, 42, or "ann", 42')}
      {input('from', 'From', '10, or 2026-05-01')}
      {input('to', 'To', '20, or 2026-05-31')}
      {select('order', 'Order', Object.entries(ORDERS))}
      <Button type="submit">Find</Button>
    </form>
  );
}

function OneCollection({ place, record }: { readonly place: Place; readonly record: Key }) {
  const { data: indexes, error } = useCurrent((signal) => readIndexes(place, signal), [record], POLL_MS);
  const { data: count } = useCounted((signal) => countOf(sectionOf(place, 'record'), signal), []);
  const [sought, setSought] = useKept<Sought>('sought', {
    index: '',
    typed: '',
    from: '',
    to: '',
    order: 'dates',
  });
  const pages = usePages<Cursor>('records');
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
            <FindForm
              indexes={indexes}
              sought={sought}
              onFind={(next) => {
                setSought(next);
                pages.reset();
              }}
            />
            {used && (used.state !== 'ready' || used.hasMarks) && (
              <p class="notice warn">
                This index is not up to date, so records may be missing here, or have another value.
              </p>
            )}
            <Records
              key={JSON.stringify(sought)}
              {...pages}
              place={place}
              sought={sought}
              isUnique={used?.unique === true}
            />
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
      place={{ view, part: stringParts([name]) }}
      record={record}
    />
  );
}
