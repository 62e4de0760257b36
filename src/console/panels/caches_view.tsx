/** The view of the caches, which it finds by the quotas that count their entries. */
import { boundOf, type CacheBound } from '../../wire/cache/cache_bound.ts';
import { BOUND, cacheBefore, ENTRIES, viewAndName } from '../../wire/cache/cache_keys.ts';
import { escapeKey, type Key, keyOf, showKey } from '../bytes.ts';
import { formatBytes, formatCount } from '../format.ts';
import { hasCode, rest, send } from '../rest.tsx';
import { type Column, Heading, Table } from '../ui/controls.tsx';
import { POLL_MS, Problem, UNKNOWN, useCurrent, useRows } from './parts.tsx';

interface Quota {
  readonly prefix: string;
  readonly prefixEncoding?: 'base64';
  readonly counted: boolean;
  readonly bytes: number;
  readonly keys: number;
}
type Cache = Quota & CacheBound & { readonly id: Key };

async function cacheOf(quota: Quota, signal: AbortSignal): Promise<Cache[]> {
  const id = cacheBefore(keyOf({ key: quota.prefix, keyEncoding: quota.prefixEncoding }), ENTRIES);
  if (id === undefined) return [];
  try {
    const response = await send('GET', 'kv', { query: { keyBase64: btoa(id + BOUND) }, signal });
    const bound = boundOf(await response.json());
    return bound ? [{ ...quota, ...bound, id }] : [];
  } catch (error) {
    // A quota alone makes no cache.
    if (error instanceof SyntaxError || hasCode(error, 'NOT_FOUND')) return [];
    throw error;
  }
}

async function loadCaches(signal: AbortSignal): Promise<Cache[]> {
  const { quotas } = await rest<{ quotas: Quota[] }>('GET', 'quotas', { signal });
  return (await Promise.all(quotas.map((quota) => cacheOf(quota, signal)))).flat();
}

const amount = (title: string, cell: (cache: Cache) => string | false | 0): Column<Cache> => ({
  title,
  kind: 'number',
  cell: (cache) => cell(cache) || UNKNOWN,
});

const COLUMNS: readonly Column<Cache>[] = [
  { title: 'Cache', cell: ({ id }) => <bdi>{escapeKey(viewAndName(id)[1])}</bdi> },
  { title: 'View', cell: ({ id }) => <bdi class="mono">{showKey(viewAndName(id)[0]) || UNKNOWN}</bdi> },
  amount('Size', ({ counted, bytes }) => counted && formatBytes(bytes)),
  amount('Size bound', ({ maxBytes }) => maxBytes && formatBytes(maxBytes)),
  amount('Keys', ({ counted, keys }) => counted && formatCount(keys)),
  amount('Key bound', ({ maxKeys }) => maxKeys && formatCount(maxKeys)),
];

export function CachesView() {
  const { data, error } = useCurrent(loadCaches, [], POLL_MS);
  const { rows, pager } = useRows('caches', data);
  return (
    <>
      <Heading title="Caches" />
      <Problem error={error}>
        Listing caches needs the right to list quotas, and to read their bounds.
      </Problem>
      <Table
        label="Caches"
        columns={COLUMNS}
        rows={rows}
        id={({ id }) => id}
        empty="No caches. A cache appears with its first entry, and evicts at its bound."
      />
      {pager}
    </>
  );
}
