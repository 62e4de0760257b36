/**
 * REST routes for membership (`/v1/members`) and leadership transfer. docs/operations/membership.md describes
 * the procedures.
 */
import * as z from 'zod';
import { isPeerAddress } from '../../../foundation/address.ts';
import { isAddress } from '../../../foundation/settings/config.ts';
import { component, count } from '../routing/components.ts';
import { wholeNumber } from '../routing/parameters.ts';
import { jsonRoute, type Route } from '../routing/route.ts';

const MEMBERS = '/v1/members';
const MEMBER = `${MEMBERS}/{id}`;
const PATH_PARAMS = { id: wholeNumber };

const PEER_ADDRESS_SYNTAX = 'HOST:PORT or nats://NAME, several separated by commas';
const peerAddress = z
  .string()
  .refine(isPeerAddress, PEER_ADDRESS_SYNTAX)
  .describe(`${PEER_ADDRESS_SYNTAX}, for the other members.`);
const clientAddress = z.string().refine(isAddress, 'HOST:PORT').describe('HOST:PORT, for clients.');
const leader = count.describe('0: not known.');

const Member = component(
  'Member',
  z.object({
    id: count,
    peerAddress: z.string(),
    clientAddress: z.string(),
    role: z.enum(['voter', 'learner']),
    leader: z.boolean(),
    matchIndex: count.optional().describe('How far its log is; only the leader knows.'),
  }),
);
const clusterId = z.string().describe('Decimal, 64 bits.');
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
    summary: 'Adds a member that has no vote yet.',
    body: component('NewMember', z.strictObject({ peerAddress, clientAddress })),
    answer: component('AddedMember', z.object({ id: count, clusterId, members: z.array(Member) })),
    handle: ({ api, options, body }) => api.service.memberAdd(body, options),
  }),
  jsonRoute({
    operationId: 'promoteMember',
    method: 'POST',
    path: `${MEMBER}/promote`,
    summary: 'Gives a member a vote, once it has caught up.',
    inPath: PATH_PARAMS,
    answer: Members,
    handle: ({ api, options, path }) => api.service.memberPromote(path.id, options),
  }),
  jsonRoute({
    operationId: 'updateMember',
    method: 'PUT',
    path: MEMBER,
    summary: 'Tells the others where a member is reached from now on.',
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
    summary: 'Removes a member.',
    inPath: PATH_PARAMS,
    answer: Members,
    handle: ({ api, options, path }) => api.service.memberRemove(path.id, options),
  }),
  jsonRoute({
    operationId: 'moveLeader',
    method: 'POST',
    path: '/v1/leader',
    summary: 'Hands leadership over.',
    query: { to: wholeNumber.optional().describe('A member; missing: the leader chooses.') },
    answer: component('Leader', z.object({ leader })),
    handle: async ({ api, options, query }) => ({
      leader: await api.service.moveLeader(query.to ?? 0, options),
    }),
  }),
];
