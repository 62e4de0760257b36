/** REST routes for write sessions. The session id is the first part of an `Idempotency-Key`. */
import * as z from 'zod';
import { write } from '../../write.ts';
import { component, count, WriteResponse, wholeNumber } from '../routing/components.ts';
import { jsonRoute, type Route } from '../routing/route.ts';

const SESSIONS = '/v1/sessions';

export const SESSION_ROUTES: readonly Route[] = [
  jsonRoute({
    operationId: 'openSession',
    method: 'POST',
    path: SESSIONS,
    summary: 'Opens a session for idempotent writes.',
    answer: component('Session', z.object({ session: count })),
    async handle({ api, options }) {
      const { session } = await write(api.service, { type: 'openSession' }, 'session', options);
      return { session };
    },
  }),
  jsonRoute({
    operationId: 'closeSession',
    method: 'DELETE',
    path: `${SESSIONS}/{session}`,
    summary: 'Closes a session and discards its cached responses.',
    inPath: { session: wholeNumber },
    answer: WriteResponse,
    async handle({ api, options, path: { session } }) {
      const { revision } = await write(api.service, { type: 'closeSession', session }, 'done', options);
      return { revision };
    },
  }),
];
