/**
 * The tree of keys, and the results of a search. Both show one page of each list.
 *
 * The tree is one stop for Tab. The arrow keys move within it.
 */
import type { ComponentChildren } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import { escapeKey, type Key, type KeyName, keyOf, showKey, tupleParts } from '../bytes.ts';
import { formatCount } from '../format.ts';
import { href, useLoad } from '../hooks.tsx';
import { rest, session } from '../rest.tsx';
import { ErrorLine } from '../ui/controls.tsx';
import { useLive, useOwnWrites } from './store.tsx';

const PAGE_ITEMS = 100;
const MAX_LABEL = 200;
/** A key can have thousands of delimiters, and each open folder is a request. */
const MAX_REVEALED_DEPTH = 12;

interface Listing {
  readonly items: readonly (KeyName & { readonly isFolder: boolean })[];
  readonly examined: number;
  readonly nextBase64?: string | undefined;
}

interface ListProps {
  readonly prefix: Key;
  readonly delimiter: string;
  readonly selected: Key | undefined;
  readonly depth: number;
}

/** The name of a key or folder within its parent. */
function labelOf(key: Key, parent: Key): string {
  const parts = tupleParts(key);
  if (parts === undefined)
    return (parent ? escapeKey : showKey)((key.slice(parent.length) || key).slice(0, MAX_LABEL));
  const own = parts.filter(({ end }) => end > parent.length).map(({ text }) => text);
  return (parent === '' || own.length === 0 ? showKey(key) : own.join(', ')).slice(0, MAX_LABEL);
}

function KeyNode({ name, parent, selected }: { name: Key; parent: Key; selected: Key | undefined }) {
  const current = name === selected ? 'true' : undefined;
  return (
    <li>
      <a class="node" tabIndex={-1} href={href('keys', { key: escapeKey(name) })} aria-current={current}>
        <bdi>{labelOf(name, parent)}</bdi>
      </a>
    </li>
  );
}

function FolderNode({ parent, ...list }: ListProps & { readonly parent: Key }) {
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
        onClick={() => setOpen(!isOpen)}
      >
        <bdi>{labelOf(list.prefix, parent)}</bdi>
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

export function Folder({ prefix, delimiter, selected, depth }: ListProps) {
  const { startBase64, paged } = usePages();
  const query = { prefixBase64: btoa(prefix), delimiter, startBase64, limit: PAGE_ITEMS };
  const { data, error } = useLive((signal) => rest<Listing>('GET', 'tree', { query, signal }), [startBase64]);
  // A typed prefix may end anywhere, so its children keep their whole names.
  const parent = depth === 0 ? '' : prefix;
  const nothing = session.caller?.user ? 'No keys that you may read.' : 'No keys yet.';
  const rows = data?.items.map((item) => {
    const name = keyOf(item);
    const shared = { parent, selected };
    if (!item.isFolder) return <KeyNode key={`key ${name}`} name={name} {...shared} />;
    return (
      <FolderNode key={`folder ${name}`} prefix={name} delimiter={delimiter} depth={depth + 1} {...shared} />
    );
  });
  return (
    <>
      {(depth === 0 || data === undefined) && <ErrorLine error={error} />}
      {paged(data?.nextBase64, rows)}
      {rows?.length === 0 && <p class="hint">{prefix ? 'No keys begin with this.' : nothing}</p>}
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
  const rows = items
    .map(keyOf)
    .map((name) => <KeyNode key={name} name={name} parent="" selected={selected} />);
  const outcome = `${items.length || 'No'} ${items.length === 1 ? 'match' : 'matches'}`;
  return (
    <>
      <ErrorLine error={error} />
      <p class="hint" role="status" aria-busy={!data && !error}>
        {data ? `${outcome} in` : error ? 'Stopped after' : 'Searching:'} {formatCount(examined)} keys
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
