/**
 * The client workload of a chaos round. Each client is a real `connect` store that runs random operations in
 * a loop and records the results.
 *
 *   r/N      registers shared by all clients: get, put, delete, compare-and-set; a key is retired
 *            after MAX_OPERATIONS operations or MAX_UNKNOWN unknown outcomes
 *   g/N/abc  groups of three keys, always written together by conditional transactions or batches
 *   a/C/N    written once by one client; an acknowledged write must never be lost
 *   t/N      keys with a TTL
 *   f/N      larger filler values that force log truncation and table flushes
 */
import type { Store } from '../../../src/client/types/store_types.ts';
import type { Level, OperationRecord, Step } from '../../sim/harness/events/observations.ts';
import type { SeededRandom } from '../../support/random.ts';
import { sleep } from '../../support/waiting.ts';
import { type CallTrace, RecordedStore } from './recorded_store.ts';
import type { Recorder } from './recorder.ts';

const REGISTERS = 5;
const MAX_OPERATIONS = 160;
const MAX_UNKNOWN = 6;
const TIMEOUT_MS = 1_500;
const GROUP_KEYS = ['a', 'b', 'c'] as const;
const FINAL_READ_TIMEOUT_MS = 30_000;
export const MAX_TTL_MS = 4_000;

type CallResult = Omit<Parameters<Recorder['ok']>[1], 'revision'>;

interface Register {
  readonly key: string;
  operations: number;
  unknown: number;
  lastSeen: string | undefined;
}

/** Runs the clients of a round and holds their shared state. */
export class Workload {
  readonly recorder: Recorder;
  readonly names: readonly string[];
  readonly #random: SeededRandom;
  readonly #endpoints: () => readonly string[];
  readonly #registers: Register[] = [];
  readonly #stores: RecordedStore[] = [];
  readonly #successes: number[];
  readonly #seenRevisions: number[] = [];
  #registerCount = 0;
  #ttlKeyCount = 0;
  #groupCount = 0;
  #running = true;
  #done: Promise<unknown> = Promise.resolve();

  constructor(recorder: Recorder, clients: number, random: SeededRandom, endpoints: () => readonly string[]) {
    this.recorder = recorder;
    this.#random = random;
    this.#endpoints = endpoints;
    this.names = Array.from({ length: clients }, (_, i) => `client-${i + 1}`);
    this.#successes = this.names.map(() => 0);
  }

  async start(): Promise<void> {
    for (const name of this.names)
      this.#stores.push(await RecordedStore.connect(this.#endpoints(), name, TIMEOUT_MS));
    this.#done = Promise.all(this.names.map((_, client) => this.#loop(client)));
    this.#done.catch(() => undefined);
  }

  /** The number of successful calls per client. */
  get successes(): readonly number[] {
    return this.#successes;
  }

  /** Stops issuing calls and waits for those in flight. */
  async stop(): Promise<void> {
    this.#running = false;
    await this.#done;
  }

  /** Reads every register a final time, so that a lost acknowledged write shows in the history. */
  async readAll(): Promise<void> {
    for (let number = 1; number <= this.#registerCount; number++)
      await this.#get(0, `r/${number}`, 'linearizable', 0, FINAL_READ_TIMEOUT_MS);
  }

  async close(): Promise<void> {
    this.#running = false;
    await Promise.all(this.#stores.map(({ store }) => store.close()));
  }

  async #loop(client: number): Promise<void> {
    let once = 0;
    while (this.#running) {
      const dice = this.#random.next();
      if (dice < 0.62) await this.#useRegister(client);
      else if (dice < 0.74) await this.#useGroup(client);
      else if (dice < 0.84) await this.#put(client, `a/${client + 1}/${++once}`, 60, 0);
      else if (dice < 0.9) await this.#useTtlKey(client);
      else if (dice < 0.96)
        await this.#put(client, `f/${this.#random.below(60)}`, 1_000 + this.#random.below(15_000), 0);
      else await this.#readStale(client);
      await sleep(this.#random.next() * 8);
    }
  }

  async #useRegister(client: number): Promise<void> {
    const register = this.#register(this.#random.below(REGISTERS));
    register.operations++;
    const dice = this.#random.next();
    let operation: OperationRecord;
    if (dice < 0.4) operation = await this.#get(client, register.key, 'linearizable', 0);
    else if (dice < 0.65) operation = await this.#put(client, register.key, this.#randomSize(), 0);
    else if (dice < 0.72) operation = await this.#delete(client, register.key);
    else operation = await this.#compareAndSet(client, register);
    const [result] = operation.results;
    const [step] = operation.steps;
    if (operation.outcome === 'ok' && result?.type === 'get') register.lastSeen = result.entry?.value;
    if (operation.outcome === 'ok' && step?.type === 'put' && operation.succeeded)
      register.lastSeen = step.value;
    if (operation.outcome === 'info' && operation.kind !== 'get') register.unknown++;
  }

  #register(slot: number): Register {
    const current = this.#registers[slot];
    if (current !== undefined && current.operations < MAX_OPERATIONS && current.unknown < MAX_UNKNOWN)
      return current;
    const register = { key: `r/${++this.#registerCount}`, operations: 0, unknown: 0, lastSeen: undefined };
    this.#registers[slot] = register;
    return register;
  }

