/** The small components that all views share. style.css has their looks. */
import { type ComponentChildren, type ComponentProps, Fragment } from 'preact';
import { escapeKey, type Key, showKey } from '../bytes.ts';
import { formatCount } from '../format.ts';
import { href } from '../hooks.tsx';
import { isReadOnly } from '../rest.tsx';

interface Parent {
  readonly children?: ComponentChildren;
}

type ButtonProps = ComponentProps<'button'> & {
  readonly kind?: 'primary' | 'danger' | 'quiet' | 'quiet removes' | undefined;
  /** The button changes the store, so a read-only console leaves it out. */
  readonly writes?: boolean;
};

export function Button({ kind, writes, ...props }: ButtonProps) {
  return writes && isReadOnly() ? null : <button type="button" class={kind} {...props} />;
}

/** Shows nothing without an error. */
export function ErrorLine({ error }: { readonly error: unknown }) {
  if (error === undefined) return null;
  const message = error instanceof Error ? error.message : String(error);
  return (
    <p class="notice bad" role="alert">
      {message.replace(/^[a-z]+ /, (word) => word[0]!.toUpperCase() + word.slice(1))}
    </p>
  );
}

export function Badge({ tone, children }: Parent & { readonly tone?: 'good' | 'warn' | 'bad' | undefined }) {
  return <span class={`badge ${tone ?? ''}`}>{children}</span>;
}

/** A label around one input. */
export function Field({ label, children }: Parent & { readonly label: string }) {
  return (
    // biome-ignore lint/a11y/noLabelWithoutControl: the control is the child
    <label class="field">
      <span>{label}</span>
      {children}
    </label>
  );
}

/** A view's heading, with its actions. */
export function Heading({ title, children }: Parent & { readonly title: string }) {
  return (
    <div class="heading">
      <h1>{title}</h1>
      <div class="row">{children}</div>
    </div>
  );
}

const MAX_SHOWN_KEY = 300;

/** A text, binary or tuple key. `keyOf` converts a key of a response. */
export function KeyText({ of, isLink }: { readonly of: Key; readonly isLink?: boolean }) {
  const text = of.length > MAX_SHOWN_KEY ? `${showKey(of.slice(0, MAX_SHOWN_KEY))}…` : showKey(of);
  const shown = <bdi class="key">{text}</bdi>;
  return isLink ? <a href={href('keys', { key: escapeKey(of) })}>{shown}</a> : shown;
}

/** The first of `count` keys. */
export function KeyList({ keys, count }: { readonly keys: readonly Key[]; readonly count: number }) {
  if (keys.length === 0) return null;
  return (
    <ul class="card key-list">
      {keys.map((key) => (
        <li key={key}>
          <KeyText of={key} />
        </li>
      ))}
      {count > keys.length && <li class="muted">and {formatCount(count - keys.length)} more</li>}
    </ul>
  );
}

export interface Column<Row> {
  readonly title: string;
  readonly cell: (row: Row) => ComponentChildren;
  /**
   * `number` aligns right, and `actions` also hides the title. `text` columns share the space that is left.
   */
  readonly kind?: 'number' | 'actions' | 'text' | 'brief';
}

interface TableProps<Row> {
  readonly label: string;
  readonly columns: readonly Column<Row>[];
  /** Undefined while loading. The caller bounds their number. */
  readonly rows: readonly Row[] | undefined;
  readonly id: (row: Row) => string | number;
  readonly empty: ComponentChildren;
  /** What to show below a row, across all columns. */
  readonly details?: (row: Row) => ComponentChildren;
}

export function Table<Row>({ label, columns, rows, id, empty, details }: TableProps<Row>) {
  if (rows === undefined) return null;
  if (rows.length === 0) return <p class="card empty">{empty}</p>;
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard must be able to scroll it
    <section class="card scrolls" aria-label={label} tabIndex={0}>
      <table>
        <thead>
          <tr>
            {columns.map(({ title, kind }, at) => (
              <th key={at} scope="col" class={kind}>
                <span class={kind === 'actions' ? 'unseen' : undefined}>{title}</span>
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((row) => {
            const more = details?.(row);
            return (
              <Fragment key={id(row)}>
                <tr>
                  {columns.map(({ title, kind, cell }, at) => (
                    <td key={at} class={kind} data-title={title}>
                      {cell(row)}
                    </td>
                  ))}
                </tr>
                {more && (
                  <tr class="details">
                    <td colSpan={columns.length}>{more}</td>
                  </tr>
                )}
              </Fragment>
            );
          })}
        </tbody>
      </table>
    </section>
  );
}
