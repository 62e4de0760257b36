/** Counters over HTTP: `POST /v1/increment`. */
import * as z from 'zod';
import { decodeBase64 } from '../../base64.ts';
import { component, count, encoding } from '../routing/components.ts';
import { jsonRoute, type Route } from '../routing/route.ts';

const Increment = component(
  'Increment',
  z.strictObject({
    key: z.string(),
    keyEncoding: encoding,
    by: z.int().default(1),
    ttlMs: count
      .optional()
      .describe('The key expires after this time; 0: never. Needed where it expires already.'),
  }),
);

export const INCREMENT_ROUTE: Route = jsonRoute({
  operationId: 'increment',
  method: 'POST',
  path: '/v1/increment',
  summary: 'Adds to a whole number that stands as decimal text; a missing key counts as 0.',
  body: Increment,
  answer: component('Sum', z.object({ value: z.int().describe('After the addition.') })),
  async handle({ door, options, body }) {
    const { key, keyEncoding, by, ttlMs } = body;
    const bytes = keyEncoding === undefined ? Buffer.from(key) : decodeBase64('key', key);
    const counters = door.counters.forIdentity(options.identity);
    return { value: await counters.add(bytes, by, ttlMs) };
  },
});
