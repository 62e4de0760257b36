/**
 * `kvorum log`: inspects and manages the logs of `kvorum/log`.
 *
 * `list` shows the logs that its user may read, and exits with 1 if it cannot count one.
 *
 * Invariant: people see the value of a rich entry. Programs get its stored form, which `append` stores
 * unchanged, and its value in `plain`.
 */
import type { Command } from 'commander';
import {
  hasLog,
  type LogFigures,
  logFiguresOf,
  logFiguresOrProblemOf,
  mergedRetention,
  pageOfLog,
  type Retention,
  shownRetention,
} from '../../api/log_figures.ts';
import { parseKeepMs, parseMaxEntries, UNLIMITED } from '../../api/retention_text.ts';
import { plainBytes, plainView } from '../../client/plain_view.ts';
import type { Store } from '../../client/types/store_types.ts';
import { tryDecodeUtf8 } from '../../foundation/encoding/byte_views.ts';
import { parseExact } from '../../foundation/encoding/json_numbers.ts';
import { decodeTextFile } from '../../foundation/encoding/text_file.ts';
import { hasCode, invalidArgument, KvError, messageOf } from '../../foundation/errors.ts';
import { findSimilarWord } from '../../foundation/wording/did_you_mean.ts';
import { formatDuration } from '../../foundation/wording/durations.ts';
import { layerNames } from '../../layers/layer_names.ts';
import { type OpenedLog, openLog } from '../../layers/log/open_log.ts';
import type { LogEntry } from '../../layers/log/types.ts';
import { isJsonByTokens } from '../../wire/bytes/json_outline.ts';
import { type GlobalOptions, positiveInteger, withStore } from '../endpoints.ts';
import { readableRanges } from '../keys/readable_ranges.ts';
import { isConfirmed, standardInput } from '../terminal/input.ts';
import { displayBytes, EXIT_ABSENT, EXIT_FAILED, note, print, printJson, table } from '../terminal/output.ts';

const SUGGESTED_NAMES = 100;

interface ReadFlags {
  readonly after?: string;
  readonly before?: string;
  readonly reverse?: boolean;
  readonly limit: string;
}
interface RetentionFlags {
  readonly keep?: string;
  readonly maxEntries?: string;
  readonly reset?: boolean;
  readonly yes?: boolean;
}

function retentionText(retention: Retention | undefined): string {
  if (retention === undefined) return '-';
  const { keepMs, maxEntries } = retention;
  const limits = [keepMs && formatDuration(keepMs), maxEntries && `at most ${maxEntries}`];
  return limits.filter(Boolean).join(', ') || UNLIMITED;
}

const isShorter = (next: Retention, present: Retention): boolean =>
  (['keepMs', 'maxEntries'] as const).some(
    (limit) => (next[limit] ?? Number.POSITIVE_INFINITY) < (present[limit] ?? Number.POSITIVE_INFINITY),
  );

function forPrograms({ position, value: stored }: LogEntry<Uint8Array>): object {
  const text = tryDecodeUtf8(stored);
  const { bytes, value, damage } = plainView(stored);
  if (text === undefined || damage !== undefined || !isJsonByTokens(stored))
    return { position, damaged: true };
  const plain = value === undefined ? undefined : parseExact(tryDecodeUtf8(bytes)!);
  return { position, value: parseExact(text), plain };
}

/** @throws KvError INVALID_ARGUMENT */
function parseValue(text: string): Uint8Array {
  try {
    JSON.parse(text);
  } catch (error) {
    throw invalidArgument(`the value is not JSON (${messageOf(error)}); write text in double quotes`);
  }
  const bytes = Buffer.from(text.trim());
  // Every reader would fail on a wrapper that contradicts its content.
  plainBytes(bytes);
  return bytes;
}

async function readableLogs(store: Store, options: GlobalOptions, limit: number): Promise<string[]> {
  const { names } = await layerNames('log', store, limit).catch(async (error: unknown) => {
    const within = hasCode(error, 'PERMISSION_DENIED') && (await readableRanges(store, options));
    if (!within) throw error;
    return layerNames('log', store, limit, '', within);
  });
  return names;
}

async function confirm(question: string, yes: boolean | undefined): Promise<void> {
  if (!yes && !(await isConfirmed(`${question} Continue?`)))
    throw new KvError('CANCELLED', 'nothing was changed');
}

