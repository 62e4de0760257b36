/** A node in memory with known contents, and a description of all that a call can change in it. */

import { createStore } from '../../../src/client/store.ts';
import type { Channel } from '../../../src/client/types/channel.ts';
import type { Store } from '../../../src/client/types/store_types.ts';
import { EmbeddedChannel } from '../../../src/embedded/embedded_channel.ts';
import { KvError } from '../../../src/foundation/errors.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import { parseConfig } from '../../../src/foundation/settings/config.ts';
import type { LocalService } from '../../../src/service/service.ts';
import { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { startSingleNode } from '../../node/single_node.ts';

export const LEASE = 7n;
/** In the order of their writes, from revision 2 on. */
const WRITES = { a: '1', 'p/3': 'x', 'p/1': 'first', 'p/2': 'y', z: '9' };
/** Fields whose effect only a cluster or a disk shows. Other tests show it; here they must reach the node. */
const NODE_FIELDS = ['level', 'physical'];

export async function fill(store: Store<string, unknown, unknown>): Promise<void> {
  for (const [key, value] of Object.entries(WRITES)) await store.put(key, value);
  await store.put('p/1', 'z');
  await store.leases.grant({ id: LEASE, ttlMs: 600_000 });
  await store.put('leased', 'v', { lease: LEASE });
}

export interface World extends AsyncDisposable {
  readonly store: Store;
  readonly service: LocalService;
  readonly limits: ReturnType<typeof parseConfig>['limits'] & { readonly strict: boolean };
  /** From now on a call fails with TIMEOUT if it has a timeout, and otherwise never ends. */
  stall(): void;
  /** Describes the outcome of a call and the state after it. */
  observe(call: () => unknown): Promise<string>;
}

export async function startWorld(strict = false): Promise<World> {
  const { node, store: direct } = await startSingleNode(new MemoryDisk());
  await fill(direct);
  await direct.auth.addUser('u', undefined);
  await direct.auth.addRole('r');
  await direct.auth.grant('r', 'read', { end: 'zz', start: '' });
  let reached: unknown[] = [];
  let isStalled = false;
  const service = intercepted(node.service, (args, proceed) => {
    reached.push(...NODE_FIELDS.map((name) => Object(args[0])[name]).filter((one) => one !== undefined));
    return proceed();
  });
  const channel = intercepted<Channel>(new EmbeddedChannel(service, () => node.stop()), (args, proceed) => {
    if (!isStalled || args.length === 0) return proceed();
    if (Object(args[1]).timeoutMs ?? Object(args.at(-1)).timeoutMs) throw new KvError('TIMEOUT', 'stalled');
    return new Promise(() => undefined);
  });
  const limits = { ...parseConfig({}).limits, strict };
  const store = createStore({ channel, limits, ports: realPorts(), maxSessionResults: 1 });
  return {
    ...{ store, service, limits },
    stall: () => {
      isStalled = true;
    },
    async observe(call) {
      reached = [];
      const outcome = await outcomeOf(call);
      const state = [await direct.range(), await direct.auth.role('r'), await direct.maintenance.quotas()];
      const oldest = await outcomeOf(() => direct.get('a', { revision: 2 }));
      return `${outcome} ${[...new Set(reached)]} ${textOf(state)} ${oldest}`;
    },
    [Symbol.asyncDispose]: () => store.close(),
  };
}

/** Returns a call's result as text, or its error code. */
export async function outcomeOf(call: () => unknown): Promise<string> {
  try {
    return textOf(await call());
  } catch (error) {
    if (error instanceof KvError) return error.code;
    throw error;
  }
}

/** Leaves out what differs from run to run. */
function textOf(value: unknown): string {
  return JSON.stringify([value], (name, one: unknown) => {
    if (name === 'expiresAtMs') return one !== undefined;
    if (name === 'remainingMs' || name === 'counted') return undefined;
    return typeof one === 'bigint' ? String(one) : one;
  });
}

/** Passes every call of `target` and of its parts through `around`. */
function intercepted<T extends object>(
  target: T,
  around: (args: unknown[], proceed: () => unknown) => unknown,
): T {
  return new Proxy(target, {
    get(_, name) {
      const member: unknown = Reflect.get(target, name);
      // A read with default options carries no level.
      if (name === 'getValue') return undefined;
      if (typeof member === 'function')
        return (...args: unknown[]) => around(args, () => Reflect.apply(member, target, args));
      return typeof member === 'object' && member !== null ? intercepted(member, around) : member;
    },
  });
}

/** Returns the items of an iterable, at most `limit` of them. */
export async function itemsOf<T>(items: AsyncIterable<T> | Iterable<T>, limit = 100): Promise<T[]> {
  const all: T[] = [];
  for await (const item of items) if (all.push(item) === limit) break;
  return all;
}
