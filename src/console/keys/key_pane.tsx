/**
 * One key: its value, its editor and its history.
 *
 * A version from before the last compaction has no time. "Download" takes the stored bytes of a rich value.
 *
 * Invariant: a draft lasts until it is saved or discarded, whatever happens to the key or the route.
 */
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { edited, plainStart, plainView } from '../../client/plain_view.ts';
import { bytesOfKey, escapeKey, type Key, showKey, textOf } from '../bytes.ts';
import { formatBytes, formatCount, formatSpan, formatTime } from '../format.ts';
import { drafts, href, useAction, useLoad } from '../hooks.tsx';
import { rest, session } from '../rest.tsx';
import { Badge, Button, ErrorLine, KeyText } from '../ui/controls.tsx';
import { ExpiryDialog, WriteDialog } from './dialogs.tsx';
import type { Draft } from './draft.ts';
import { layerNeeding, siblingsOf } from './folders.ts';
import { type Entry, mayWrite, readEntry, readValue, samplerOf, useLive } from './store.tsx';
import { typedEdit } from './typed_edit.ts';
import { Editor, Value } from './value.tsx';

const HISTORY_PAGE = 25;

interface Edit {
  readonly draft: Draft;
  /** The stored bytes that the draft began with, which have the types of its value. */
  readonly stored: Uint8Array;
  readonly seenRevision: number;
}

type Write = Pick<Parameters<typeof WriteDialog>[0], 'action' | 'value' | 'losses' | 'seenRevision'>;

/** By user and key. */
const edits = new Map<string, Edit>();

function useEdit(name: Key): [Edit | undefined, (edit?: Edit) => void] {
  const id = JSON.stringify([session.caller?.user, name]);
  const [edit, setEdit] = useState(edits.get(id));
  const change = (next?: Edit): void => {
    if (next === undefined) edits.delete(id);
    else edits.set(id, next);
    drafts[edits.size > 0 ? 'add' : 'delete'](edits);
    setEdit(next);
  };
  return [edit, change];
}

function Facts({ entry }: { readonly entry: Entry }) {
  const facts = {
    Size: formatBytes(entry.value.length),
    Version: formatCount(entry.version),
    Revision: entry.modRevision,
    'Created at revision': entry.createRevision,
    'Expires in': entry.expiresAtMs && formatSpan(entry.expiresAtMs - Date.now()),
    Lease: entry.lease,
  };
  return (
    <dl class="key-facts">
      {Object.entries(facts).map(
        ([term, fact]) =>
          fact !== undefined && (
            <div key={term}>
              <dt>{term}</dt>
              <dd>{fact}</dd>
            </div>
          ),
      )}
    </dl>
  );
}

interface Versions {
  readonly versions: readonly {
    revision: number;
    readRevision?: number;
    timeMs?: number;
    type: string;
    sizeBytes: number;
    previewBase64: string;
  }[];
  readonly compactRevision: number;
  readonly nextRevision?: number;
}

function previewOf(base64: string): string {
  const bytes = atob(base64);
  const text = new TextDecoder().decode(bytesOfKey(bytes), { stream: true });
  return /\ufffd|(?!\s)\p{Cc}/u.test(text) ? escapeKey(bytes) : plainStart(text);
}

interface HistoryProps {
  readonly name: Key;
  readonly modRevision: number;
  onRestore(value: Uint8Array<ArrayBuffer>): void;
}

function History({ name, modRevision, onRestore }: HistoryProps) {
  const [pages, setPages] = useState<readonly number[]>([]);
  const [opened, setOpened] = useState<number>();
  const query = { keyBase64: btoa(name), revision: pages.at(-1), limit: HISTORY_PAGE };
  const { data, error, reload } = useLoad(
    (signal) => rest<Versions>('GET', 'history', { query, signal }),
    [query.revision],
  );
  useLayoutEffect(() => void (data && reload()), [modRevision]);
  const readAt = data?.versions.find(({ revision }) => revision === opened)?.readRevision ?? opened;
  const old = useLoad(async (signal) => (readAt ? readValue(name, readAt, signal) : undefined), [opened]);
  const { data: value } = old;
  return (
    <>
      <ErrorLine error={error ?? old.error} />
      <div class="history scrolls">
        <ol class="events">
          {data?.versions.map(({ revision, timeMs, type, sizeBytes, previewBase64 }) => (
            <li key={revision}>
              <button
                type="button"
                disabled={type === 'delete'}
                aria-pressed={revision === opened}
                onClick={() => setOpened(revision === opened ? undefined : revision)}
              >
                <span class="revision">rev {revision}</span>
                {timeMs && <span class="revision">{formatTime(timeMs)}</span>}
                <bdi class="preview">
                  {type === 'delete' ? <Badge tone="bad">deleted</Badge> : previewOf(previewBase64)}
                </bdi>
                {revision === modRevision && <Badge tone="good">current</Badge>}
                {type === 'put' && <span class="muted">{formatBytes(sizeBytes)}</span>}
              </button>
            </li>
          ))}
        </ol>
        {data && (
          <div class="bar">
            {pages.length > 0 && <Button onClick={() => setPages(pages.slice(0, -1))}>Newer</Button>}
            {data.nextRevision ? (
              <Button onClick={() => setPages([...pages, data.nextRevision!])}>Older</Button>
            ) : (
              <span class="muted">
                {data.compactRevision > 1
                  ? `Changes before revision ${data.compactRevision} are compacted.`
                  : 'No earlier changes.'}
              </span>
            )}
          </div>
        )}
      </div>
      {value && (
        <Value
          value={value}
          actions={() => (
            <>
              <span class="muted">Revision {opened}</span>
              {mayWrite(name) && opened !== modRevision && (
                <Button kind="primary" onClick={() => onRestore(value)}>
                  Restore this version
                </Button>
              )}
            </>
          )}
        />
      )}
    </>
  );
}

