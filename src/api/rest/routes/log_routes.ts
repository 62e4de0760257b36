/**
 * REST routes that inspect and manage the logs of `kvorum/log`. They run the log's own code, which is loaded
 * on first use.
 *
 * Invariants:
 * - Every read and write is a service call in the caller's name, so rights on keys apply.
 * - Entries pass through as text, so numbers keep all their digits.
 */
import * as z from 'zod';
import { checkValue } from '../../../client/requests/operations.ts';
import type { Store } from '../../../client/types/store_types.ts';
import { tryDecodeUtf8 } from '../../../foundation/encoding/byte_views.ts';
import { invalidArgument } from '../../../foundation/errors.ts';
import { nextTurn, type TurnShare } from '../../../foundation/pacing/turns.ts';
import { userKey } from '../../../kv/model/keyspace.ts';
import type { OpenedLog } from '../../../layers/log/open_log.ts';
import { MAX_PAYLOAD_LENGTH } from '../../../layers/queue/reports/queue_names.ts';
import { isJsonByTokens } from '../../../wire/bytes/json_outline.ts';
import { sendBody } from '../../http/body_writer.ts';
import type { LogFigures, UnreadableLog } from '../../log_figures.ts';
import { parseKeepMs, parseMaxEntries, UNLIMITED } from '../../retention_text.ts';
import { storeAs } from '../routing/caller_store.ts';
import { component, count, flag } from '../routing/components.ts';
import { boundedPlainView, type Hold, parsedBytesOf, withHeapShare } from '../routing/heap_share.ts';
import { jsonDocument } from '../routing/json_body.ts';
import { pageLimit } from '../routing/parameters.ts';
import { JSON_TYPE, jsonRoute, type Route, type RoutedRequest, route } from '../routing/route.ts';
import { rightsOf } from './caller_route.ts';
import { jobInPath } from './queue_routes.ts';

const LOG = '/v1/logs/{log}';
/** The name of a log follows the rules of a job's id. */
const IN_PATH = { log: jobInPath };
const DEFAULT_PAGE_LOGS = 20;
/** An entry is held as text, in the joined text, and as bytes. */
const HEAP_BYTES_PER_BYTE = 5;
const FROM_PROGRAM = 'use the log from a program, or give the node a larger heap';

const Retention = component(
  'LogRetention',
  z.object({
    keepMs: count.optional().describe('Absent if entries do not end by age.'),
    maxEntries: count.optional().describe('Absent if entries do not end by number.'),
  }),
);
const Log = component(
  'Log',
  z.object({
    name: z.string(),
    length: count.describe('The entries that have not ended.'),
    retention: Retention.optional().describe('Absent for an empty log without a stored retention.'),
    consumers: z.array(
      z.object({
        name: z.string(),
        position: z.string().describe('That of the last entry which it has handled, or empty.'),
        lag: count.describe('The entries that it has yet to handle.'),
      }),
    ),
  }),
);
const Entries = component(
  'LogEntries',
  z.object({
    entries: z.array(
      z.object({
        position: z.string(),
        value: z.unknown().optional().describe('As it was appended. Absent with `preview`, or if damaged.'),
        preview: z.string().optional(),
        damaged: z.literal(true).optional().describe('The key holds no value of a log.'),
      }),
    ),
    more: z.boolean().describe('Whether more entries lie in this direction now.'),
  }),
);
const LogChanged = component('LogChanged', z.object({ name: z.string() }));

const loadTools = async () => ({
  ...(await import('../../log_figures.ts')),
  ...(await import('../../../layers/log/open_log.ts')),
});
type Tools = Awaited<ReturnType<typeof loadTools>> & {
  readonly store: Store;
  readonly hold: Hold;
  readonly turns: TurnShare;
};

function withLogs<T>(
  call: Pick<RoutedRequest, 'api' | 'options'>,
  remedy: string,
  work: (tools: Tools) => Promise<T>,
): Promise<T> {
  return withHeapShare(call, remedy, async (hold, turns) => {
    const { logChannel } = await import('../../log_channel.ts');
    let readBytes = 0;
    const charge = (value: Uint8Array): void => {
      const bytes = readBytes + parsedBytesOf(value);
      hold('records', bytes);
      readBytes = bytes;
    };
    const store = await storeAs(call, (channel) => logChannel(channel, turns, charge));
    return work({ ...(await loadTools()), store, hold, turns });
  });
}

