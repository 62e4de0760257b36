/**
 * The dialogs that write a key: create, save, restore, change the expiry and delete; and the one for a
 * folder.
 */
import { useEffect, useMemo, useState } from 'preact/hooks';
import { edited, plainView, typesIn } from '../../client/plain_view.ts';
import { escapeKey, type Key, type KeyName, keyOf, parseKey, showKey, tupleParts, utf8 } from '../bytes.ts';
import { counted, formatBytes } from '../format.ts';
import { href, useLoad } from '../hooks.tsx';
import { hasCode, rest } from '../rest.tsx';
import { ErrorLine, Field, KeyList, KeyText } from '../ui/controls.tsx';
import { Dialog } from '../ui/dialog.tsx';
import { parseHex } from '../value_formats.ts';
import { differenceOf } from './difference.ts';
import { siblingsOf } from './folders.ts';
import { countOf, deleteFolder, type Entry, mayWrite, readEntry, replace, samplerOf } from './store.tsx';
import { typedEdit } from './typed_edit.ts';

const NOTHING = new Uint8Array(0);
const SIGNS = { same: ' ', gap: ' ', removed: '−', added: '+' } as const;

const plain = { class: 'mono', spellcheck: false, autocapitalize: 'off', autocomplete: 'off' } as const;
const SHOWN_KEYS = 5;
const SHOWN_LOSSES = 5;
const LATE_MS = 500;

/** This tab's last write that failed. Without an answer, it may have been applied. */
let doubtful: Pick<WriteProps, 'name' | 'value'> | undefined;

/** Whether the key is as a write of `value` leaves it. */
const holds = (entry: Entry | null, value: Uint8Array | undefined): boolean =>
  entry?.value.length === value?.length && (entry?.value ?? NOTHING).every((byte, at) => byte === value![at]);

function ttlOf(fields: FormData): string {
  const ttl = String(fields.get('ttl')).trim();
  // A bare number may be meant in any unit.
  if (ttl === '' || /[a-z]$/i.test(ttl)) return ttl;
  throw new Error(`the expiry is "${ttl}", allowed: a number with a unit, such as 30s, 10m, 2h or 7d`);
}

/** Stands in for a dialog that has not read the store yet, so that a click always has a visible effect. */
function Unread({ error, onClose }: { readonly error: unknown; onClose(): void }) {
  const [isLate, setLate] = useState(false);
  useEffect(() => {
    const timer = setTimeout(() => setLate(true), LATE_MS);
    return () => clearTimeout(timer);
  }, []);
  if (error !== undefined)
    return (
      <Dialog title="Nothing was changed" action="OK" onSubmit={async () => undefined} onClose={onClose}>
        <ErrorLine error={error} />
      </Dialog>
    );
  if (!isLate) return null;
  return (
    <p class="notice warn floating" role="status">
      Waiting for the node…
    </p>
  );
}

export function ExpiryDialog({
  name,
  entry,
  onClose,
}: {
  readonly name: Key;
  readonly entry: Entry;
  onClose(): void;
}) {
  const change = async (fields: FormData): Promise<void> =>
    replace(name, entry, entry.value, ttlOf(fields)).catch((error: unknown) => {
      throw hasCode(error, 'PRECONDITION_FAILED') ? new Error('the key has just changed: try again') : error;
    });
  return (
    <Dialog title="Change the expiry" action="Change" onSubmit={change} onClose={onClose}>
      <KeyText of={name} />
      <Field label="Expires after (empty for never)">
        <input name="ttl" placeholder="30s, 10m or 2h" {...plain} />
      </Field>
    </Dialog>
  );
}

export function FolderDialog({
  prefix,
  onDone,
  onClose,
}: {
  readonly prefix: Key;
  onDone(): void;
  onClose(): void;
}) {
  const query = { prefixBase64: btoa(prefix), delimiter: '', limit: SHOWN_KEYS };
  const { data, error } = useLoad(
    (signal) =>
      Promise.all([countOf(prefix, signal), rest<{ items: KeyName[] }>('GET', 'tree', { query, signal })]),
    [],
  );
  if (data === undefined) return <Unread error={error} onClose={onClose} />;
  const [count, { items }] = data;
  return (
    <Dialog
      title={`Delete ${counted(count, 'key')}?`}
      action="Delete"
      isDanger
      onSubmit={() => deleteFolder(prefix).then(onDone)}
      onClose={onClose}
    >
      <p>
        This deletes every key {tupleParts(prefix) ? 'below' : 'that begins with'} <KeyText of={prefix} />,
        also those written meanwhile.
      </p>
      <KeyList keys={items.map(keyOf)} count={count} />
    </Dialog>
  );
}

interface CreateProps {
  readonly prefix: Key;
  readonly delimiter: string;
  onClose(): void;
}