function download(name: Key, value: Uint8Array<ArrayBuffer>): void {
  const link = document.createElement('a');
  link.href = URL.createObjectURL(new Blob([value], { type: 'application/octet-stream' }));
  link.download =
    showKey(name)
      .replace(/[^\p{L}\p{N}.-]+/gu, ' ')
      .trim()
      .replaceAll(' ', '_')
      .slice(-100) || 'value';
  link.click();
  // A browser may begin to read it only after this turn.
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}

/** What can be done with a key beside editing it. */
function Tools({ name, entry }: { readonly name: Key; readonly entry: Entry }) {
  const { error, run } = useAction();
  const [copied, setCopied] = useState('');
  const [isChanging, setChanging] = useState(false);
  const copy = (what: string, text: () => string | undefined) => (
    <Button
      kind="quiet"
      onClick={() =>
        run(async () => {
          setCopied('');
          const copy = text();
          if (copy === undefined) throw new Error('this value is not text: download it instead');
          if (!isSecureContext) throw new Error('a browser copies only on pages of HTTPS or localhost');
          await navigator.clipboard.writeText(copy);
          setCopied(`The ${what} is copied.`);
        })
      }
    >
      Copy {what}
    </Button>
  );
  return (
    <div class="row tools">
      {copy('key', () => showKey(name))}
      {copy('value', () => textOf(plainView(entry.value).bytes))}
      <Button kind="quiet" onClick={() => download(name, entry.value)}>
        Download
      </Button>
      {mayWrite(name) && !entry.lease && !layerNeeding(name) && (
        <Button kind="quiet" onClick={() => setChanging(true)}>
          Change expiry
        </Button>
      )}
      <span class="muted" aria-live="polite">
        {copied}
      </span>
      <ErrorLine error={error} />
      {isChanging && <ExpiryDialog name={name} entry={entry} onClose={() => setChanging(false)} />}
    </div>
  );
}

interface PaneProps {
  readonly name: Key;
  readonly delimiter?: string;
  readonly back?: string;
}

export function KeyPane({ name, delimiter = '', back = href('keys') }: PaneProps) {
  const { data: entry, error } = useLive<Entry | null>((signal, known) => readEntry(name, signal, known), []);
  const [edit, setEdit] = useEdit(name);
  const [showsHistory, setShowsHistory] = useState(false);
  const [write, setWrite] = useState<Write>();
  const pane = useRef<HTMLElement>(null);
  // The keyboard continues here when the focused button is gone, or the tree is hidden on a phone.
  useLayoutEffect(() => {
    const isLost = !(document.activeElement as HTMLElement | null)?.offsetParent;
    if (isLost && !document.querySelector('dialog')) pane.current?.focus({ preventScroll: true });
  }, [edit === undefined, write, entry === null]);
  const seenRevision = entry?.modRevision ?? 0;
  const begin = (action: Write['action'], value?: Write['value'], losses: Write['losses'] = []): void =>
    setWrite({ action, value, losses, seenRevision: action === 'Save' ? edit!.seenRevision : seenRevision });
  const done = (): void => {
    if (write?.action === 'Save') setEdit();
    setShowsHistory(false);
  };
  const layer = layerNeeding(name);
  const actions = (draft: () => Draft) =>
    mayWrite(name) && (
      <>
        {layer ? (
          <span class="muted">This key is part of a {layer}, and cannot be deleted alone.</span>
        ) : (
          <Button onClick={() => begin('Delete')}>Delete</Button>
        )}
        <Button
          kind="primary"
          onClick={() => setEdit({ draft: draft(), stored: entry!.value, seenRevision })}
        >
          Edit
        </Button>
      </>
    );
  const content = edit ? (
    <>
      {entry !== undefined && edit.seenRevision !== seenRevision && !write && (
        <p class="notice warn" role="status">
          This key was {entry ? 'changed' : 'deleted'} after you began to edit. Your text is kept, and the
          review shows what it replaces.
        </p>
      )}
      <Editor
        draft={edit.draft}
        onChange={(draft) => setEdit({ ...edit, draft })}
        onCancel={() => setEdit()}
        onReview={async (written) => {
          const { bytes, losses } = await (edit.draft.format === 'hex'
            ? edited(edit.stored, written)
            : typedEdit(edit.stored, written, samplerOf(siblingsOf(name, delimiter))));
          begin('Save', bytes as Uint8Array<ArrayBuffer>, losses);
        }}
      />
    </>
  ) : entry ? (
    <Value value={entry.value} actions={actions} />
  ) : (
    entry === null && <p class="empty">This key does not exist. Its history may hold earlier versions.</p>
  );
  return (
    <section ref={pane} class="card pane" aria-label="Key" tabIndex={-1}>
      <div class="title">
        <h2>
          <KeyText of={name} />
        </h2>
        <a href={back}>Close</a>
        {entry && <Facts entry={entry} />}
        {entry && <Tools name={name} entry={entry} />}
      </div>
      <div class="tabs">
        <Button aria-pressed={!showsHistory} onClick={() => setShowsHistory(false)}>
          Value
        </Button>
        <Button aria-pressed={showsHistory} onClick={() => setShowsHistory(true)}>
          History
        </Button>
      </div>
      <ErrorLine error={error} />
      {showsHistory ? (
        <History name={name} modRevision={seenRevision} onRestore={(value) => begin('Restore', value)} />
      ) : (
        content
      )}
      {write && (
        <WriteDialog key={write} name={name} {...write} onDone={done} onClose={() => setWrite(undefined)} />
      )}
    </section>
  );
}
