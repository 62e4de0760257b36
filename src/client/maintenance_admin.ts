/** The public maintenance API, shared by the embedded store and the cluster client. */

import { KvError } from '../foundation/errors.ts';
import type { Ports } from '../foundation/ports.ts';
import { userKey } from '../kv/model/keyspace.ts';
import { storedPrefixOf } from './requests/key_range.ts';
import { describe } from './requests/known_options.ts';
import { checkRevision } from './requests/operations.ts';
import type { CallByName, ChannelOptions } from './types/channel.ts';
import type {
  AlarmOf,
  HashComparison,
  NodeHash,
  Quota,
  QuotaSettings,
  ReclaimOptions,
  ReclaimResult,
  StoreAlarm,
  StoreMaintenance,
} from './types/maintenance_types.ts';
import type { AnyKey } from './types/store_types.ts';

const NO_OPTIONS: ChannelOptions = {};

export class MaintenanceAdmin implements StoreMaintenance {
  readonly #call: CallByName;
  readonly #ports: Ports;

  constructor(call: CallByName, ports: Ports) {
    this.#call = call;
    this.#ports = ports;
  }

  async compact(
    revision: number,
    options: ChannelOptions & { readonly physical?: boolean | undefined } = NO_OPTIONS,
  ): Promise<number> {
    checkNonNegativeInt('revision', revision);
    return this.#call('compact', [{ revision, physical: options.physical ?? false }], options);
  }

  async reclaim(options: ReclaimOptions = NO_OPTIONS): Promise<ReclaimResult> {
    const { ReclaimRun } = await import('./reclaim_run.ts');
    return new ReclaimRun(this.#call, this.#ports, options).result();
  }

  hash(options: ChannelOptions = NO_OPTIONS): Promise<HashComparison> {
    return this.#call('clusterHash', [], options);
  }

  nodeHash(
    options: ChannelOptions & {
      readonly revision?: number | undefined;
      readonly compactRevision?: number | undefined;
    } = NO_OPTIONS,
  ): Promise<NodeHash> {
    const revision = checkRevision(options.revision, 'revision');
    const compactRevision = checkRevision(options.compactRevision, 'compactRevision');
    return this.#call('hash', [{ revision, compactRevision }], options);
  }

  async alarms(options: ChannelOptions = NO_OPTIONS): Promise<readonly StoreAlarm[]> {
    return (await this.#call('alarms', [], options)).alarms;
  }

  async changeAlarm(
    action: 'raise' | 'clear',
    { type, member }: AlarmOf,
    options: ChannelOptions = NO_OPTIONS,
  ): Promise<StoreAlarm | undefined> {
    if (action !== 'raise' && action !== 'clear')
      throw new KvError('INVALID_ARGUMENT', `the action is ${String(action)}, allowed: raise, clear`);
    if (type !== 'nospace' && type !== 'corrupt')
      throw new KvError('INVALID_ARGUMENT', `the alarm is ${String(type)}, allowed: nospace, corrupt`);
    checkNonNegativeInt('member', member);
    // A manually raised alarm stays active until an operator clears it.
    const { alarms } = await this.#call('changeAlarm', [action, { type, member, byNode: false }], options);
    return alarms[0];
  }

  async quotas(options: ChannelOptions = NO_OPTIONS): Promise<Quota[]> {
    const { quotas } = await this.#call('quotas.list', [], options);
    return quotas.map((quota) => ({ ...quota, prefix: Buffer.from(userKey(quota.prefix)) }));
  }

  async setQuota(
    prefix: AnyKey,
    settings: QuotaSettings,
    options: ChannelOptions = NO_OPTIONS,
  ): Promise<number> {
    const { maxBytes = 0, maxKeys = 0, maxRequestsPerSecond = 0 } = settings;
    const limits = { maxBytes, maxKeys, maxRequestsPerSecond };
    for (const [name, limit] of Object.entries(limits)) checkNonNegativeInt(name, limit);
    return this.#call('quotas.set', [storedPrefixOf(prefix), limits], options);
  }

  async removeQuota(prefix: AnyKey, options: ChannelOptions = NO_OPTIONS): Promise<number> {
    return this.#call('quotas.remove', [storedPrefixOf(prefix)], options);
  }
}

function checkNonNegativeInt(name: string, value: number): void {
  if (Number.isSafeInteger(value) && value >= 0) return;
  throw new KvError('INVALID_ARGUMENT', `${name} is ${describe(value)}, allowed: whole numbers from 0`);
}
