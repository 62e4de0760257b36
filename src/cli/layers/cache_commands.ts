/** `kvorum cache`: shows the caches, which it finds by the quotas that count their entries. */
import type { Command } from 'commander';
import type { Store } from '../../client/types/store_types.ts';
import { nameOf } from '../../foundation/encoding/byte_views.ts';
import { tryParseJson } from '../../foundation/encoding/stored_json.ts';
import { BOUND, boundOf, CACHE_NAME, cacheBefore, ENTRIES } from '../../layer_rules/cache_keys.ts';
import { type GlobalOptions, withStore } from '../endpoints.ts';
import { readableKey } from '../keys/key_syntax.ts';
import { note, print, printJson, table } from '../terminal/output.ts';

const shown = (key: string): string => readableKey(Buffer.from(key, 'latin1'));

async function list(store: Store, { json }: GlobalOptions): Promise<void> {
  const [caches, rows] = [[] as object[], [['name', 'view', 'bytes', 'at most', 'keys', 'at most']]];
  for (const { prefix, counted, bytes, keys } of await store.maintenance.quotas()) {
    const cache = cacheBefore(nameOf(prefix), ENTRIES);
    const stored = cache && (await store.get(Buffer.from(cache + BOUND, 'latin1')));
    const bound = stored && boundOf(tryParseJson(stored));
    if (!cache || !bound) continue;
    const [name, view] = [shown(CACHE_NAME.exec(cache)![1]!), shown(cache.replace(CACHE_NAME, ''))];
    const cells = (n: number, max: number): string[] => [counted ? `${n}` : 'counting', `${max || '-'}`];
    caches.push({ name, view, counted, bytes, keys, ...bound });
    rows.push([name, view || '-', ...cells(bytes, bound.maxBytes), ...cells(keys, bound.maxKeys)]);
  }
  if (json) printJson(caches);
  else if (caches.length === 0) note('no caches');
  else print(table(rows));
}

export function addCacheCommands(program: Command): void {
  const cache = program.command('cache').description('list caches');
  cache
    .command('list')
    .description('list caches with their size and bound; needs the right "quotas", and to read the bounds')
    .action(() => withStore(program.opts<GlobalOptions>(), (store) => list(store, program.opts())));
}
