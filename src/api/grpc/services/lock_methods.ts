/**
 * etcd's Lock service, which runs the client-side lock recipe on the server. The client keeps its own lease
 * alive.
 */

import type { Ports } from '../../../foundation/ports.ts';
import { userKey } from '../../../kv/model/keyspace.ts';
import { NO_WRITE_ID } from '../../../wire/commands/write_id.ts';
import { write } from '../../write.ts';
import { LockRequest, LockResponse, UnlockRequest, UnlockResponse } from '../messages/lease.ts';
import { type ServiceTable, unary } from '../method.ts';
import { callOptionsOf, type EtcdContext, ResponseHeaders, storedKeyOf } from './context/etcd_context.ts';
import { contenderOf, recipeError } from './recipe_calls.ts';

const NO_BYTES = new Uint8Array(0);

export function lockService({ service }: EtcdContext, ports: Ports): ServiceTable {
  const headers = new ResponseHeaders(service);
  return {
    name: 'v3lockpb.Lock',
    methods: [
      unary('Lock', LockRequest, LockResponse, async ({ name, lease }, call) => {
        headers.requireLeader(call);
        try {
          const entry = await contenderOf(service, ports, call).acquire(name, lease, NO_BYTES);
          return { header: headers.header(), key: userKey(entry.key) };
        } catch (error) {
          throw recipeError(error, 'mutex: session is expired');
        }
      }),
      unary('Unlock', UnlockRequest, UnlockResponse, async ({ key: given }, call) => {
        headers.requireLeader(call);
        const key = storedKeyOf(given);
        const operation = { type: 'delete' as const, key, end: undefined, prevKv: false };
        const command = { type: 'write', id: NO_WRITE_ID, operation } as const;
        const result = await write(service, command, 'delete', callOptionsOf(service, call));
        return { header: headers.header(result.revision) };
      }),
    ],
  };
}
