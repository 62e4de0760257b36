/**
 * REST routes that inspect and manage the queues of `kvorum/queue`. They run the queue's own code, which is
 * loaded on first use.
 *
 * Invariant: every read and write is a service call in the caller's name, so rights on keys apply.
 */
import * as z from 'zod';
import type { Store } from '../../../client/types/store_types.ts';
import { bufferOf } from '../../../foundation/byte_views.ts';
import { invalidArgument, KvError, shortened } from '../../../foundation/errors.ts';
import { copyWithValue, type StoredRecord } from '../../../foundation/record.ts';
import { userKey } from '../../../kv/model/keyspace.ts';
import type { Queue } from '../../../layers/queue.ts';
import { jobKeyOf } from '../../../wire/queue/job_keys.ts';
import { storeAs } from '../routing/caller_store.ts';
import { component, count } from '../routing/components.ts';
import { nameInPath, pageLimit } from '../routing/parameters.ts';
import { jsonRoute, type Method, type Route, type RoutedRequest } from '../routing/route.ts';
import { rightsOf } from './caller_route.ts';

type Request = Pick<RoutedRequest, 'api' | 'options'>;

export const QUEUE = '/v1/queues/{queue}';
const MAX_PAGE_ITEMS = 100;
const DEFAULT_PAGE_ITEMS = 20;
const MAX_PAYLOAD_LENGTH = 2_000;
/** Enough of each end of a payload for the shortened text, at up to 3 bytes a character. */
const PREVIEW_END_BYTES = 2 * MAX_PAYLOAD_LENGTH;
/** The largest state is a dead job's, whose texts have 6,000 characters of up to 6 bytes. */
const MAX_STATE_BYTES = 40 * 1024;
const PAGE_QUERY = {
  limit: pageLimit(MAX_PAGE_ITEMS).describe(`Default: ${DEFAULT_PAGE_ITEMS}.`),
  cursor: z.string().optional().describe('The cursor of the previous page.'),
};

const cursor = z.string().optional().describe('Present if more may follow.');
const Counts = z.object({
  name: z.string(),
  ready: count,
  delayed: count,
  active: count,
  dead: count,
  paused: z.literal(true).optional(),
});
const Job = z.object({
  id: z.string(),
  attempts: count,
  payload: z.string().describe(`JSON text, shortened to ${MAX_PAYLOAD_LENGTH} characters.`),
});
const Failure = z.object({
  error: z.string(),
  stack: z.string().optional(),
  cause: z.string().optional(),
  failedAtMs: count,
});
const state = z.enum(['ready', 'delayed', 'active', 'dead']);
const Paused = component('Paused', z.object({ paused: z.boolean() }));
export const JobMoved = component('JobMoved', z.object({ id: z.string() }));

/** Returns a store that acts in the caller's name, and shows payloads shortened. */
export function storeOf(call: Request): Promise<Store> {
  // The queue reads payloads with `get`, and nothing else.
  const shown = (record: StoredRecord): StoredRecord =>
    jobKeyOf(record.key, '')?.section === 'value' ? withPreview(record) : checkedState(record);
  return storeAs(call, { ofGet: shown, ofScan: checkedState });
}

async function queueOf(call: Request, name: string) {
  const { queue } = await import('../../../layers/queue.ts');
  return queue<string | undefined>(await storeOf(call), name);
}

/** Replaces a payload with its shortened text as a JSON string. Parsed, it could take 30 times its size. */
function withPreview(record: StoredRecord): StoredRecord {
  const bytes = bufferOf(record.value);
  const text =
    bytes.length <= 2 * PREVIEW_END_BYTES
      ? bytes.toString()
      : bytes.toString('utf8', 0, PREVIEW_END_BYTES) +
        bytes.toString('utf8', bytes.length - PREVIEW_END_BYTES);
  return copyWithValue(record, Buffer.from(JSON.stringify(shortened(text, MAX_PAYLOAD_LENGTH))));
}

/** @throws KvError INVALID_ARGUMENT if the value is too large to be a job's state */
function checkedState(record: StoredRecord): StoredRecord {
  if (record.value.length <= MAX_STATE_BYTES) return record;
  throw invalidArgument(
    `a key of the queue holds ${record.value.length} bytes instead of a job's state: the queue did not write it`,
  );
}

const withText = <T extends { readonly payload: string | undefined }>(job: T) => ({
  ...job,
  payload: job.payload ?? 'null',
});

const countsOf = async (name: string, queue: Queue<string | undefined>): Promise<z.input<typeof Counts>> => ({
  name,
  ...(await queue.length()),
  paused: (await queue.isPaused()) || undefined,
});

const pauseRoute = (verb: 'pause' | 'resume', summary: string): Route =>
  jsonRoute({
    operationId: `${verb}Queue`,
    method: 'POST',
    path: `${QUEUE}/${verb}`,
    summary,
    inPath: { queue: nameInPath },
    answer: Paused,
    async handle(call) {
      await (await queueOf(call, call.path.queue))[verb]();
      return { paused: verb === 'pause' };
    },
  });

function deadJobRoute(move: 'retryDead' | 'deleteDead', method: Method, end: string, summary: string): Route {
  return jsonRoute({
    operationId: `${move}Job`,
    method,
    path: `${QUEUE}/dead/{job}${end}`,
    summary,
    inPath: { queue: nameInPath, job: nameInPath },
    answer: JobMoved,
    async handle(call) {
      const { queue, job } = call.path;
      if (await (await queueOf(call, queue))[move](job)) return { id: job };
      throw new KvError(
        'NOT_FOUND',
        `the queue ${JSON.stringify(queue)} has no dead job ${JSON.stringify(job)}`,
      );
    },
  });
}

