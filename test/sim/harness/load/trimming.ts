/**
 * Of the part `tenants`: a log whose entries end within the run, as the load for trim_check.ts. Its writers
 * ask for different retentions, an operator stores others and drops the log, and its readers are slow.
 *
 * Invariant: nothing else writes a key under `PREFIX`.
 */
import { jsonCodec } from '../../../../src/client/codecs.ts';
import type { Store } from '../../../../src/client/types/store_types.ts';
import { hasCode, KvError } from '../../../../src/foundation/errors.ts';
import { type Log, type LogEntry, type LogOptions, log } from '../../../../src/layers/log.ts';
import type { SeededRandom } from '../../../../src/sim/core/seeded_random.ts';
import type { ClientOptions, SimClient, World } from '../../../../src/sim/world.ts';
import { APPLICATION_PREFIX, type Violation } from '../events/observations.ts';
import { BRIEF, HANDLED, type TrimRecord, TrimReplay } from '../guarantees/trim_check.ts';
import { CommitHistory } from './commit_history.ts';
import { withFixedStacks } from './fixed_stacks.ts';

const PREFIX = `${APPLICATION_PREFIX}trimming/`;
const MIN_HORIZON_MS = 3_000;
/** About how many calls each client makes in a run. */
const CALLS = 30;
const DRAIN_TIMEOUT_MS = 120_000;
const POLL_MS = 200;
const WRONG_CODES: readonly string[] = ['INVALID_ARGUMENT', 'UNSUPPORTED'];

interface Client {
  readonly view: Store<unknown, unknown, readonly unknown[]>;
  readonly random: SeededRandom;
  readonly events: Log<number>;
}

export class Trimming {
  readonly #world: World;
  readonly #random: SeededRandom;
  readonly #login: ClientOptions | undefined;
  readonly #horizonMs: number;
  readonly #retentions: readonly LogOptions[];
  readonly #clients: SimClient[] = [];
  readonly #record: TrimRecord = { appends: [], runs: [], refusals: [] };
  readonly #replay = new TrimReplay(this.#record);
  #history!: CommitHistory;
  #isLoading = true;
  #isStuck = false;
  #isComplete = false;
  #unexpected: unknown;