  async #useTtlKey(client: number): Promise<void> {
    const random = this.#random;
    if (this.#ttlKeyCount === 0 || random.chance(0.5)) {
      await this.#put(client, `t/${++this.#ttlKeyCount}`, 40, 300 + random.below(MAX_TTL_MS - 300));
      return;
    }
    const key = `t/${Math.max(1, this.#ttlKeyCount - random.below(20))}`;
    if (random.chance(0.7)) await this.#get(client, key, 'linearizable', 0);
    else await this.#touch(client, key, 300 + random.below(MAX_TTL_MS - 300));
  }

  /** Reads at a random consistency level, sometimes at a past revision. */
  async #readStale(client: number): Promise<void> {
    const random = this.#random;
    const key = random.chance(0.7) ? `r/${1 + random.below(this.#registerCount)}` : `f/${random.below(60)}`;
    const level: Level = random.pick(['sequential', 'eventual', 'linearizable']);
    const seen = this.#seenRevision(client);
    const revision = random.chance(0.3) && seen > 0 ? Math.max(1, seen - random.below(200)) : 0;
    await this.#get(client, key, level, revision);
  }

  async #useGroup(client: number): Promise<void> {
    const random = this.#random;
    if (this.#groupCount === 0 || random.chance(0.02)) this.#groupCount++;
    const group = `g/${Math.max(1, this.#groupCount - random.below(2))}`;
    const keys = GROUP_KEYS.map((letter) => `${group}/${letter}`);
    const gets: Step[] = keys.map((key) => ({ type: 'get', key }));
    if (random.chance(0.4)) {
      await this.#transact(client, 'txn', [], gets, []);
      return;
    }
    const puts: Step[] = keys.map((key) => ({
      type: 'put',
      key,
      value: this.recorder.value(30).name,
      ttlMs: 0,
    }));
    if (random.chance(0.5)) {
      await this.#transact(client, 'batch', [], puts, []);
      return;
    }
    const version = random.below(40);
    await this.#transact(client, 'txn', [{ key: keys[0]!, version }], puts, gets);
  }

  #seenRevision(client: number): number {
    return this.#seenRevisions[client] ?? 0;
  }

  #recordRevision(client: number, revision: number): void {
    this.#seenRevisions[client] = Math.max(this.#seenRevision(client), revision);
  }

  #randomSize(): number {
    return this.#random.chance(0.9) ? 40 : 2_000;
  }

  async #get(
    client: number,
    key: string,
    level: Level,
    revision: number,
    timeoutMs = TIMEOUT_MS,
  ): Promise<OperationRecord> {
    const steps: Step[] = [{ type: 'get', key }];
    return this.#recordCall(
      client,
      { kind: 'get', steps, level, atRevision: revision, seenRevision: this.#seenRevision(client) },
      async (store) => {
        const options = { level, timeoutMs, revision: revision === 0 ? undefined : revision };
        const found = await store.getEntry(key, options);
        const entry = found === undefined ? undefined : this.recorder.entry(found);
        return { results: [{ type: 'get', entry }] };
      },
    );
  }

  async #put(client: number, key: string, sizeBytes: number, ttlMs: number): Promise<OperationRecord> {
    const { name, text } = this.recorder.value(sizeBytes);
    const steps: Step[] = [{ type: 'put', key, value: name, ttlMs }];
    return this.#recordCall(client, { kind: 'put', steps }, async (store) => {
      await store.put(key, text, { ttlMs: ttlMs === 0 ? undefined : ttlMs });
      return { results: [{ type: 'put' }] };
    });
  }

  async #delete(client: number, key: string): Promise<OperationRecord> {
    return this.#recordCall(client, { kind: 'delete', steps: [{ type: 'delete', key }] }, async (store) => {
      const { deleted } = await store.delete(key);
      return { results: [{ type: 'delete', deleted: deleted ? 1 : 0 }] };
    });
  }

  async #touch(client: number, key: string, ttlMs: number): Promise<OperationRecord> {
    return this.#recordCall(
      client,
      { kind: 'touch', steps: [{ type: 'touch', key, ttlMs }] },
      async (store) => {
        const found = await store.touch(key, { ttlMs });
        return { results: [{ type: 'touch', found }] };
      },
    );
  }

  async #compareAndSet(client: number, { key, lastSeen }: Register): Promise<OperationRecord> {
    const { text, name } = this.recorder.value(this.#randomSize());
    const compares = [lastSeen === undefined ? { key, exists: false } : { key, value: lastSeen }];
    const steps: Step[] = [{ type: 'put', key, value: name, ttlMs: 0 }];
    return this.#recordCall(client, { kind: 'txn', compares, steps }, async (store) => {
      const compare = lastSeen === undefined ? { key, exists: false } : { key, value: paddedValue(lastSeen) };
      const { succeeded } = await store.txn({
        compare: [compare],
        then: [{ type: 'put', key, value: text }],
      });
      return { succeeded, results: succeeded ? [{ type: 'put' }] : [] };
    });
  }

  async #transact(
    client: number,
    kind: 'txn' | 'batch',
    compares: readonly { readonly key: string; readonly version: number }[],
    steps: readonly Step[],
    elseSteps: readonly Step[],
  ): Promise<OperationRecord> {
    return this.#recordCall(client, { kind, compares, steps, elseSteps }, async (store) => {
      const then = steps.flatMap(operationOf);
      if (kind === 'batch') {
        const puts = then.flatMap((operation) => (operation.type === 'put' ? [operation] : []));
        await store.batch(puts);
        return { results: puts.map(() => ({ type: 'put' as const })) };
      }
      const answer = await store.txn({ compare: compares, then, else: elseSteps.flatMap(operationOf) });
      const results = answer.results.map((result) => {
        if (result.type === 'range' || result.type === 'txn' || result.type === 'increment')
          throw new Error(`nobody asked for a ${result.type}`);
        if (result.type !== 'get') return result;
        const entry = result.entry === undefined ? undefined : this.recorder.entry(result.entry);
        return { type: 'get' as const, entry };
      });
      return { succeeded: answer.succeeded, results };
    });
  }

  async #recordCall(
    client: number,
    asked: Omit<Parameters<Recorder['begin']>[0], 'client'>,
    call: (store: Store) => Promise<CallResult>,
  ): Promise<OperationRecord> {
    const operation = this.recorder.begin({ client: this.names[client]!, ...asked });
    let writeIds: CallTrace['writeIds'] = [];
    try {
      const told = await this.#stores[client]!.call(async (store, beneath) => {
        writeIds = beneath.writeIds;
        const answer = await call(store);
        return { ...answer, revision: beneath.revision };
      });
      this.recorder.ok(operation, told);
      this.#recordRevision(client, told.revision);
      this.#successes[client]!++;
    } catch (error) {
      this.recorder.failed(operation, error);
    }
    operation.writeIds.push(...writeIds);
    return operation;
  }
}

/** Rebuilds a full value from its name, which encodes the length. */
function paddedValue(name: string): string {
  return name.padEnd(Number(name.split('/')[1]), '.');
}

function operationOf(
  step: Step,
): ({ type: 'get'; key: string } | { type: 'put'; key: string; value: string })[] {
  if (step.type === 'get') return [{ type: 'get', key: step.key }];
  if (step.type === 'put') return [{ type: 'put', key: step.key, value: paddedValue(step.value) }];
  return [];
}
