/**
 * Runs the logic of `store.increment` on the server, on top of the service.
 *
 * Invariant: increments are coalesced only within one identity, because permissions differ between
 * identities.
 */
import { type CounterStore, Counters } from '../../../client/increment.ts';
import { storedKeyOf } from '../../../client/requests/key_range.ts';
import { BYTES, entryOf } from '../../../client/requests/operations.ts';
import { txnBody, txnResponse } from '../../../client/requests/txn_form.ts';
import type { Limits } from '../../../config.ts';
import type { Identity } from '../../../security/identity.ts';
import { type Caller, callerOf, type DoorName } from '../../../service/caller.ts';
import type { Service } from '../../../service/service.ts';
import { NO_WRITE_ID } from '../../../wire/commands/write_id.ts';
import { write } from '../../write.ts';

export class DoorCounters {
  readonly #service: Service;
  readonly #limits: Limits;
  readonly #caller: Caller;
  readonly #anonymous: Counters;
  readonly #byIdentity = new WeakMap<Identity, Counters>();

  /**
   * Calls are attributed to `door` without a remote address, because one call may combine requests from
   * several connections.
   */
  constructor(service: Service, limits: Limits, door: DoorName = 'rest') {
    this.#caller = callerOf(door, {});
    this.#service = service;
    this.#limits = limits;
    this.#anonymous = this.#createCounters(undefined);
  }

  forIdentity(identity: Identity | undefined): Counters {
    if (identity === undefined) return this.#anonymous;
    const existing = this.#byIdentity.get(identity);
    if (existing !== undefined) return existing;
    const counters = this.#createCounters(identity);
    this.#byIdentity.set(identity, counters);
    return counters;
  }

  #createCounters(identity: Identity | undefined): Counters {
    const [service, limits, options] = [this.#service, this.#limits, { identity, caller: this.#caller }];
    const store: CounterStore = {
      async getEntry(key) {
        const newest = { level: 'linearizable', minRevision: 0, revision: 0 } as const;
        const { record } = await service.get(
          { key: storedKeyOf(key, limits.maxKeyBytes), ...newest },
          options,
        );
        return record && entryOf(record, BYTES);
      },
      async txn(request) {
        const command = { type: 'txn', id: NO_WRITE_ID, ...txnBody(request, BYTES, limits) } as const;
        return txnResponse(request, await write(service, command, 'txn', options), BYTES);
      },
    };
    return new Counters(store);
  }
}