export function addLogCommands(program: Command): void {
  const globals = (): GlobalOptions => program.opts<GlobalOptions>();
  const parent = program.command('log').description('inspect and manage append-only logs');
  const command = (name: string, description: string): Command =>
    parent.command(name).description(description).argument('<log>');
  const report = (json: object, text: string): void => (globals().json ? printJson(json) : print(text));
  const absent = async (store: Store, name: string): Promise<void> => {
    const names = await readableLogs(store, globals(), SUGGESTED_NAMES).catch((error: unknown) => {
      // The log is still reported as missing, without a suggestion.
      if (!(error instanceof KvError)) throw error;
      return [];
    });
    const meant = findSimilarWord(name, names);
    note(
      `no log ${JSON.stringify(name)}${meant === undefined ? '' : `; did you mean ${JSON.stringify(meant)}?`}`,
    );
    process.exitCode = EXIT_ABSENT;
  };
  const withLog = (name: string, use: (log: OpenedLog) => Promise<void>): Promise<void> =>
    withStore(globals(), async (store) => {
      const log = openLog(store, name);
      await ((await hasLog(store, name)) ? use(log) : absent(store, name));
    });
  const withFigures = (name: string, use: (figures: LogFigures) => void): Promise<void> =>
    withStore(globals(), async (store) => {
      const figures = await logFiguresOf(store, name);
      return figures === undefined ? absent(store, name) : use(figures);
    });

  parent
    .command('list')
    .description('list logs with their length, their retention, and the largest lag of their consumers')
    .argument('[log...]', 'by default, all')
    .action((given: string[]) =>
      withStore(globals(), async (store) => {
        const logs = [];
        const names =
          given.length > 0 ? given : await readableLogs(store, globals(), Number.POSITIVE_INFINITY);
        for (const name of names) {
          const figures = await (given.length === 1 ? logFiguresOf : logFiguresOrProblemOf)(store, name);
          if (figures !== undefined) logs.push(figures);
          else if (given.length > 0) await absent(store, name);
        }
        if (logs.some((one) => 'problem' in one)) process.exitCode = EXIT_FAILED;
        if (globals().json) return printJson(logs);
        if (logs.length === 0) return given.length > 0 ? undefined : note('no logs');
        const rows = logs.map((one) => {
          if ('problem' in one) return [one.name, '-', '-', '-', `unreadable: ${one.problem}`];
          const { name, length, retention, consumers } = one;
          const lag = consumers.reduce((most, { lag }) => Math.max(most, lag), 0);
          const lagText = consumers.length > 0 ? String(lag) : '-';
          return [name, String(length), retentionText(retention), String(consumers.length), lagText];
        });
        print(table([['log', 'entries', 'retention', 'consumers', 'lag'], ...rows]));
      }),
    );

  command('consumers', 'list the consumers, with the entries that each has yet to handle').action(
    (name: string) =>
      withFigures(name, ({ consumers }) => {
        if (globals().json) return printJson(consumers);
        if (consumers.length === 0) return note('no consumers');
        const rows = consumers.map(({ name, lag, position }) => [name, String(lag), position || '-']);
        print(table([['consumer', 'lag', 'position'], ...rows]));
      }),
  );

  command('read', 'list entries, from the oldest')
    .option('--after <position>', 'only later entries; fails if one of them has ended')
    .option('--before <position>', 'only earlier entries')
    .option('--reverse', 'newest first')
    .option('--limit <count>', 'at most this many, up to 1000', '20')
    .action((name: string, { after, before, reverse, ...flags }: ReadFlags) => {
      const limit = positiveInteger('--limit', flags.limit);
      return withLog(name, async (log) => {
        const { entries, more } = await pageOfLog(log, { after, before, reverse, limit });
        if (globals().json) return printJson({ entries: entries.map(forPrograms), more });
        if (entries.length === 0) return note('no entries');
        // In one table, a long value would pad every row.
        for (const { position, value } of entries)
          print(table([[position, displayBytes(plainView(value).bytes)]]));
        if (more) note(`more follow: ${reverse ? '--before' : '--after'} ${entries.at(-1)!.position}`);
      });
    });

  command('append', "append an entry with the log's present retention, and print its position")
    .argument('[value]', 'JSON; by default, standard input')
    .addHelpText('after', `\nExample:\n  kvorum log append orders '{"id":17}'`)
    .action(async (name: string, text: string | undefined) => {
      const value = parseValue(text ?? decodeTextFile(await standardInput()));
      await withStore(globals(), async (store) => {
        const position = await openLog(store, name).append(value);
        report({ position }, position);
      });
    });

  command('retention', 'show the retention, or store one that binds every program')
    .option('--keep <duration>', `how long an entry is kept, or ${UNLIMITED}`)
    .option('--max-entries <count>', `how many entries are kept, or ${UNLIMITED}`)
    .option('--reset', 'remove the stored retention, so that the one of the appending programs applies')
    .option('--yes', 'do not ask before entries may end sooner')
    .addHelpText('after', '\nExample:\n  kvorum log retention orders --keep 7d --max-entries 1000000')
    .action((name: string, { keep, maxEntries, reset, yes }: RetentionFlags) => {
      const given = {
        keepMs: keep === undefined ? undefined : parseKeepMs('--keep', keep),
        maxEntries: maxEntries === undefined ? undefined : parseMaxEntries('--max-entries', maxEntries),
      };
      const isGiven = keep !== undefined || maxEntries !== undefined;
      if (reset && isGiven) throw invalidArgument('give either --reset, or --keep and --max-entries');
      const show = (limits: Retention | undefined): void => {
        const retention = limits && shownRetention(limits);
        report({ retention }, retentionText(retention));
      };
      if (!reset && !isGiven) return withFigures(name, ({ retention }) => show(retention));
      const question = `This may delete entries of the log ${JSON.stringify(name)} at once.`;
      if (reset)
        return withLog(name, async (log) => {
          await confirm(question, yes);
          await log.setRetention(null);
          show((await log.stats())?.retention);
        });
      return withStore(globals(), async (store) => {
        const log = openLog(store, name);
        const stats = await log.stats();
        const retention = mergedRetention(stats?.retention, given);
        if (stats?.length && isShorter(retention, stats.retention ?? {})) await confirm(question, yes);
        await log.setRetention(retention);
        show(retention);
        if (stats === undefined && !globals().json) note(`created the log ${JSON.stringify(name)}`);
      });
    });

  command('drop', 'delete the entries, the retention and the positions of the consumers')
    .option('--yes', 'do not ask')
    .action((name: string, { yes }: { yes?: boolean }) =>
      withLog(name, async (log) => {
        await confirm(
          `This deletes the log ${JSON.stringify(name)}, with the positions of its consumers.`,
          yes,
        );
        await log.drop();
        report({ name }, 'dropped');
      }),
    );
}
