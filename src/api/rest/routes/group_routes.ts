/** REST routes that lead an operator from a queue's largest groups to their jobs, and to one job. */
import * as z from 'zod';
import type { Store } from '../../../client/types/store_types.ts';
import { KvError } from '../../../foundation/errors.ts';
import { DEFAULT_RULES } from '../../../layer_rules/queue/job_notes.ts';
import { component, count } from '../routing/components.ts';
import { nameInPath, pageLimit } from '../routing/parameters.ts';
import { withChargedStore } from '../routing/queue_store.ts';
import { jsonRoute, type Route } from '../routing/route.ts';
import { JobInfo, jobInPath, QUEUE, queueOf } from './queue_routes.ts';

const DEFAULT_PAGE_ITEMS = 20;
const PAGE_QUERY = {
  limit: pageLimit(100).describe(`Default: ${DEFAULT_PAGE_ITEMS}.`),
  cursor: z.string().optional().describe('The cursor of the previous page.'),
};
const cursor = z.string().optional().describe('Present if more may follow.');

const withText = <T extends { readonly payload: unknown }>(job: T) => ({
  ...job,
  payload: String(job.payload ?? null),
});

async function contextOf(store: Store, name: string) {
  const { QueueContext } = await import('../../../layers/queue/context.ts');
  return new QueueContext(store, name, DEFAULT_RULES);
}

export const GROUP_ROUTES: readonly Route[] = [
  jsonRoute({
    operationId: 'listLargestGroups',
    method: 'GET',
    path: `${QUEUE}/largest-groups`,
    summary: 'Lists a page of the groups, with the most jobs first. Each request reads all groups.',
    inPath: { queue: nameInPath },
    query: PAGE_QUERY,
    answer: component(
      'LargestGroups',
      z.object({
        groups: z.array(z.object({ name: z.string(), seated: z.array(z.string()), waiting: count })),
        total: count.describe('The number of groups on all pages.'),
        cursor,
      }),
    ),
    handle: (call) =>
      withChargedStore(call, 'list the groups by name', async ({ store, forget }) => {
        const { largestGroups } = await import('../../../layers/queue/group_reads.ts');
        const { limit = DEFAULT_PAGE_ITEMS, cursor } = call.query;
        const queue = await contextOf(store, call.path.queue);
        const { entries, ...rest } = await largestGroups(queue, { limit, cursor }, forget);
        return { groups: entries, ...rest };
      }),
  }),
  jsonRoute({
    operationId: 'listJobsOfGroup',
    method: 'GET',
    path: `${QUEUE}/groups/{group}/jobs`,
    summary: "Lists the jobs that have a group's seats, and a page of those that wait for one, in order.",
    inPath: { queue: nameInPath, group: jobInPath },
    query: PAGE_QUERY,
    answer: component('JobsOfGroup', z.object({ jobs: z.array(JobInfo), cursor })),
    handle: (call) =>
      withChargedStore(call, 'ask for a lower limit', async ({ store }) => {
        const { jobsOfGroup } = await import('../../../layers/queue/group_reads.ts');
        const { limit = DEFAULT_PAGE_ITEMS, cursor } = call.query;
        const page = await jobsOfGroup(await contextOf(store, call.path.queue), call.path.group, {
          limit,
          cursor,
        });
        return { jobs: page.entries.map(withText), cursor: page.cursor };
      }),
  }),
  jsonRoute({
    operationId: 'getJob',
    method: 'GET',
    path: `${QUEUE}/jobs/{job}`,
    summary: 'Returns a job that is waiting, running or dead.',
    inPath: { queue: nameInPath, job: jobInPath },
    answer: component('Job', JobInfo),
    async handle(call) {
      const job = await (await queueOf(call, call.path.queue)).get(call.path.job);
      if (job !== undefined) return withText(job);
      throw new KvError('NOT_FOUND', `there is no job ${JSON.stringify(call.path.job)}; it may be done`);
    },
  }),
];
