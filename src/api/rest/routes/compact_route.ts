/** Compaction over HTTP: `POST /v1/compact`. */
import { flag, WriteResponse } from '../routing/components.ts';
import { wholeNumber } from '../routing/parameters.ts';
import { jsonRoute, type Route } from '../routing/route.ts';

export const COMPACT_ROUTE: Route = jsonRoute({
  operationId: 'compact',
  method: 'POST',
  path: '/v1/compact',
  summary: 'Drops the history before a revision.',
  query: {
    revision: wholeNumber.meta({ description: 'The first one that stays readable.', example: 1000 }),
    physical: flag.describe('Answers only when the node has flushed what there was.'),
  },
  answer: WriteResponse,
  async handle({ door, options, query }) {
    const { revision, physical = false } = query;
    return { revision: await door.service.compact({ revision, physical }, options) };
  },
});
