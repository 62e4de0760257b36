/**
 * A real client whose answers go into the ledger. The test learns from the bytes on the wire which machine
 * served a call, and so to which history the answer belongs.
 */
import { connectWith } from '../../../src/client/connect_with.ts';
import type { Store } from '../../../src/client/types/store_types.ts';
import { KvError } from '../../../src/foundation/errors.ts';
import type { Dial } from '../../../src/foundation/streams/byte_stream.ts';
import type { SimProcess } from '../../../src/sim/core/sim_process.ts';
import { type Change, markOf, type State, Violation } from './ledger.ts';
import type { Machine } from './machine.ts';
import { attempt, type Stage } from './stage.ts';

const TIMEOUT_MS = 1_500;
const SHARED_KEYS = 6;
const LARGE_VALUE_BYTES = 6_000;

export interface Answer {
  readonly machine: Machine;
  readonly state: State;
  readonly revision: number;
}

export class Client {
  readonly name: string;
  readonly #stage: Stage;
  readonly #process: SimProcess;
  readonly #endpoints: readonly Machine[];
  readonly #reachable: readonly Machine[];
  #store: Store | undefined;
  /** The text that marks the current call, and the machine that it was last sent to. */
  #call: { readonly mark: string; sentTo?: Machine } = { mark: '<none>' };

  /** @param reachable The machines that the client may learn of. Others refuse it. */
  constructor(stage: Stage, endpoints: readonly Machine[], reachable = endpoints) {
    this.#stage = stage;
    this.#process = stage.newProcess('client');
    this.#endpoints = endpoints;
    this.#reachable = reachable;
    this.name = `${this.#process.lane} of ${endpoints.map(({ name }) => name)}`;
  }

  /** Runs `use` with a client that can reach only `machine`. */
  static async at<T>(stage: Stage, machine: Machine, use: (client: Client) => Promise<T>): Promise<T> {
    const client = new Client(stage, [machine]);
    try {
      return await use(client);
    } finally {
      client.close();
    }
  }

  /** Connects on first use. */
  async store(): Promise<Store> {
    const options = { endpoints: this.#endpoints.map(({ address }) => address), timeoutMs: TIMEOUT_MS };
    this.#store ??= await connectWith(options, this.#process.ports, { dial: this.#dial });
    return this.#store;
  }

  /** Reads the whole store. The caller enters the answer into its history. */
  async read(past: { readonly atTimeMs?: number } = {}): Promise<Answer | KvError> {
    const mark = `~${this.#stage.serial()}~`;
    this.#call = { mark };
    const read = await attempt(
      this.store().then((store) => store.withTextKeys().range({ end: mark, ...past })),
    );
    if (read instanceof KvError) return read;
    const machine = this.#call.sentTo!;
    return {
      machine,
      state: this.#stage.ledger.stateOf(read.entries, machine.name),
      revision: read.revision,
    };
  }

  /** Reads the whole store and enters the answer into its history. */
  async look(): Promise<Answer | KvError> {
    const answer = await this.read();
    return answer instanceof KvError ? answer : this.enter(answer);
  }

  /** @param isSmall Makes a write that no setting refuses. */
  async write(isSmall = false): Promise<Answer | KvError> {
    const { ledger } = this.#stage;
    const store = await attempt(this.store());
    if (store instanceof KvError) return store;
    const write = ledger.newWrite(this.#stage.nowMs, (mark) => this.#change(mark, isSmall));
    this.#call = { mark: markOf(write.id) };
    const operations = write.changes.map((change, at) => ({ ...change, prevKv: at === 0 }));
    const done = await attempt(store.txn({ then: operations }));
    if (done instanceof KvError) {
      if (!done.maybeApplied) write.outcome = 'refused';
      this.#stage.count(`write ${write.outcome}`);
      return done;
    }
    this.#stage.count('write acknowledged');
    const [head] = done.results;
    const state = ledger.acknowledged(write, done.revision, head?.type === 'put' ? head.previous : undefined);
    if (state !== undefined)
      return this.enter({ machine: this.#call.sentTo!, state, revision: done.revision });
    const seen = await this.look();
    if (seen instanceof KvError) return seen;
    if (seen.state.write !== write || seen.state.revision !== done.revision)
      throw new Violation('one-history', `${this.name} wrote w${write.id}, then read ${seen.state}`);
    write.outcome = seen.state;
    return seen;
  }

  enter(answer: Answer): Answer {
    const { machine, state } = answer;
    if (machine.history === undefined)
      throw new Violation('one-history', `${machine.name} is no member of anything, but answers ${state}`);
    machine.history.answered(state, this.#stage.nowMs, machine.name);
    return answer;
  }

  close(): void {
    this.#stage.kill(this.#process);
  }

  #change(mark: string, isSmall: boolean): Change {
    const { random } = this.#stage;
    const key = `k/${random.int(1, SHARED_KEYS)}`;
    const roll = isSmall ? 1 : random.next();
    if (roll < 0.08) return { type: 'deleteRange', prefix: 'k/' };
    if (roll < 0.2) return { type: 'delete', key };
    return { type: 'put', key, value: roll < 0.55 ? mark.padEnd(LARGE_VALUE_BYTES, '.') : mark };
  }

  readonly #dial: Dial = (address) => {
    const machine = this.#reachable.find((one) => one.address === address);
    const stream = this.#stage.streams.dialFrom(this.#process)(machine?.address ?? 'nowhere:1');
    const write = stream.write.bind(stream);
    stream.write = (bytes) => {
      if (machine !== undefined && Buffer.from(bytes).includes(this.#call.mark)) this.#call.sentTo = machine;
      return write(bytes);
    };
    return stream;
  };
}