export const QUEUE_ROUTES: readonly Route[] = [
  jsonRoute({
    operationId: 'listQueues',
    method: 'GET',
    path: '/v1/queues',
    summary: 'Lists the queues that the caller may read, with their counts by state.',
    query: PAGE_QUERY,
    answer: component('Queues', z.object({ queues: z.array(Counts), cursor })),
    async handle(call) {
      const { limit = DEFAULT_PAGE_ITEMS, cursor: after } = call.query;
      const { queueNames } = await import('../../../layers/queue/reads.ts');
      const { readable } = await rightsOf(call.api.service, call.options);
      const within = readable.map(({ start, end }) => ({ start: userKey(start), end: userKey(end) }));
      const { names, cursor } = await queueNames(await storeOf(call), limit, after, within);
      const queues = [];
      for (const name of names) queues.push(await countsOf(name, await queueOf(call, name)));
      return { queues, cursor };
    },
  }),
  jsonRoute({
    operationId: 'getQueue',
    method: 'GET',
    path: QUEUE,
    summary: 'Returns the counts of a queue, its next jobs, and a page of its dead jobs.',
    inPath: { queue: nameInPath },
    query: PAGE_QUERY,
    answer: component(
      'Queue',
      Counts.extend({
        waitingJobs: z.array(Job),
        deadJobs: z.array(Job.extend(Failure.shape)),
        cursor,
      }),
    ),
    async handle(call) {
      const { limit = DEFAULT_PAGE_ITEMS, cursor: after } = call.query;
      const name = call.path.queue;
      const queue = await queueOf(call, name);
      const counts = await countsOf(name, queue);
      const waitingJobs = (await queue.peek({ limit })).map(withText);
      const { entries, cursor } = await queue.deadLetters({ limit, cursor: after });
      return { ...counts, waitingJobs, deadJobs: entries.map(withText), cursor };
    },
  }),
  jsonRoute({
    operationId: 'listJobs',
    method: 'GET',
    path: `${QUEUE}/jobs`,
    summary: 'Lists a page of the jobs of one state.',
    isStrict: true,
    inPath: { queue: nameInPath },
    query: { ...PAGE_QUERY, state: state.meta({ example: 'ready' }) },
    answer: component(
      'Jobs',
      z.object({
        jobs: z.array(
          Job.extend({
            state,
            priority: z.int(),
            runAtMs: count.optional(),
            claimedUntilMs: z.number().optional(),
            ...Failure.partial().shape,
          }),
        ),
        cursor,
      }),
    ),
    async handle(call) {
      const { limit = DEFAULT_PAGE_ITEMS, cursor: after, state } = call.query;
      const { entries, cursor } = await (await queueOf(call, call.path.queue)).list({
        state,
        limit,
        cursor: after,
      });
      return { jobs: entries.map(withText), cursor };
    },
  }),
  jsonRoute({
    operationId: 'cancelJob',
    method: 'DELETE',
    path: `${QUEUE}/jobs/{job}`,
    summary: 'Deletes a job that is not running.',
    inPath: { queue: nameInPath, job: nameInPath },
    answer: JobMoved,
    async handle(call) {
      const { job } = call.path;
      const queue = await queueOf(call, call.path.queue);
      if (await queue.cancel(job)) return { id: job };
      if ((await queue.get(job)) === undefined)
        throw new KvError('NOT_FOUND', `there is no job ${JSON.stringify(job)}; it may have run meanwhile`);
      throw invalidArgument(`the job ${JSON.stringify(job)} is running, and was not cancelled`);
    },
  }),
  jsonRoute({
    operationId: 'listSchedules',
    method: 'GET',
    path: `${QUEUE}/schedules`,
    summary: 'Lists the schedules of a queue, without their payloads.',
    inPath: { queue: nameInPath },
    answer: component(
      'Schedules',
      z.object({
        schedules: z.array(
          z.object({
            name: z.string(),
            everyMs: count.optional(),
            cron: z.string().optional(),
            timeZone: z.string().optional(),
            nextRunMs: count.optional(),
            lastRunMs: count.optional(),
          }),
        ),
      }),
    ),
    async handle(call) {
      const all = await (await queueOf(call, call.path.queue)).schedules();
      return {
        schedules: all.map(({ name, everyMs, cron, timeZone, nextRunMs, lastRunMs }) => ({
          name,
          everyMs,
          cron,
          timeZone,
          nextRunMs,
          lastRunMs,
        })),
      };
    },
  }),
  pauseRoute('pause', 'Stops the claims of all workers.'),
  pauseRoute('resume', 'Lets workers claim again.'),
  jsonRoute({
    operationId: 'retryAllDeadJobs',
    method: 'POST',
    path: `${QUEUE}/retry`,
    summary: 'Makes every dead job ready again, in batches.',
    inPath: { queue: nameInPath },
    answer: component('Retried', z.object({ retried: count })),
    handle: async (call) => ({ retried: await (await queueOf(call, call.path.queue)).retryAllDead() }),
  }),
  deadJobRoute('retryDead', 'POST', '/retry', 'Makes a dead job ready again, with no attempts used.'),
  deadJobRoute('deleteDead', 'DELETE', '', 'Deletes a dead job and its payload.'),
];
