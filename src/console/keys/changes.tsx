/**
 * The latest changes of a prefix, from a watch.
 *
 * Invariant: the page keeps `MAX_ROWS` changes and reads `BYTES_PER_SECOND`. Beyond that it drops the watch,
 * begins a new one, and shows the gap.
 */
import { useEffect, useState } from 'preact/hooks';
import { plainStart } from '../../client/plain_view.ts';
import { below } from '../../foundation/encoding/tuple_layout.ts';
import { type Key, type KeyName, keyOf, tupleParts } from '../bytes.ts';
import { pause } from '../hooks.tsx';
import { selectionOfRange } from '../panels/grants.ts';
import { Keys } from '../panels/role_view.tsx';
import { type KeyRange, send, session } from '../rest.tsx';
import { Badge, Button, ErrorLine, KeyText } from '../ui/controls.tsx';
import { boundsOf } from './store.tsx';

const MAX_ROWS = 50;
const BYTES_PER_SECOND = 512 * 1024;
const RENDER_MS = 250;
const RECONNECT_MS = 1_000;
const PREVIEW_CHARS = 120;

interface Change extends KeyName {
  readonly type: 'put' | 'delete';
  readonly value?: string;
  readonly valueEncoding?: 'base64';
}

interface Row {
  readonly id: number;
  readonly revision: number;
  /** Undefined for a gap. */
  readonly change: Change | undefined;
}

/** Returns the queries that watch the readable keys of a prefix. */
function watchable(prefix: Key): KeyRange[] {
  return session.caller!.readable.flatMap((range) => {
    const { start, end } = boundsOf(range);
    const last = prefix.replace(/\xff+$/, '');
    const prefixEnd = tupleParts(prefix)
      ? below(prefix).end
      : last && last.slice(0, -1) + String.fromCharCode(last.charCodeAt(last.length - 1) + 1);
    const from = start > prefix ? start : prefix;
    const to = !end || (prefixEnd && prefixEnd < end) ? prefixEnd : end;
    return to && to <= from ? [] : [{ startBase64: btoa(from), endBase64: btoa(to) }];
  });
}

class Feed {
  rows: readonly Row[] = [];
  error: unknown;
  isLive = false;
  #count = 0;
  /** The revision to resume from. */
  #from: number | undefined;

  async follow(range: KeyRange, signal: AbortSignal): Promise<void> {
    while (!signal.aborted && !session.needsLogin) {
      // A hidden tab gives up its connection, of which a browser has only six for each node.
      const connection = new AbortController();
      const drop = (): void => connection.abort();
      signal.addEventListener('abort', drop, { signal: connection.signal });
      document.addEventListener('visibilitychange', drop, { signal: connection.signal });
      try {
        await this.#read(
          await send('GET', 'watch', { query: { ...range, from: this.#from }, signal: connection.signal }),
        );
      } catch (error) {
        if (!connection.signal.aborted) this.error = this.isLive ? undefined : error;
        if (this.error !== undefined) this.#skip();
      }
      this.isLive = false;
      drop();
      await pause(RECONNECT_MS, signal);
    }
  }

  async #read(response: Response): Promise<void> {
    [this.isLive, this.error] = [true, undefined];
    const reader = response.body!.getReader();
    const decoder = new TextDecoder();
    let [unread, spent, second] = ['', 0, 0];
    for (let { value } = await reader.read(); value !== undefined; { value } = await reader.read()) {
      const now = Math.floor(performance.now() / 1000);
      spent = (now === second ? spent : unread.length) + value.length;
      second = now;
      if (spent > BYTES_PER_SECOND) return this.#skip();
      const messages = (unread + decoder.decode(value, { stream: true })).split('\n\n');
      unread = messages.pop()!;
      for (const message of messages) {
        if (message.startsWith('event: error')) return this.#skip();
        const [, id, data] = /^id: (\d+)(?:\ndata: ([^\n]*))?/m.exec(message) ?? [];
        if (id !== undefined) this.#from = Number(id) + 1;
        const changes: Change[] = data === undefined ? [] : JSON.parse(data).events;
        for (const change of changes.slice(-MAX_ROWS)) this.#add(Number(id), change);
      }
    }
  }

  #add(revision: number, change?: Change): void {
    this.rows = [{ id: this.#count++, revision, change }, ...this.rows.slice(0, MAX_ROWS - 1)];
  }

  #skip(): void {
    if (this.#from !== undefined && (this.rows.length === 0 || this.rows[0]!.change)) this.#add(0);
    this.#from = undefined;
  }
}

export function Changes({ prefix }: { readonly prefix: Key }) {
  const [feed] = useState(() => new Feed());
  const [isPaused, setPaused] = useState(false);
  const [rows, setRows] = useState(feed.rows);
  const [error, setError] = useState<unknown>();
  const [isLive, setLive] = useState(false);
  const [range, ...others] = watchable(prefix);
  useEffect(() => {
    if (isPaused || range === undefined) return undefined;
    const abort = new AbortController();
    void feed.follow(range, abort.signal);
    const timer = setInterval(() => {
      setRows(feed.rows);
      setError(feed.error);
      setLive((was) => feed.isLive || (was && feed.error === undefined));
    }, RENDER_MS);
    return () => {
      abort.abort();
      clearInterval(timer);
    };
  }, [isPaused, session.needsLogin, JSON.stringify(range)]);
  return (
    <section class="card pane" aria-label="Live changes">
      <div class="bar">
        <h2>Live changes</h2>
        {isPaused ? (
          <Badge>Paused</Badge>
        ) : (
          range && isLive && !session.isUnreachable && <Badge tone="good">Watching</Badge>
        )}
        <span class="spacer" />
        <Button onClick={() => setPaused(!isPaused)}>{isPaused ? 'Resume' : 'Pause'}</Button>
      </div>
      <ErrorLine error={range ? error : 'you may read no keys here'} />
      {range && others.length > 0 && (
        <p class="notice">
          This shows only <Keys of={selectionOfRange(atob(range.startBase64), atob(range.endBase64))} />, the
          first of your {others.length + 1} key ranges. Type a prefix to see another.
        </p>
      )}
      {rows.length === 0 && (
        <p class="empty">Changes appear here as they happen. Select a key to see its value.</p>
      )}
      <ol class="events scrolls">
        {rows.map(({ id, revision, change }) =>
          change === undefined ? (
            <li key={id} class="gap">
              Some changes are not shown: too many, too large, or while disconnected.
            </li>
          ) : (
            <li key={id}>
              <span class="revision">rev {revision}</span>
              <Badge tone={change.type === 'delete' ? 'bad' : undefined}>{change.type}</Badge>
              <KeyText of={keyOf(change)} isLink />
              <bdi class="preview">
                {change.valueEncoding ? 'binary' : plainStart(change.value ?? '').slice(0, PREVIEW_CHARS)}
              </bdi>
            </li>
          ),
        )}
      </ol>
    </section>
  );
}