  /** @param horizonMs For how long faults occur. */
  constructor(world: World, random: SeededRandom, login: ClientOptions | undefined, horizonMs: number) {
    this.#world = world;
    this.#random = random;
    this.#login = login;
    this.#horizonMs = Math.max(MIN_HORIZON_MS, horizonMs);
    this.#retentions = [0.03, 0.1, 0.25].map((share) => ({
      keepMs: Math.min(10_000, Math.ceil(share * this.#horizonMs)),
      maxEntries: random.chance(0.4) ? random.int(1, 6) : undefined,
    }));
  }

  async run(): Promise<void> {
    const world = this.#world;
    this.#history = new CommitHistory(world, PREFIX);
    await world.sleep(this.#random.pick([0, 0.1, 0.3]) * this.#horizonMs);
    const loop = async (
      name: string,
      calls: number,
      call: (client: Client) => Promise<void>,
    ): Promise<void> => {
      const client = this.#client(name);
      while (this.#isLoading) {
        await call(client).catch(this.#onError);
        await world.sleep((2 * this.#horizonMs * client.random.next()) / calls);
      }
    };
    const loops = [
      loop('trim-writer-a', CALLS, (client) => this.#append(client)),
      loop('trim-writer-b', CALLS, (client) => this.#append(client)),
      loop('trim-operator', CALLS / 4, (client) => this.#operate(client)),
      loop('trim-reader', CALLS, (client) => this.#read(client)),
      loop('trim-follower', CALLS / 4, (client) => this.#follow(client)),
      loop('trim-consumer', CALLS / 4, (client) => this.#consume(client)),
    ];
    await world.sleep(this.#horizonMs);
    this.#isLoading = false;
    // A consumer's `close` waits for the cluster.
    await Promise.all(loops.slice(0, -1));
  }

  /** REQUIRES: `run` has resolved, and all faults are healed. */
  async settle(): Promise<void> {
    const [world, replay] = [this.#world, this.#replay];
    const deadlineMs = world.nowMs + DRAIN_TIMEOUT_MS;
    const isOpen = (): boolean => replay.ended < replay.entries.length && !replay.isHalfDropped;
    for (const real of this.#clients) real.crash();
    do {
      await world.sleep(POLL_MS);
      this.#replayNew();
    } while (isOpen() && !this.#history.isCut && world.nowMs < deadlineMs);
    this.#isStuck = isOpen() && world.nowMs >= deadlineMs;
    this.#isComplete = await this.#history.finish();
    if (this.#unexpected !== undefined) throw this.#unexpected;
  }

  /** @param hasAlarms The leader ends nothing while the store may be corrupt. */
  violations(hasAlarms: boolean): readonly Violation[] {
    const replay = this.#replay;
    this.#replayNew();
    if (this.#isComplete) replay.checkReads();
    if (this.#isComplete && this.#isStuck && !hasAlarms)
      replay.found.add(`${replay.entries.length - replay.ended} entries have not ended in a healed cluster`);
    return replay.found.list;
  }

  counts(): Record<string, number> {
    const { trimmed, drops, missed } = this.#replay.counts;
    const refusals = this.#isComplete ? this.#record.refusals.length : 0;
    return { 'trimmed entries': trimmed, drops, 'missed entries': missed, 'overtaken readers': refusals };
  }

  #replayNew(): void {
    for (const commit of this.#history.commits.splice(0)) this.#replay.apply(commit);
  }

  readonly #onError = (error: unknown): void => {
    if (!(error instanceof KvError) || WRONG_CODES.includes(error.code)) this.#unexpected ??= error;
  };

  #client(name: string): Client {
    const real = this.#world.client(name, { ...this.#login, overhear: withFixedStacks });
    this.#clients.push(real);
    const view = real.store.withPrefix(PREFIX).withCodec(jsonCodec<unknown>()).withTupleKeys();
    return { view, random: this.#random.fork(name), events: log(view, BRIEF, this.#retentions[0]!) };
  }

  async #append({ view, random }: Client): Promise<void> {
    const { appends } = this.#record;
    const asked = random.pick(this.#retentions);
    const events = log<number>(view, BRIEF, asked);
    const next = (): number => appends.push({ ...asked, afterMs: this.#history.timeMs }) - 1;
    const values = Array.from({ length: random.int(1, 3) }, next);
    if (random.chance(0.3))
      return view.transaction((tx) => {
        for (const value of values) events.in(tx).append(value);
      });
    const append = async (value: number): Promise<void> => {
      appends[value]!.position = await events.append(value);
    };
    await Promise.all(values.map((value) => append(value).catch(this.#onError)));
  }

  async #operate({ events, random }: Client): Promise<void> {
    if (random.chance(0.25)) await events.drop();
    else await events.setRetention(random.chance(0.5) ? random.pick(this.#retentions) : null);
  }

  /** Returns a recent entry whose append has succeeded. */
  #drawEntry(random: SeededRandom): LogEntry<number> | undefined {
    const known = this.#record.appends.flatMap(({ position }, value) =>
      position ? { position, value } : [],
    );
    return known.length === 0 ? undefined : random.pick(known.slice(-16));
  }

  async #noteRefusal({ view }: Client, after: number | undefined, error: unknown): Promise<void> {
    if (!hasCode(error, 'COMPACTED')) throw error;
    const { revision } = await view.put(['after a refusal'], 0);
    const isCertain = error.details?.['isCertain'] === true;
    if (after !== undefined) this.#record.refusals.push({ after, isCertain, byRevision: revision });
  }

  async #read(client: Client): Promise<void> {
    const { events, random } = client;
    const after = this.#drawEntry(random);
    if (after === undefined) return;
    const reverse = random.chance(0.3);
    try {
      const page = await events.read({ after: after.position, reverse, limit: reverse ? 1_000 : 3 });
      this.#record.runs.push([after, ...(reverse ? page.reverse() : page)].map(({ value }) => value));
    } catch (error) {
      await this.#noteRefusal(client, after.value, error);
    }
  }

  async #follow(client: Client): Promise<void> {
    const { events, random } = client;
    const after = random.chance(0.5) ? this.#drawEntry(random) : undefined;
    const run = after ? [after.value] : [];
    this.#record.runs.push(run);
    const stop = new AbortController();
    void this.#world.sleep(0.2 * this.#horizonMs).then(() => stop.abort());
    const options = { after: after?.position ?? (random.chance(0.5) ? 'now' : null), signal: stop.signal };
    try {
      for await (const { value } of events.follow(options)) run.push(value);
    } catch (error) {
      await this.#noteRefusal(client, run.at(-1), error);
    }
  }

  async #consume({ events, view, random }: Client): Promise<void> {
    const consumer = events.consume(
      'slow',
      (entries, tx) => {
        for (const { value } of entries) tx.join(view).add([HANDLED, String(value)]);
      },
      { onError: this.#onError },
    );
    await this.#world.sleep(0.1 * this.#horizonMs * random.next());
    await consumer.close();
  }
}
