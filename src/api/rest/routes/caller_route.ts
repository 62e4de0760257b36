/** `GET /v1/whoami`: who the caller is, and which keys it may use. */
import * as z from 'zod';
import { compareKeys, keyAfter } from '../../../foundation/record.ts';
import { storedKey, USER_SPACE_END, userKey } from '../../../kv/model/keyspace.ts';
import type { CallOptions, Service } from '../../../service/service.ts';
import { component, count } from '../routing/components.ts';
import type { KeyRange } from '../routing/parameters.ts';
import { jsonRoute, type Route } from '../routing/route.ts';

const ALL_KEYS: KeyRange = { start: storedKey(new Uint8Array(0)), end: USER_SPACE_END };

interface Rights {
  readonly roles: readonly string[];
  /** Sorted, and neither overlapping nor adjacent. */
  readonly readable: readonly KeyRange[];
  readonly writable: readonly KeyRange[];
}

/**
 * Tells what is worth asking for. The service still decides on each call.
 * @throws KvError USER_EMPTY, UNAUTHENTICATED
 */
export async function rightsOf({ auth }: Service, options: CallOptions): Promise<Rights> {
  if (auth.isEnforced()) await auth.admit(options);
  const name = options.identity?.user;
  const roles = name ? (await auth.user(name, options)).roles : [];
  if (!name || roles.includes('root')) return { roles, readable: [ALL_KEYS], writable: [ALL_KEYS] };
  const grants = (await Promise.all(roles.map((role) => auth.role(role, options))))
    .flatMap((role) => role.grants)
    .sort((a, b) => compareKeys(a.key, b.key));
  const rangesOf = (kind: 'read' | 'write'): KeyRange[] => {
    const ranges: KeyRange[] = [];
    for (const { key: start, end = keyAfter(start) } of grants.filter((one) => one.kind.includes(kind))) {
      const last = ranges.at(-1);
      // The other key spaces hold the rights to administer.
      if (start[0] !== ALL_KEYS.start[0]) continue;
      if (last === undefined || compareKeys(last.end, start) < 0) ranges.push({ start, end });
      else if (compareKeys(last.end, end) < 0) ranges[ranges.length - 1] = { start: last.start, end };
    }
    return ranges;
  };
  return { roles, readable: rangesOf('read'), writable: rangesOf('write') };
}

const Range = component(
  'KeyRange',
  z.object({
    startBase64: z.string(),
    endBase64: z.string().describe('Exclusive. Empty if the range has no end.'),
  }),
);

const rangeJson = ({ start, end }: KeyRange): z.input<typeof Range> => ({
  startBase64: Buffer.from(userKey(start)).toString('base64'),
  endBase64: Buffer.from(userKey(end)).toString('base64'),
});

export const WHOAMI_ROUTE: Route = jsonRoute({
  operationId: 'whoAmI',
  method: 'GET',
  path: '/v1/whoami',
  summary: "Returns the caller's user, roles and key ranges.",
  answer: component(
    'Caller',
    z.object({
      user: z.string().describe('Empty if the caller needs no login.'),
      roles: z.array(z.string()),
      readable: z.array(Range),
      writable: z.array(Range),
      remainingMs: count.optional().describe('Time until the token expires.'),
    }),
  ),
  async handle({ api, options }) {
    const { roles, readable, writable } = await rightsOf(api.service, options);
    const { user = '', expiresAtMs = 0 } = options.identity ?? {};
    const remainingMs = Math.max(0, Math.floor(expiresAtMs - api.ports.clock.wallMs()));
    const ranges = { readable: readable.map(rangeJson), writable: writable.map(rangeJson) };
    return { user, roles, ...ranges, ...(expiresAtMs > 0 && { remainingMs }) };
  },
});
