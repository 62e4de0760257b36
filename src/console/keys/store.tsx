/**
 * Reads and writes keys for the Keys view, and keeps what it shows current.
 *
 * Invariants:
 * - Every write of a key is conditional, so it never replaces a version that the user has not seen.
 * - Whatever the rate of writes, each thing shown is read at most once a second, and not at all while the
 *   store's revision stands still.
 */
import { useEffect, useRef, useState } from 'preact/hooks';
import { type Key, type KeyName, keyOf } from '../bytes.ts';
import { type Loaded, useLoad } from '../hooks.tsx';
import { isReadOnly, type KeyRange, rest, send, session } from '../rest.tsx';
import type { Sampler } from './typed_edit.ts';

const POLL_MS = 1_000;
const COUNT_MS = 30_000;
const SAMPLED_VALUES = 5;

export interface Entry {
  readonly createRevision: number;
  readonly modRevision: number;
  readonly version: number;
  readonly expiresAtMs?: number;
  readonly lease?: string;
  readonly value: Uint8Array<ArrayBuffer>;
}

let polled:
  | { readonly atMs: number; readonly status: Promise<{ revision: number; leader: number }> }
  | undefined;
let ownWrites = 0;
const reloads = new Set<() => void>();

/** Counts the writes of this tab, and renders again after each. */
export function useOwnWrites(): number {
  const [count, setCount] = useState(ownWrites);
  useAfterWrite(() => setCount(ownWrites));
  return count;
}

function useAfterWrite(reload: () => void): void {
  useEffect(() => {
    reloads.add(reload);
    return () => void reloads.delete(reload);
  }, []);
}

/** Like `useLoad`, and loads again when the store has changed. `load` gets its previous result. */
export function useLive<T>(
  load: (signal: AbortSignal, previous: T | undefined) => Promise<T>,
  inputs: readonly (string | number | undefined)[],
): Loaded<T> {
  const last = useRef<{ id: string; stamp: string; data: T }>(undefined);
  const id = JSON.stringify(inputs);
  const loaded = useLoad(
    async (signal) => {
      if (polled === undefined || performance.now() - polled.atMs > POLL_MS * 0.9)
        polled = { atMs: performance.now(), status: rest('GET', 'status') };
      // A node that is cut off keeps its revision. Reading again shows the error.
      const { revision, leader } = await polled.status;
      const stamp = `${revision} ${leader} ${ownWrites} ${session.epoch}`;
      const known = last.current?.id === id ? last.current : undefined;
      const data = known?.stamp === stamp ? known.data : await load(signal, known?.data);
      last.current = { id, stamp, data };
      return data;
    },
    inputs,
    POLL_MS,
  );
  useAfterWrite(loaded.reload);
  return loaded;
}

export async function readValue(key: Key, revision: number, signal?: AbortSignal) {
  const response = await send('GET', 'kv', { query: { keyBase64: btoa(key), revision }, signal });
  // A blob is read in pieces, while a response joins all its bytes in one task.
  return new Uint8Array(await (await response.blob()).arrayBuffer());
}

/** Resolves to null if the key does not exist. Fetches the value only if it differs from `known`. */
export async function readEntry(key: Key, signal?: AbortSignal, known?: Entry | null): Promise<Entry | null> {
  const query = { startBase64: btoa(key), endBase64: btoa(`${key}\0`), keysOnly: 1 };
  const page = await rest<{ revision: number; entries: Entry[] }>('GET', 'kv', { query, signal });
  const [entry] = page.entries;
  if (entry === undefined) return null;
  const isKnown = known?.modRevision === entry.modRevision;
  return { ...entry, value: isKnown ? known.value : await readValue(key, page.revision, signal) };
}

/** Samples the values of a folder. The keys at the top have nothing in common. */
export const samplerOf =
  (prefix: Key): Sampler =>
  async (contains, isThorough) => {
    if (prefix === '') return [];
    const query = { prefixBase64: btoa(prefix), contains, inValues: 1, limit: SAMPLED_VALUES };
    let page: { items: KeyName[]; nextBase64?: string } | undefined;
    do page = await rest('GET', 'search', { query: { ...query, startBase64: page?.nextBase64 } });
    while (isThorough && page!.items.length === 0 && page!.nextBase64 !== undefined);
    const entries = await Promise.all(page!.items.map((item) => readEntry(keyOf(item))));
    return entries.flatMap((entry) => (entry ? [entry.value] : []));
  };

/** A count reads all its keys, so it is not live. */
export function useCounted<T>(
  load: (signal: AbortSignal) => Promise<T>,
  inputs: readonly (string | undefined)[],
) {
  const loaded = useLoad(load, inputs, COUNT_MS);
  useAfterWrite(loaded.reload);
  return loaded;
}

export const countOf = async (prefix: Key, signal: AbortSignal): Promise<number> =>
  (await rest<{ count: number }>('GET', 'count', { query: { prefixBase64: btoa(prefix) }, signal })).count;

function afterWrite(): void {
  ownWrites++;
  for (const reload of reloads) reload();
}

export const deleteFolder = (prefix: Key): Promise<Response> =>
  send('DELETE', 'tree', { query: { prefixBase64: btoa(prefix) } }).finally(afterWrite);

/**
 * Replaces `current`, and keeps its lease and its collection's indexes. Without a value, deletes it.
 * @param ttl Empty for no expiry. By default the key keeps its own.
 * @throws RestError PRECONDITION_FAILED if the key has changed
 */
export async function replace(
  key: Key,
  current: Entry | null,
  value?: Uint8Array<ArrayBuffer>,
  ttl?: string,
) {
  const headers = { 'if-match': `"${current?.modRevision ?? 0}"` };
  // To `keepTtl`, a key that expires in this moment is a new key, which must not live for ever.
  const expiry =
    ttl !== undefined || current?.expiresAtMs === undefined
      ? { ttl: ttl || undefined }
      : { keepTtl: 1, ttlMs: 1 };
  const query = { keyBase64: btoa(key) };
  try {
    if (value === undefined) await send('DELETE', 'kv', { query, headers });
    else
      await send('PUT', 'kv', {
        query: { ...query, ...expiry, lease: current?.lease },
        headers,
        body: value,
      });
  } finally {
    afterWrite();
  }
}

/** An empty `end` is beyond all keys. */
export const boundsOf = ({ startBase64, endBase64 }: KeyRange) => ({
  start: atob(startBase64),
  end: atob(endBase64),
});

/** Without a key: whether the user may write any. The node has the last word. */
export const mayWrite = (key?: Key): boolean =>
  !isReadOnly() &&
  session
    .caller!.writable.map(boundsOf)
    .some(({ start, end }) => !key || (start <= key && (!end || key < end)));
