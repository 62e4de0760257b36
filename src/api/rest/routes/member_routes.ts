/**
 * REST routes for membership (`/v1/members`) and leadership transfer. docs/operations/membership.md describes
 * the procedures.
 */
import * as z from 'zod';
import { isAddress } from '../../../foundation/settings/config.ts';
import { isPeerAddress } from '../../../foundation/streams/address.ts';
import { component, count, flag, wholeNumber } from '../routing/components.ts';
import { jsonRoute, type Route } from '../routing/route.ts';

const MEMBERS = '/v1/members';
/** Unlike other flags, it is false without a value, because an unset variable must not stop the cluster. */
const FORCE = z
  .string()
  .transform((text): string | undefined => text || 'false')
  .pipe(flag)
  .optional()
  .meta({ type: 'boolean' });
const MEMBER = `${MEMBERS}/{id}`;
const PATH_PARAMS = { id: wholeNumber };

const PEER_ADDRESS_SYNTAX =
  'HOST:PORT or nats://NAME, several separated by commas, or that of a custom transport';
const peerAddress = z
  .string()
  .refine(isPeerAddress, PEER_ADDRESS_SYNTAX)
  .describe(`Peer address: ${PEER_ADDRESS_SYNTAX}.`);
const clientAddress = z.string().refine(isAddress, 'HOST:PORT').describe('Client address: HOST:PORT.');
const leader = count.describe("The leader's ID, or 0 if unknown.");

const Member = component(
  'Member',
  z.object({
    id: count,
    peerAddress: z.string(),
    clientAddress: z.string(),
    role: z.enum(['voter', 'learner']),
    leader: z.boolean(),
    matchIndex: count
      .optional()
      .describe("The member's last replicated log index. Only the leader reports it."),
  }),
);
const clusterId = z.string().describe('The 64-bit cluster ID in decimal.');
const Members = component('Members', z.object({ clusterId, leader, members: z.array(Member) }));

export const MEMBER_ROUTES: readonly Route[] = [
  jsonRoute({
    operationId: 'listMembers',
    method: 'GET',
    path: MEMBERS,
    summary: 'Lists the members of the cluster.',
    isOpen: true,
    answer: Members,
    handle: ({ api, options }) => api.service.members(options),
  }),
  jsonRoute({
    operationId: 'addMember',
    method: 'POST',
    path: MEMBERS,
    summary: 'Adds a member as a learner.',
    body: component('NewMember', z.strictObject({ peerAddress, clientAddress })),
    answer: component('AddedMember', z.object({ id: count, clusterId, members: z.array(Member) })),
    handle: ({ api, options, body }) => api.service.memberAdd(body, options),
  }),
  jsonRoute({
    operationId: 'promoteMember',
    method: 'POST',
    path: `${MEMBER}/promote`,
    summary: 'Promotes a learner to a voter once it has caught up.',
    inPath: PATH_PARAMS,
    answer: Members,
    handle: ({ api, options, path }) => api.service.memberPromote(path.id, options),
  }),
  jsonRoute({
    operationId: 'updateMember',
    method: 'PUT',
    path: MEMBER,
    summary: 'Updates the address of a member.',
    inPath: PATH_PARAMS,
    body: component(
      'MovedMember',
      z.strictObject({ peerAddress: peerAddress.optional(), clientAddress: clientAddress.optional() }),
    ),
    answer: Members,
    handle: ({ api, options, path, body }) => api.service.memberUpdate(path.id, body, options),
  }),
  jsonRoute({
    operationId: 'removeMember',
    method: 'DELETE',
    path: MEMBER,
    summary: 'Removes a member, unless the remaining voters would have no working majority.',
    inPath: PATH_PARAMS,
    query: { force: FORCE.describe('Removes the member even if that stops the cluster.') },
    answer: Members,
    handle: ({ api, options, path: { id }, query }) =>
      api.service.memberRemove(query.force ? { id, force: true } : id, options),
  }),
  jsonRoute({
    operationId: 'moveLeader',
    method: 'POST',
    path: '/v1/leader',
    summary: 'Transfers leadership to another member.',
    query: {
      to: wholeNumber.optional().describe('ID of the target member. By default the leader chooses one.'),
    },
    answer: component('Leader', z.object({ leader })),
    handle: async ({ api, options, query }) => ({
      leader: await api.service.moveLeader(query.to ?? 0, options),
    }),
  }),
];
