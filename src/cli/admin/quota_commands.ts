/** `kvorum quota`: manages the storage and request rate limits of key prefixes. */
import { type Command, Option } from 'commander';
import { flatKey } from '../../client/requests/key_range.ts';
import { encodeTuple } from '../../client/requests/tuples.ts';
import type { AnyKey, Key } from '../../client/types/store_types.ts';
import { parseSizeBytes } from '../../foundation/settings/amounts.ts';
import { type GlobalOptions, positiveInteger, withAdmin, withStore } from '../endpoints.ts';
import {
  collectionTuple,
  inStore,
  type KeyFlags,
  type KeyUse,
  keyParser,
  readableKey,
  TEXT_OPTION,
  TUPLE_OPTION,
} from '../keys/key_syntax.ts';
import { deleteAliases, displayBytes, note, print, printJson, table } from '../terminal/output.ts';

interface SetOptions extends KeyFlags {
  readonly bytes?: string;
  readonly keys?: string;
  readonly rate?: string;
  readonly queue?: boolean;
  readonly collection?: boolean;
}

const collectionOption = (): Option =>
  new Option('--collection', '<prefix> is the name of a collection').conflicts('queue');

const quotaOf = <T extends { readonly prefix: Uint8Array }>(
  quotas: readonly T[],
  key: AnyKey,
): T | undefined => quotas.find(({ prefix }) => Buffer.from(flatKey(key)).equals(prefix));

/** Returns 0 for no limit, and undefined if the option is not given. */
const limitOf = (
  name: string,
  text: string | undefined,
  parse: (name: string, text: string) => number,
): number | undefined => (text === undefined ? undefined : text === 'null' ? 0 : parse(name, text));

/** A tuple may name a quota that exists, or keys. */
async function prefixOf(text: string, flags: SetOptions, globals: GlobalOptions, use: KeyUse): Promise<Key> {
  if (flags.queue) return encodeTuple(['queue', text]);
  if (flags.collection) return encodeTuple(collectionTuple(text));
  const parse = await keyParser({ use, prefixes: [text] }, flags, (key) =>
    withStore(globals, async (store) => {
      const quotas = await store.maintenance.quotas();
      return quotaOf(quotas, key) !== undefined || inStore(store)(key, true);
    }),
  );
  return flatKey(parse(text));
}

export function addQuotaCommands(program: Command): void {
  const globals = (): GlobalOptions => program.opts<GlobalOptions>();
  const quota = program.command('quota').description('list, set and remove per-prefix quotas');

  quota
    .command('list')
    .description('list quotas and their usage')
    .action(() =>
      withAdmin(globals(), async (admin) => {
        const quotas = await admin.maintenance.quotas();
        if (globals().json)
          return printJson(quotas.map((one) => ({ ...one, prefix: displayBytes(one.prefix) })));
        if (quotas.length === 0) return note('no quotas');
        const rows = quotas.map(({ prefix, counted, bytes, keys, ...limits }) => [
          readableKey(prefix) || '(all keys)',
          counted ? String(bytes) : 'counting',
          formatLimit(limits.maxBytes),
          counted ? String(keys) : 'counting',
          formatLimit(limits.maxKeys),
          formatLimit(limits.maxRequestsPerSecond),
        ]);
        print(table([['prefix', 'bytes', 'at most', 'keys', 'at most', 'requests/s'], ...rows]));
      }),
    );

  quota
    .command('set')
    .description('set or change the quota of a prefix; the empty prefix covers all keys')
    .argument('<prefix>')
    .option('--queue', '<prefix> is the name of a queue')
    .addOption(collectionOption())
    .option(...TUPLE_OPTION)
    .option(...TEXT_OPTION)
    .option('--bytes <count>', 'maximum total size of keys and values, such as 64MB')
    .option('--keys <count>', 'maximum number of keys under the prefix')
    .option('--rate <count>', 'maximum requests per second on each node')
    .addHelpText(
      'after',
      '\nA limit that is not given stays, and the value null removes one.\n' +
        'A store can have 1,000 quotas, and a key counts towards each that matches.\n' +
        "A transaction is checked by its net effect. A collection's index entries count too.\n" +
        'A request counts towards the rate of every quota that its keys or ranges overlap, and a REST\n' +
        "request counts once. Bursts of one second's worth pass.\n" +
        "A queue's claims and results pass every quota.\n\n" +
        'Example:\n  kvorum quota set teams/blue/ --bytes 64M --keys 10000',
    )
    .action((prefix: string, flags: SetOptions) =>
      withAdmin(globals(), async (admin) => {
        const { bytes, keys, rate } = flags;
        const changes = {
          maxBytes: limitOf('--bytes', bytes, parseSizeBytes),
          maxKeys: limitOf('--keys', keys, positiveInteger),
          maxRequestsPerSecond: limitOf('--rate', rate, positiveInteger),
        };
        const key = await prefixOf(prefix, flags, globals(), 'governs');
        const old = quotaOf(await admin.maintenance.quotas(), key);
        const revision = await admin.maintenance.setQuota(key, {
          maxBytes: changes.maxBytes ?? old?.maxBytes ?? 0,
          maxKeys: changes.maxKeys ?? old?.maxKeys ?? 0,
          maxRequestsPerSecond: changes.maxRequestsPerSecond ?? old?.maxRequestsPerSecond ?? 0,
        });
        if (globals().json) printJson({ prefix, revision });
        else print('set');
      }),
    );

  quota
    .command('remove')
    .aliases(deleteAliases('remove'))
    .description('remove the quota of a prefix')
    .argument('<prefix>')
    .option('--queue', '<prefix> is the name of a queue')
    .addOption(collectionOption())
    .option(...TUPLE_OPTION)
    .option(...TEXT_OPTION)
    .action((prefix: string, flags: SetOptions) =>
      withAdmin(globals(), async (admin) => {
        const revision = await admin.maintenance.removeQuota(
          await prefixOf(prefix, flags, globals(), 'reads'),
        );
        if (globals().json) printJson({ prefix, revision });
        else print('removed');
      }),
    );
}

function formatLimit(limit: number): string {
  return limit === 0 ? '-' : String(limit);
}