export function CreateDialog({ prefix, delimiter, onClose }: CreateProps) {
  const create = async (fields: FormData): Promise<void> => {
    const key = parseKey(String(fields.get('key')));
    const ttl = ttlOf(fields);
    const text = String(fields.get('value'));
    const { bytes } = await (fields.get('format') === 'Hex'
      ? edited(undefined, parseHex(text))
      : typedEdit(undefined, utf8(text), samplerOf(siblingsOf(key, delimiter))));
    await replace(key, null, bytes as Uint8Array<ArrayBuffer>, ttl).catch((error: unknown) => {
      if (hasCode(error, 'PERMISSION_DENIED') && mayWrite(key))
        throw new Error(
          'you may write this key, but checking that it does not exist yet needs the right to read it',
        );
      throw hasCode(error, 'PRECONDITION_FAILED') ? new Error('this key already exists') : error;
    });
    location.hash = href('keys', { key: escapeKey(key) });
  };
  return (
    <Dialog title="New key" action="Create" isWide onSubmit={create} onClose={onClose}>
      <Field label="Key">
        <input name="key" defaultValue={showKey(prefix)} required {...plain} />
      </Field>
      <Field label="Value">
        <textarea name="value" rows={8} {...plain} />
      </Field>
      <Field label="Expires after (optional)">
        <input name="ttl" placeholder="30s, 10m or 2h" {...plain} />
      </Field>
      <Field label="Format of the value">
        <select name="format">
          <option>Text</option>
          <option>Hex</option>
        </select>
      </Field>
    </Dialog>
  );
}

function DifferenceView({ before, after }: { readonly before: Uint8Array; readonly after: Uint8Array }) {
  const { rows, isCut, hasOtherTypes, gained } = useMemo(() => {
    const [old, next] = [plainView(before), plainView(after)];
    const [oldTypes, types] = [old, next].map(({ value }) => [...typesIn(value)]) as [string[], string[]];
    return {
      ...differenceOf(old.bytes, next.bytes),
      hasOtherTypes: oldTypes.join() !== types.join(),
      gained: types.filter((type) => !oldTypes.includes(type)),
    };
  }, [before, after]);
  if (rows.length === 0 && isCut)
    return (
      <p class="notice warn">The value changes, but the changes are too many or too far apart to show.</p>
    );
  if (rows.length === 0)
    return (
      <p class="notice">
        {hasOtherTypes ? 'Only the types of the value change.' : 'The value does not change.'}
      </p>
    );
  return (
    <>
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard must be able to scroll it */}
      <section class="difference card scrolls mono" aria-label="Difference" tabIndex={0}>
        {rows.map(({ type, parts: [head, change, tail] }, at) => (
          <div key={at} class={type}>
            <span>{SIGNS[type]}</span>
            <bdi>
              {head}
              {change && <mark>{change}</mark>}
              {tail}
            </bdi>
          </div>
        ))}
      </section>
      {gained.length > 0 && (
        <p class="notice">
          New types: <bdi class="mono">{gained.slice(0, SHOWN_LOSSES).join(', ')}</bdi>
          {gained.length > SHOWN_LOSSES && ', …'}
        </p>
      )}
      {isCut && <p class="notice warn">The difference is too large to show in full.</p>}
    </>
  );
}

interface WriteProps {
  readonly name: Key;
  readonly action: 'Save' | 'Restore' | 'Delete';
  /** Undefined deletes the key. */
  readonly value: Uint8Array<ArrayBuffer> | undefined;
  /** The parts that lose their types. */
  readonly losses: readonly string[];
  /** The key's revision when the user began. 0 if it did not exist. */
  readonly seenRevision: number;
  onDone(): void;
  onClose(): void;
}

/** Shows what a write does to the key as it is now, and writes only if the key is still so. */
export function WriteDialog({ name, action, value, losses, seenRevision, onDone, onClose }: WriteProps) {
  const { data: current, error, reload } = useLoad((signal) => readEntry(name, signal), []);
  // Until it can show what it would replace, there is nothing to confirm.
  if (current === undefined) return <Unread error={error} onClose={onClose} />;
  const isOwn = doubtful?.name === name && holds(current, doubtful.value);
  const hasChanged = (current?.modRevision ?? 0) !== seenRevision && !isOwn;
  const write = async (): Promise<void> => {
    if (current !== null || value !== undefined)
      await replace(name, current, value).catch(async (error: unknown) => {
        if (!hasCode(error, 'PRECONDITION_FAILED')) {
          doubtful = { name, value };
          throw error;
        }
        // An earlier attempt was applied, and its answer lost. A browser also repeats a request by itself.
        if (holds(await readEntry(name), value)) return;
        reload();
        throw new Error('nothing was written, because the key has just changed. Review it again.');
      });
    doubtful = undefined;
    onDone();
  };
  const keeps = [current?.expiresAtMs && 'expiry', current?.lease && 'lease'].filter(Boolean).join(' and ');
  return (
    <Dialog
      title={
        { Save: 'Save these changes?', Restore: 'Restore this version?', Delete: 'Delete this key?' }[action]
      }
      action={hasChanged ? `${action} anyway` : action}
      isDanger={hasChanged || value === undefined}
      isWide={value !== undefined}
      onSubmit={write}
      onClose={onClose}
    >
      <KeyText of={name} />
      {hasChanged && (
        <p class="notice warn">
          {current
            ? `Someone else changed this key at revision ${current.modRevision}. This ${value ? 'replaces' : 'deletes'} their version.`
            : `This key was deleted or has expired.${value ? ' Writing creates it again, without expiry or lease.' : ''}`}
        </p>
      )}
      {losses.length > 0 && (
        <p class="notice warn">
          Types are lost: {losses.slice(0, SHOWN_LOSSES).join('; ')}
          {losses.length > SHOWN_LOSSES && `; and ${losses.length - SHOWN_LOSSES} more`}.
        </p>
      )}
      {value && <DifferenceView before={current?.value ?? NOTHING} after={value} />}
      {value && (
        <p class="muted">
          {current ? formatBytes(current.value.length) : 'No key'} → {formatBytes(value.length)}
          {keeps && `. The key keeps its ${keeps}.`}
        </p>
      )}
    </Dialog>
  );
}
