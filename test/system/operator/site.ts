/**
 * Three machines and the cluster that the operator runs on one or all of them.
 *
 * Invariant: between two steps the members are up, hold `history`, and answer alike. A step may leave the
 * machines in any condition before it calls `observe` and `mend`.
 */
import { connectAdmin } from '../../../src/client/cluster/admin.ts';
import { KvError } from '../../../src/foundation/errors.ts';
import type { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { type Answer, Client } from './client.ts';
import { type History, type State, Violation } from './ledger.ts';
import { Machine } from './machine.ts';
import { attempt, type Stage } from './stage.ts';

/** Covers a reconnect and a few elections. */
const ELECTION_MS = 4_000;
/** Covers the pause of a peer whose handshake was refused. */
const PATIENCE_MS = 15_000;

/** How far a data directory had come. */
export interface Position {
  readonly state: State;
  readonly clusterId: string;
  readonly term: number;
}

export interface Copy extends Position {
  readonly machine: Machine;
  readonly disk: MemoryDisk;
  readonly isSoleVoter: boolean;
  readonly takenMs: number;
}

export interface WrongClock {
  readonly fromMs: number;
  readonly offsetMs: number;
  toMs: number;
}

/** A client that stays connected through the operator's steps. */
interface Resident {
  readonly client: Client;
  readonly connectedAt: Position;
  readonly history: History;
  saw: State;
  mayLoseWrites: boolean;
}

export class Site {
  readonly name: string;
  readonly machines: readonly [Machine, Machine, Machine];
  readonly copies: Copy[] = [];
  readonly wrongClocks: WrongClock[] = [];
  members: Machine[] = [];
  readonly #stage: Stage;
  #resident: Resident | undefined;

  constructor(stage: Stage, name: string) {
    this.#stage = stage;
    this.name = name;
    const machine = (number: number): Machine => new Machine(stage, `${name}${number}`);
    this.machines = [machine(1), machine(2), machine(3)];
  }

  get history(): History {
    return this.members[0]!.history!;
  }

  /** REQUIRES: the cluster is sound. */
  get position(): Position {
    const statuses = this.members.flatMap(({ sim }) => sim.node?.service.status() ?? []);
    const term = Math.max(...statuses.map((status) => status.term));
    return { state: this.history.tip!, clusterId: statuses[0]!.clusterId, term };
  }

  /** Gives the machines' directories a new history. */
  begin(machines: readonly Machine[], origins: readonly State[]): History {
    const history = this.#stage.ledger.begin(this.name, this.#stage.nowMs, origins);
    for (const machine of machines) machine.history = history;
    return history;
  }

  /**
   * Excludes a case that no client can detect. A client learns the terms of a history when it connects. A
   * directory that already holds those terms looks to it like the same cluster after a crash.
   */
  excuseResidentFor({ clusterId, term, state }: Position): void {
    const resident = this.#resident;
    if (resident === undefined) return;
    const { connectedAt } = resident;
    const isRelated = clusterId === connectedAt.clusterId && state.path[0] === resident.saw.path[0];
    if (isRelated && term >= connectedAt.term) resident.mayLoseWrites = true;
  }

  /** Writes to a cluster that has a quorum, through new and long-lived clients. */
  async traffic(writes: number): Promise<void> {
    const stage = this.#stage;
    const client = new Client(stage, stage.random.shuffled(this.members), this.machines);
    for (let left = writes; left > 0; left--) {
      if (this.#resident?.history === this.history && stage.random.chance(0.5)) await this.#useResident();
      else await client.write();
      await stage.sleep(stage.random.pick([1, 5, 150, 300]));
    }
    const isWritten = async (): Promise<boolean> => !((await client.write(true)) instanceof KvError);
    if (!(await stage.until(isWritten, PATIENCE_MS, 200)))
      throw new Violation('goes-on', `the sound cluster on ${this.name} takes no write`);
    client.close();
  }

  /** Lets every kind of client try the machines as they are. Returns the answers of single machines. */
  async observe(): Promise<Answer[]> {
    const stage = this.#stage;
    await stage.until(() => this.machines.some(({ leads }) => leads), ELECTION_MS);
    await this.#useResident();
    const up = this.machines.filter(({ isUp }) => isUp);
    if (up.length === 0) return [];
    await Client.at(stage, stage.random.pick(up), (client) => client.write());
    const answers = await this.askEach();
    await this.#tryNewClient(answers);
    return answers;
  }

  /** Reads each running machine's whole store, linearizably. */
  async askEach(): Promise<Answer[]> {
    const stage = this.#stage;
    const ask = (machine: Machine) =>
      Client.at(stage, machine, async (client) => ({ client, answer: await client.read() }));
    const results = await Promise.all(this.machines.filter(({ isUp }) => isUp).map(ask));
    const answers = results.flatMap(({ client, answer }) =>
      answer instanceof KvError ? [] : { client, answer },
    );
    // The reads are concurrent, and a write with an unknown outcome may commit between them.
    answers.sort((one, other) => one.answer.revision - other.answer.revision);
    if (answers.length > 1) stage.count('members compared');
    return answers.map(({ client, answer }) => client.enter(answer));
  }

  /** Requires an answer from each of the machines. */
  async expectAnswers(machines: readonly Machine[], why: string): Promise<void> {
    let silent = machines;
    const allAnswer = async (): Promise<boolean> => {
      const answers = await this.askEach();
      silent = machines.filter((machine) => !answers.some((answer) => answer.machine === machine));
      return silent.length === 0;
    };
    if (!(await this.#stage.until(allAnswer, PATIENCE_MS, 200)))
      throw new Violation('goes-on', `no answer from ${silent.map(({ name }) => name)}, ${why}`);
  }

  /**
   * Requires that a store on its own stops while a quorum of members runs that lists its address.
   *
   * Excluded: an old copy of a single node, or an empty one that starts while all members are down, can't
   * know of them. What it acknowledges until a member dials it is a history of its own.
   */
  async expectStop(impostor: Machine): Promise<void> {
    await this.#stage.until(() => !impostor.isUp, PATIENCE_MS);
    const answer = await Client.at(this.#stage, impostor, (client) => client.read());
    this.#stage.count('store at the address of a member');
    if (!(answer instanceof KvError))
      throw new Violation('members-agree', `${impostor.name} answers ${answer.state} at a member's address`);
  }

  /**
   * Does what the manual says: keeps the machines that serve one history, and replaces the other members.
   * @param size The cluster grows to three if this is 3.
   */
  async mend(serving: readonly Machine[], size: number): Promise<void> {
    const stage = this.#stage;
    const others = this.machines.filter((machine) => !serving.includes(machine));
    for (const machine of others) await machine.wipe();
    this.members = [...serving];
    for (const history of stage.ledger.histories)
      if (history.site === this.name && history !== this.history)
        history.endedMs = Math.min(history.endedMs, stage.nowMs);
    await this.#removeAllBut(serving);
    if (size === 3 || serving.length > 1) for (const machine of others) await this.#join(machine);
    await this.traffic(1);
    await this.expectAnswers(this.members, 'a member of a sound cluster');
    await this.renewResident();
  }

  async #removeAllBut(kept: readonly Machine[]): Promise<void> {
    const stage = this.#stage;
    const process = stage.newProcess('admin');
    const endpoints = kept.map(({ address }) => address);
    const admin = connectAdmin({ endpoints, ports: process.ports, dial: stage.streams.dialFrom(process) });
    const isDone = async (): Promise<boolean> => {
      const listed = await attempt(admin.members());
      if (listed instanceof KvError) return false;
      const lost = listed.members.find(({ clientAddress }) => !endpoints.includes(clientAddress));
      if (lost !== undefined) await attempt(admin.memberRemove(lost.id));
      return lost === undefined;
    };
    if (!(await stage.until(isDone, PATIENCE_MS)))
      throw new Violation('goes-on', `the lost members of ${this.name} can't be removed`);
    stage.kill(process);
  }

  async #join(machine: Machine): Promise<void> {
    const stage = this.#stage;
    const { flags } = machine;
    stage.note(`  ${machine.name} joins`);
    machine.flags = { kind: 'join', through: this.members[0]! };
    const votes = async (): Promise<boolean> => {
      await machine.start();
      const { node } = machine.sim;
      return (
        node?.parts.replication.applier.appliedConfiguration.voters.includes(node.identity.nodeId) === true
      );
    };
    if (!(await stage.until(votes, PATIENCE_MS, 100)))
      throw new Violation('goes-on', `${machine.name} can't join the sound cluster`);
    // The first machine and the founders often keep their old command lines.
    if ((flags.kind === 'list' || machine === this.machines[0]) && stage.random.chance(0.7))
      machine.flags = flags;
    this.members.push(machine);
  }

  /** A new client that knows all addresses must not use a single store while a quorum serves another. */
  async #tryNewClient(answers: readonly Answer[]): Promise<void> {
    const stage = this.#stage;
    const client = new Client(stage, stage.random.shuffled(this.machines));
    const answer = await client.write();
    client.close();
    if (answer instanceof KvError) return;
    const others = answers.filter(
      ({ machine }) => machine.isUp && machine.history !== answer.machine.history,
    );
    if (others.length < 2 || others[0]!.machine.history !== others[1]!.machine.history) return;
    throw new Violation('client-follows-majority', `${client.name} wrote to ${answer.machine.name} alone`);
  }

  async #useResident(): Promise<Answer | KvError | undefined> {
    const resident = this.#resident;
    if (resident === undefined) return undefined;
    const { client, saw } = resident;
    const answer = await (this.#stage.random.chance(0.7) ? client.write() : client.look());
    if (answer instanceof KvError) return answer;
    if (!answer.state.follows(saw)) {
      if (!resident.mayLoseWrites)
        throw new Violation(
          'client-keeps-history',
          `${client.name} saw ${saw}, then ${answer.state} without it`,
        );
      this.#stage.count('excluded: a client misses a rollback within its terms');
    }
    resident.saw = answer.state;
    return answer;
  }

  /** Replaces the long-lived client if its history has ended, or if `isForced`. */
  async renewResident(isForced = false): Promise<void> {
    const stage = this.#stage;
    const old = this.#resident;
    if (old?.history === this.history) {
      const isServed = async (): Promise<boolean> => !((await this.#useResident()) instanceof KvError);
      if (!(await stage.until(isServed, PATIENCE_MS, 200)))
        throw new Violation('goes-on', `${old.client.name} gets no answer from its own history`);
      stage.count('old client goes on');
      if (!isForced) return;
    } else if ((await this.#useResident()) instanceof KvError)
      stage.count('old client refuses another history');
    old?.client.close();
    const client = new Client(stage, this.machines);
    const connectedAt = this.position;
    this.#resident = {
      client,
      connectedAt,
      saw: connectedAt.state,
      history: this.history,
      mayLoseWrites: false,
    };
    await this.#useResident();
  }
}
