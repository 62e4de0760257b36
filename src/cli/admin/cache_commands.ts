/** `kvorum cache`: shows the caches, which it finds by the quotas that count their entries. */
import type { Command } from 'commander';
import { nameOf } from '../../client/transactions/write_buffer.ts';
import type { Store } from '../../client/types/store_types.ts';
import { tryParseJson } from '../../foundation/stored_json.ts';
import { boundOf } from '../../wire/cache/cache_bound.ts';
import { BOUND, cacheBefore, ENTRIES, viewAndName } from '../../wire/cache/cache_keys.ts';
import { type GlobalOptions, withStore } from '../endpoints.ts';
import { readableKey } from '../keys/key_syntax.ts';
import { note, print, printJson, table } from '../terminal/output.ts';

const bytesOf = (key: string): Buffer => Buffer.from(key, 'latin1');

async function cachesOf(store: Store) {
  const caches = [];
  for (const { prefix, counted, bytes, keys } of await store.maintenance.quotas()) {
    const cache = cacheBefore(nameOf(prefix), ENTRIES);
    const stored = cache && (await store.get(bytesOf(cache + BOUND)));
    const bound = stored && boundOf(tryParseJson(stored));
    if (!bound) continue;
    const [view, name] = viewAndName(cache!).map((part) => readableKey(bytesOf(part)));
    caches.push({ name: name!, view: view!, counted, bytes, keys, ...bound });
  }
  return caches;
}

export function addCacheCommands(program: Command): void {
  program
    .command('cache')
    .description('list caches')
    .command('list')
    .description('list caches with their size and bound; needs the right "quotas", and to read the bounds')
    .action(() => {
      const globals = program.opts<GlobalOptions>();
      return withStore(globals, async (store) => {
        const caches = await cachesOf(store);
        if (globals.json) return printJson(caches);
        if (caches.length === 0) return note('no caches');
        const rows = caches.map(({ name, view, counted, bytes, maxBytes, keys, maxKeys }) =>
          [
            name,
            view || '-',
            counted ? bytes : 'counting',
            maxBytes || '-',
            counted ? keys : 'counting',
            maxKeys || '-',
          ].map(String),
        );
        print(table([['name', 'view', 'bytes', 'at most', 'keys', 'at most'], ...rows]));
      });
    });
}
