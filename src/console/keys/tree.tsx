/**
 * The tree of keys, and the results of a search. Both show one page of each list.
 *
 * The tree is one stop for Tab. The arrow keys move within it.
 */
import type { ComponentChildren } from 'preact';
import { useEffect, useMemo, useState } from 'preact/hooks';
import { escapeKey, type Key, type KeyName, keyOf, showKey, tupleParts } from '../bytes.ts';
import { counted, formatCount, formatSpan } from '../format.ts';
import { href, useLoad } from '../hooks.tsx';
import { rest, session } from '../rest.tsx';
import { ErrorLine } from '../ui/controls.tsx';
import { useCounted, useLive, useOwnWrites } from './store.tsx';

const PAGE_ITEMS = 100;
const MAX_LABEL = 200;
/** A key can have thousands of delimiters, and each open folder is a request. */
const MAX_REVEALED_DEPTH = 12;

interface Item extends KeyName {
  readonly isFolder: boolean;
  readonly expiresAtMs?: number;
  readonly hasLease?: true;
  readonly keys?: number;
}

export interface Listing {
  readonly items: readonly Item[];
  readonly examined: number;
  readonly nextBase64?: string | undefined;
}

interface ListProps {
  readonly prefix: Key;
  readonly delimiter: string;
  readonly selected: Key | undefined;
  readonly depth: number;
  /** Gets the folder that the user has opened, or the one around a folder that was closed. */
  onEnter(prefix: Key): void;
}

/** The name of a key or folder within its parent. */
function labelOf(key: Key, parent: Key): string {
  const parts = tupleParts(key);
  if (parts === undefined)
    return (parent ? escapeKey : showKey)((key.slice(parent.length) || key).slice(0, MAX_LABEL));
  const own = parts.filter(({ end }) => end > parent.length).map(({ text }) => text);
  return (parent === '' || own.length === 0 ? showKey(key) : own.join(', ')).slice(0, MAX_LABEL);
}

/** The row's description says the same to a screen reader. */
const Aside = ({ text }: { readonly text: string | undefined }) =>
  text ? (
    <span class="aside" aria-hidden="true">
      {text}
    </span>
  ) : null;

function KeyNode({ item, parent, selected }: { item: Item; parent: Key; selected: Key | undefined }) {
  // A key may have 64 KiB, and the tree renders often.
  const { name, link, label } = useMemo(() => {
    const name = keyOf(item);
    return { name, link: href('keys', { key: escapeKey(name) }), label: labelOf(name, parent) };
  }, [item.key, item.keyEncoding, parent]);
  const current = name === selected ? 'true' : undefined;
  const life = item.expiresAtMs
    ? `TTL ${formatSpan(item.expiresAtMs - Date.now())
        .split(' ', 2)
        .join(' ')}`
    : item.hasLease && 'lease';
  return (
    <li>
      <a class="node" tabIndex={-1} href={link} aria-current={current} aria-description={life}>
        <bdi>{label}</bdi>
        <Aside text={life} />
      </a>
    </li>
  );
}

function FolderNode({
  parent,
  keys,
  ...list
}: ListProps & { readonly parent: Key; readonly keys: number | undefined }) {
  const holdsSelected = list.depth <= MAX_REVEALED_DEPTH && list.selected?.startsWith(list.prefix) === true;
  const [isOpen, setOpen] = useState(holdsSelected);
  useEffect(() => setOpen((was) => was || holdsSelected), [list.selected]);
  return (
    <li>
      <button
        type="button"
        class="node"
        tabIndex={-1}
        aria-expanded={isOpen}
        aria-description={keys === undefined ? undefined : counted(keys, 'key')}
        onClick={() => {
          setOpen(!isOpen);
          list.onEnter(isOpen ? parent : list.prefix);
        }}
      >
        <bdi>{labelOf(list.prefix, parent)}</bdi>
        <Aside text={keys === undefined ? undefined : formatCount(keys)} />
      </button>
      {isOpen && <Folder {...list} />}
    </li>
  );
}

/** Remembers where each page so far began. */
function usePages() {
  const [starts, setStarts] = useState<readonly string[]>([]);
  const turner = (label: string, to: readonly string[]) => (
    <li>
      <button
        type="button"
        class="node turn"
        tabIndex={-1}
        onClick={({ currentTarget }) => {
          // This button is about to go.
          const list = currentTarget.closest('ul')!;
          (
            list.parentElement!.querySelector<HTMLElement>(':scope > button') ?? list.closest('section')
          )?.focus();
          setStarts(to);
        }}
      >
        {label}
      </button>
    </li>
  );
  const paged = (next: string | undefined, rows: ComponentChildren) => (
    <ul>
      {starts.length > 0 && turner('Previous page', starts.slice(0, -1))}
      {rows}
      {next !== undefined && turner('Next page', [...starts, next])}
    </ul>
  );
  return { startBase64: starts.at(-1), paged };
}

