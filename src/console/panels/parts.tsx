/**
 * What the panels share: loading, paging, and questions before a change.
 *
 * Invariant: a panel shows no data beside an error, so old data is never taken for current.
 */
import type { ComponentChildren, ComponentProps } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import { escapeKey, keyOfText } from '../bytes.ts';
import { href, type Loaded, useKept, useLoad } from '../hooks.tsx';
import { hasCode } from '../rest.tsx';
import { Button, ErrorLine } from '../ui/controls.tsx';
import { Dialog } from '../ui/dialog.tsx';

export interface Parent {
  readonly children?: ComponentChildren;
}

export const POLL_MS = 2_000;
export const PAGE_ROWS = 20;
export const UNKNOWN = '–';

export const clockText = (ms: number): string => new Date(ms).toTimeString().slice(0, 8);
/** Makes invisible characters visible, so that no name passes for another. */
export const nameText = (name: string): string => escapeKey(keyOfText(name));

/** Joins the parts of a REST path. */
export function pathOf(...parts: readonly string[]): string {
  // A browser resolves these even when encoded, so the request would reach another user or role.
  if (parts.some((part) => /^\.{0,2}$/.test(part)))
    throw new Error('a browser cannot address an empty name, "." or "..": use the command line');
  return parts.map(encodeURIComponent).join('/');
}

export function useCurrent<T>(...[load, inputs, everyMs]: Parameters<typeof useLoad<T>>): Loaded<T> {
  // Polling without the right would fill the audit log with denials.
  const [isDenied, setDenied] = useState(false);
  const loaded = useLoad(load, inputs, isDenied ? undefined : everyMs);
  useEffect(() => setDenied(hasCode(loaded.error, 'PERMISSION_DENIED')), [loaded.error]);
  return loaded.error === undefined ? loaded : { ...loaded, data: undefined };
}

/** Renders again every second. */
export function useTicks(): void {
  const [, setTicks] = useState(0);
  useEffect(() => {
    const timer = setInterval(() => setTicks((ticks) => ticks + 1), 1_000);
    return () => clearInterval(timer);
  }, []);
}

/** Shows an error, or the children as an explanation if a right is missing. */
export function Problem({ error, children }: Parent & { readonly error: unknown }) {
  if (!hasCode(error, 'PERMISSION_DENIED')) return <ErrorLine error={error} />;
  return (
    <p class="card empty" role="status">
      {children}
    </p>
  );
}

export function Section({
  title,
  aside,
  children,
}: Parent & { readonly title: string; readonly aside?: ComponentChildren }) {
  return (
    <div class="stack part">
      <div class="heading">
        <h2>{title}</h2>
        {aside}
      </div>
      {children}
    </div>
  );
}

/** The heading of one item, with the way back to its list. */
export function ItemHeading({
  path,
  list,
  name,
  children,
}: Parent & Readonly<Record<'path' | 'list' | 'name', string>>) {
  return (
    <div class="heading">
      <h1 class="crumbs">
        <a href={href(path)}>{list}</a> <span class="muted">/</span> <bdi>{name}</bdi>
      </h1>
      <div class="row">{children}</div>
    </div>
  );
}

export function Figure({ label, children }: Parent & { readonly label: string }) {
  return (
    <div>
      <dt>{label}</dt>
      <dd>{children}</dd>
    </div>
  );
}

const MAX_LINE_LENGTH = 300;

/** As much of a text as its cell has room for. */
export const OneLine = ({ text = '' }: { readonly text: string | undefined }) => (
  <bdi class="one-line mono" title={text.slice(0, MAX_LINE_LENGTH)}>
    {text.slice(0, MAX_LINE_LENGTH)}
  </bdi>
);

/** A field that opens a route when it is submitted. */
export function Finder({
  label,
  action,
  value = '',
  onFind,
}: {
  readonly label: string;
  readonly action: string;
  readonly value?: string;
  onFind(text: string): void;
}) {
  return (
    <form
      class="row finder"
      onSubmit={(event) => {
        event.preventDefault();
        onFind(String(new FormData(event.currentTarget).get('text')));
      }}
    >
      <input
        key={value}
        name="text"
        aria-label={label}
        placeholder={label}
        defaultValue={value}
        autocomplete="off"
        autocapitalize="off"
      />
      <Button type="submit">{action}</Button>
    </form>
  );
}

/** Remembers the cursors that led to the current page. Another `question` begins at the first page. */
export function usePages<Cursor>(label: string, question = '') {
  const [kept, keep] = useKept(`pages of ${label}`, { question, cursors: [] as readonly Cursor[] });
  const cursors = kept.question === question ? kept.cursors : [];
  const setCursors = (cursors: readonly Cursor[]): void => keep({ question, cursors });
  // A disabled button would lose the focus.
  const turn = (text: string, to: readonly Cursor[] | undefined) => (
    <Button aria-disabled={to === undefined} onClick={() => to && setCursors(to)}>
      {text}
    </Button>
  );
  const pager = (next: Cursor | undefined) =>
    (next !== undefined || cursors.length > 0) && (
      <nav class="row end pager" aria-label={`Pages of ${label}`}>
        <span class="muted">Page {cursors.length + 1}</span>
        {turn('Previous', cursors.length > 0 ? cursors.slice(0, -1) : undefined)}
        {turn('Next', next === undefined ? undefined : [...cursors, next])}
      </nav>
    );
  return { cursor: cursors.at(-1), pager, reset: () => setCursors([]) };
}

/** Pages through rows that are already loaded. */
export function useRows<Row>(label: string, all: readonly Row[] | undefined, pageRows = PAGE_ROWS) {
  const { cursor = 0, pager, reset } = usePages<number>(label);
  const end = cursor + pageRows;
  const isPastEnd = all !== undefined && cursor > 0 && cursor >= all.length;
  useEffect(() => void (isPastEnd && reset()), [isPastEnd]);
  return { rows: all?.slice(cursor, end), pager: all && pager(end < all.length ? end : undefined) };
}

export type Question = Omit<ComponentProps<typeof Dialog>, 'onClose'>;

/** Returns the open dialog and a function that opens one. A change that failed may have been applied too. */
export function useQuestion(afterChange: () => void) {
  const [question, ask] = useState<Question | undefined>(undefined);
  const dialog = question && (
    <Dialog
      {...question}
      onSubmit={(fields) => question.onSubmit(fields).finally(afterChange)}
      onClose={() => ask(undefined)}
    />
  );
  return { dialog, ask };
}