const changeLog = (
  call: Omit<RoutedRequest, 'path'> & { readonly path: { readonly log: string } },
  change: (log: OpenedLog) => Promise<void>,
) =>
  withLogs(call, FROM_PROGRAM, async ({ store, openLog, hasLog, noLog }) => {
    const name = call.path.log;
    if (!(await hasLog(store, name))) throw noLog(name);
    await change(openLog(store, name));
    return { name };
  });

/** Returns the field of an entry that has its value, as JSON text. */
function valueField(stored: Uint8Array, isPlain: boolean | undefined): string {
  const { bytes, damage } = isPlain ? boundedPlainView(stored) : { bytes: stored, damage: undefined };
  const text = tryDecodeUtf8(bytes);
  return damage === undefined && text !== undefined && isJsonByTokens(bytes)
    ? `"value":${text}`
    : '"damaged":true';
}

export const LOG_ROUTES: readonly Route[] = [
  jsonRoute({
    operationId: 'listLogs',
    method: 'GET',
    path: '/v1/logs',
    summary: 'Lists the logs that the caller may read, with their consumers.',
    query: {
      limit: pageLimit(100).describe(`Default: ${DEFAULT_PAGE_LOGS}.`),
      cursor: z.string().optional().describe('The cursor of the previous page.'),
    },
    answer: component(
      'Logs',
      z.object({
        logs: z.array(Log),
        unreadableLogs: z
          .array(z.object({ name: z.string(), code: z.string(), problem: z.string() }))
          .optional()
          .describe('The logs of this page that are damaged, at their rate limit, or only partly readable.'),
        cursor: z.string().optional().describe('Present if more may follow.'),
      }),
    ),
    handle: (call) =>
      withLogs(call, 'ask for a lower limit', async ({ store, logFiguresOrProblemOf }) => {
        const { layerNames } = await import('../../../layers/layer_names.ts');
        const { limit = DEFAULT_PAGE_LOGS, cursor: after } = call.query;
        const { readable } = await rightsOf(call.api.service, call.options);
        const within = readable.map(({ start, end }) => ({ start: userKey(start), end: userKey(end) }));
        const { names, cursor } = await layerNames('log', store, limit, after, within);
        const logs: LogFigures[] = [];
        const unreadable: UnreadableLog[] = [];
        for (const name of names) {
          await nextTurn(call.api.ports.timers);
          const figures = await logFiguresOrProblemOf(store, name);
          if (figures === undefined) continue;
          if ('problem' in figures) unreadable.push(figures);
          else logs.push(figures);
        }
        return { logs, unreadableLogs: unreadable.length > 0 ? unreadable : undefined, cursor };
      }),
  }),
  jsonRoute({
    operationId: 'getLog',
    method: 'GET',
    path: LOG,
    summary: 'Returns the length and the retention of a log, and the lag of each consumer.',
    inPath: IN_PATH,
    answer: Log,
    handle: (call) =>
      withLogs(call, FROM_PROGRAM, async ({ store, logFiguresOf, noLog }) => {
        const figures = await logFiguresOf(store, call.path.log);
        if (figures === undefined) throw noLog(call.path.log);
        return figures;
      }),
  }),
  route({
    operationId: 'readLog',
    method: 'GET',
    path: `${LOG}/entries`,
    summary: 'Lists a page of the entries of a log.',
    inPath: IN_PATH,
    query: {
      after: z.string().optional().describe('A position. Fails with COMPACTED if a later entry has ended.'),
      before: z.string().optional().describe('A position.'),
      reverse: flag.describe('Newest first.'),
      limit: pageLimit(1_000).describe('Default: 100. Large entries come in smaller pages.'),
      plain: flag.describe('A value of richCodec() is returned as plain JSON, without its types.'),
      preview: flag.describe(`Returns plain JSON text, shortened to ${MAX_PAYLOAD_LENGTH} characters.`),
    },
    responses: [{ status: 200, description: 'Done', content: { [JSON_TYPE]: Entries } }],
    handle: (call) =>
      withLogs(call, 'ask for a lower limit', async (tools) => {
        const { store, hold, turns, openLog, pageOfLog, hasLog, noLog } = tools;
        const { previewOf } = await import('../../../layers/queue/reports/queue_view.ts');
        const { after, before, reverse, limit, plain, preview } = call.query;
        const { entries, more } = await pageOfLog(openLog(store, call.path.log), {
          after,
          before,
          reverse,
          limit,
        });
        if (entries.length === 0 && !(await hasLog(store, call.path.log))) throw noLog(call.path.log);
        if (!preview)
          hold('entries', HEAP_BYTES_PER_BYTE * entries.reduce((sum, { value }) => sum + value.length, 0));
        const texts: string[] = [];
        for (const { position, value } of entries) {
          const field = await turns.run(() =>
            preview ? `"preview":${JSON.stringify(previewOf(value))}` : valueField(value, plain),
          );
          texts.push(`{"position":${JSON.stringify(position)},${field}}`);
        }
        const body = Buffer.from(`{"entries":[${texts.join()}],"more":${more}}`);
        sendBody(call.answer, call.options.responseMemory, JSON_TYPE, body);
      }),
  }),
  jsonRoute({
    operationId: 'appendToLog',
    method: 'POST',
    path: `${LOG}/entries`,
    summary: 'Appends an entry, with the present retention of the log. Fails if the log has none.',
    inPath: IN_PATH,
    bytes: 'The value, as JSON',
    answer: component('Appended', z.object({ position: z.string() })),
    async handle(call) {
      checkValue(call.request.body, call.api.limits.maxValueBytes);
      const value = Buffer.from(await jsonDocument(call.request.body, call.api, call.answer));
      return withLogs(call, FROM_PROGRAM, async ({ store, turns, openLog }) => {
        // Every reader would fail on a wrapper that contradicts its content.
        const { damage } = await turns.run(() => boundedPlainView(value));
        if (damage !== undefined) throw damage;
        return { position: await openLog(store, call.path.log).append(value) };
      });
    },
  }),
  jsonRoute({
    operationId: 'setLogRetention',
    method: 'PUT',
    path: `${LOG}/retention`,
    summary:
      'Stores a retention, which ends entries at once if it is shorter. A limit that is not given stays.',
    inPath: IN_PATH,
    query: {
      keep: z
        .string()
        .transform((text) => parseKeepMs('keep', text))
        .optional()
        .meta({ description: `A duration with a unit, or \`${UNLIMITED}\`.`, example: '7d' }),
      maxEntries: z
        .string()
        .transform((text) => parseMaxEntries('maxEntries', text))
        .optional()
        .meta({ description: `A number, or \`${UNLIMITED}\`.`, example: '100000' }),
    },
    answer: Retention,
    handle: (call) =>
      withLogs(call, FROM_PROGRAM, async ({ store, openLog, mergedRetention, shownRetention }) => {
        const { keep: keepMs, maxEntries } = call.query;
        if (keepMs === undefined && maxEntries === undefined)
          throw invalidArgument('missing query parameter: add ?keep=7d or ?maxEntries=100000');
        const log = openLog(store, call.path.log);
        const retention = mergedRetention((await log.stats())?.retention, { keepMs, maxEntries });
        await log.setRetention(retention);
        return shownRetention(retention);
      }),
  }),
  jsonRoute({
    operationId: 'removeLogRetention',
    method: 'DELETE',
    path: `${LOG}/retention`,
    summary: 'Removes the stored retention, so that the one of the appending programs applies.',
    inPath: IN_PATH,
    answer: LogChanged,
    handle: (call) => changeLog(call, (log) => log.setRetention(null)),
  }),
  jsonRoute({
    operationId: 'dropLog',
    method: 'DELETE',
    path: LOG,
    summary:
      'Deletes the entries, the retention and the positions of the consumers. Repeat it after an error.',
    inPath: IN_PATH,
    answer: LogChanged,
    handle: (call) => changeLog(call, (log) => log.drop()),
  }),
];