/** @param children Follows the hint that a prefix has no keys. */
export function Folder({
  prefix,
  delimiter,
  selected,
  depth,
  onEnter,
  children,
}: ListProps & { readonly children?: ComponentChildren }) {
  const { startBase64, paged } = usePages();
  const query = { prefixBase64: btoa(prefix), delimiter, startBase64, limit: PAGE_ITEMS };
  const { data, error } = useLive(
    async (signal) => {
      const listing = await rest<Listing>('GET', 'tree', { query, signal });
      if (depth > 0 || startBase64 !== undefined || !tupleParts(prefix)) return listing;
      // A tuple is not in its own folder, but a search for it must find it.
      const first = { startBase64: btoa(prefix), delimiter: '', limit: 1 };
      const { items } = await rest<Listing>('GET', 'tree', { query: first, signal });
      return { ...listing, items: [...items.filter((item) => keyOf(item) === prefix), ...listing.items] };
    },
    [startBase64],
  );
  const hasFolders = data?.items.some(({ isFolder }) => isFolder);
  const counts = useCounted(
    async (signal) => {
      if (!hasFolders) return undefined;
      const { items } = await rest<Listing>('GET', 'tree', { query: { ...query, counted: 1 }, signal });
      return new Map(items.flatMap((item) => (item.isFolder ? [[keyOf(item), item.keys]] : [])));
    },
    [startBase64, String(hasFolders)],
  );
  // A typed prefix may end anywhere, so its children keep their whole names.
  const parent = depth === 0 ? '' : prefix;
  const nothing = session.caller?.user ? 'No keys that you may read.' : 'No keys yet.';
  const rows = data?.items.map((item) => {
    const shared = { parent, selected };
    if (!item.isFolder) return <KeyNode key={`${item.keyEncoding} ${item.key}`} item={item} {...shared} />;
    const name = keyOf(item);
    return (
      <FolderNode
        key={`folder ${name}`}
        prefix={name}
        delimiter={delimiter}
        depth={depth + 1}
        keys={counts.data?.get(name)}
        onEnter={onEnter}
        {...shared}
      />
    );
  });
  return (
    <>
      {(depth === 0 || data === undefined) && <ErrorLine error={error} />}
      {paged(data?.nextBase64, rows)}
      {rows?.length === 0 && (
        <p class="hint">{startBase64 ? 'No more keys.' : prefix ? 'No keys begin with this.' : nothing}</p>
      )}
      {rows?.length === 0 && prefix && !startBase64 && children}
    </>
  );
}

export function Search({
  text,
  inValues,
  selected,
}: {
  text: Key;
  inValues: boolean;
  selected: Key | undefined;
}) {
  const { startBase64, paged } = usePages();
  const [progress, setProgress] = useState<Listing & { readonly from: string | undefined }>();
  const { data, error } = useLoad(
    async (signal) => {
      let found: Listing = { items: [], examined: 0, nextBase64: startBase64 };
      do {
        const limit = PAGE_ITEMS - found.items.length;
        const query = { containsBase64: btoa(text), inValues, startBase64: found.nextBase64, limit };
        const { items, examined, nextBase64 } = await rest<Listing>('GET', 'search', { query, signal });
        found = { items: [...found.items, ...items], examined: found.examined + examined, nextBase64 };
        setProgress({ ...found, from: startBase64 });
      } while (found.nextBase64 !== undefined && found.items.length < PAGE_ITEMS);
      return found;
    },
    [startBase64, useOwnWrites()],
  );
  const { items = [], examined = 0 } = data ?? (progress?.from === startBase64 ? progress : undefined) ?? {};
  const rows = items.map((item) => <KeyNode key={keyOf(item)} item={item} parent="" selected={selected} />);
  const outcome = `${items.length || (startBase64 ? 'No more' : 'No')} ${items.length === 1 ? 'match' : 'matches'}`;
  return (
    <>
      <ErrorLine error={error} />
      <p class="hint" role="status" aria-busy={!data && !error}>
        {data ? `${outcome} in` : error ? 'Stopped after' : 'Searching:'} {counted(examined, 'key')}
        {data?.nextBase64 !== undefined && ' so far'}
      </p>
      {paged(data?.nextBase64, rows)}
    </>
  );
}

export function moveInTree(event: KeyboardEvent & { readonly currentTarget: HTMLElement }): void {
  const nodes = [...event.currentTarget.querySelectorAll<HTMLElement>('.node')];
  const focused = event.target as HTMLElement;
  const at = nodes.indexOf(focused);
  const entry = nodes.find((node) => node.ariaCurrent) ?? nodes[0];
  const targets: Record<string, HTMLElement | null | undefined> = {
    ArrowDown: at < 0 ? entry : nodes[at + 1],
    ArrowUp: at < 0 ? entry : nodes[at - 1],
    ArrowRight: focused.ariaExpanded ? nodes[at + 1] : undefined,
    ArrowLeft: focused.closest('ul')?.closest('li')?.querySelector('button'),
    Home: nodes[0],
    End: nodes.at(-1),
  };
  if (!(event.key in targets) || event.altKey || event.metaKey) return;
  event.preventDefault();
  const toggles = focused.ariaExpanded === 'true' ? 'ArrowLeft' : focused.ariaExpanded && 'ArrowRight';
  if (event.key === toggles) focused.click();
  else targets[event.key]?.focus();
}
