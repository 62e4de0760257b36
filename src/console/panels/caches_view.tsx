/** The view of the caches, which it finds by the quotas that count their entries. */
import {
  BOUND,
  boundOf,
  CACHE_NAME,
  type CacheBound,
  cacheBefore,
  ENTRIES,
} from '../../layer_rules/cache_keys.ts';
import { escapeKey, type Key, keyOf, showKey } from '../bytes.ts';
import { formatBytes, formatCount } from '../format.ts';
import { hasCode, rest } from '../rest.tsx';
import { type Column, Heading, Table } from '../ui/controls.tsx';
import { POLL_MS, Problem, UNKNOWN, useCurrent, useRows } from './parts.tsx';

type Quota = { prefix: string; prefixEncoding?: 'base64'; counted: boolean; bytes: number; keys: number };
type Cache = Quota & CacheBound & { readonly id: Key };

async function loadCaches(signal: AbortSignal): Promise<Cache[]> {
  const cacheOf = async (quota: Quota): Promise<Cache[]> => {
    const id = cacheBefore(keyOf({ key: quota.prefix, keyEncoding: quota.prefixEncoding }), ENTRIES);
    if (id === undefined) return [];
    const query = { keyBase64: btoa(id + BOUND) };
    const stored = await rest('GET', 'kv', { query, signal }).catch((error) => {
      // A quota alone makes no cache.
      if (!(error instanceof SyntaxError || hasCode(error, 'NOT_FOUND'))) throw error;
    });
    const bound = boundOf(stored);
    return bound ? [{ ...quota, ...bound, id }] : [];
  };
  const { quotas } = await rest<{ quotas: Quota[] }>('GET', 'quotas', { signal });
  return (await Promise.all(quotas.map(cacheOf))).flat();
}

const COLUMNS: readonly Column<Cache>[] = [
  { title: 'Cache', cell: ({ id }) => <bdi>{escapeKey(CACHE_NAME.exec(id)![1]!)}</bdi> },
  { title: 'View', cell: ({ id }) => <bdi>{showKey(id.replace(CACHE_NAME, '')) || UNKNOWN}</bdi> },
  { title: 'Size', kind: 'number', cell: (row) => (row.counted ? formatBytes(row.bytes) : UNKNOWN) },
  { title: 'Max size', kind: 'number', cell: (row) => (row.maxBytes ? formatBytes(row.maxBytes) : UNKNOWN) },
  { title: 'Keys', kind: 'number', cell: (row) => (row.counted ? formatCount(row.keys) : UNKNOWN) },
  { title: 'Max keys', kind: 'number', cell: (row) => (row.maxKeys ? formatCount(row.maxKeys) : UNKNOWN) },
];

export function CachesView() {
  const { data, error } = useCurrent(loadCaches, [], POLL_MS);
  const { rows, pager } = useRows('caches', data);
  return (
    <>
      <Heading title="Caches" />
      <Problem error={error}>This view needs the rights to list quotas and to read the bounds.</Problem>
      <Table label="Caches" columns={COLUMNS} rows={rows} id={({ id }) => id} empty="No caches." />
      {pager}
    </>
  );
}
