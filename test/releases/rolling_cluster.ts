/**
 * A cluster of real processes whose members can switch releases. Each member keeps its directory and
 * addresses.
 */
import { type AdminClient, connectAdmin } from '../../src/client/cluster/admin.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import type { NodeStatus } from '../../src/wire/messages/messages.ts';
import type { Member } from '../support/process_cluster.ts';
import { type ServedCluster, type ServedNode, servedCluster } from '../support/processes.ts';
import { eventually } from '../support/waiting.ts';
import { DirectNode, type StoredEntry, type StoredEvent } from '../system/chaos/direct_node.ts';

export type RollingMember = Member<ServedNode>;

export class RollingCluster {
  /** The members that have not been removed. */
  readonly members: RollingMember[];
  admin: AdminClient;
  /** Further arguments for the members that start from now on. */
  args: readonly string[];
  readonly #processes: ServedCluster;

  private constructor(processes: ServedCluster, args: readonly string[]) {
    this.#processes = processes;
    this.members = [...processes.members];
    this.args = args;
    this.admin = connectAdmin({ endpoints: this.endpoints, ports: realPorts() });
  }

  /** @param main the program's entry point, or undefined for the current build */
  static async start(count: number, main: string | undefined, args: string[] = []): Promise<RollingCluster> {
    const cluster = new RollingCluster(await servedCluster(count), args);
    await cluster.#processes.startAll(() => ({ args, main }));
    await cluster.waitForCatchUp();
    return cluster;
  }

  get endpoints(): string[] {
    return this.members.map(({ endpoint }) => endpoint);
  }

  /** Makes `admin` log in. */
  async logIn(login: { user: string; password: string }): Promise<void> {
    await this.admin.close();
    this.admin = connectAdmin({ endpoints: this.endpoints, ports: realPorts(), ...login });
  }

  member(id: number): RollingMember {
    return this.members.find((member) => member.node?.id === id)!;
  }

  async startMember(member: RollingMember, main: string | undefined): Promise<void> {
    await this.#processes.start(member.id, { args: this.args, main });
  }

  /** Starts another node with `--join`, and does not wait for it to catch up. */
  async startJoining(main: string | undefined, through: RollingMember): Promise<RollingMember> {
    const member = await this.#processes.allocate();
    await this.#processes.start(member.id, { bootstrap: ['--join', through.endpoint], main });
    return member;
  }

  /** Adds a node, which joins through a member. */
  async join(main: string | undefined, through: RollingMember): Promise<RollingMember> {
    const member = await this.startJoining(main, through);
    this.members.push(member);
    await this.waitForCatchUp();
    return member;
  }

  /** Removes a member and waits for its process to exit. */
  async leave(member: RollingMember): Promise<void> {
    await this.admin.memberRemove(member.node!.id);
    this.members.splice(this.members.indexOf(member), 1);
    await member.node?.command.ended;
  }

  /** Stops a member gracefully and restarts it with another program. */
  async restartWith(member: RollingMember, main: string | undefined): Promise<void> {
    await this.stop(member);
    await this.startMember(member, main);
    await this.waitForCatchUp();
  }

  async stop(member: RollingMember): Promise<void> {
    await this.#processes.stop(member.id);
  }

  /**
   * Waits until all running members are voters and have nearly caught up with the leader. Returns their
   * statuses.
   */
  waitForCatchUp(): Promise<NodeStatus[]> {
    return eventually('every member to follow', async () => {
      const statuses = await this.admin.clusterStatus();
      const leader = statuses.find(({ role }) => role === 'leader');
      const running = this.members.filter(({ node }) => node !== undefined);
      if (leader === undefined || statuses.length !== running.length) return undefined;
      const follow = statuses.every(
        ({ role, term, appliedIndex }) =>
          role !== 'learner' && term === leader.term && appliedIndex + 1_000 > leader.commitIndex,
      );
      return follow ? statuses : undefined;
    });
  }

  async leader(): Promise<RollingMember> {
    return this.member((await this.waitForCatchUp()).find(({ role }) => role === 'leader')!.id);
  }

  /**
   * Returns the state that all nodes hold after writes have stopped. If a node diverges, throws an error that
   * locates the difference.
   */
  async state(): Promise<{
    toRevision: number;
    fromRevision: number;
    entries: StoredEntry[];
    events: StoredEvent[];
  }> {
    const statuses = await eventually('all members to be equally far', async () => {
      const all = await this.waitForCatchUp();
      return all.every(({ revision }) => revision === all[0]!.revision) ? all : undefined;
    });
    const toRevision = statuses[0]!.revision;
    const fromRevision = Math.max(...statuses.map(({ compactRevision }) => compactRevision)) + 1;
    const states = [];
    for (const { endpoint } of this.members) {
      const node = await DirectNode.connect(endpoint);
      states.push([await node.entries(toRevision), await node.events(fromRevision, toRevision)] as const);
      node.close();
    }
    const [first, ...others] = states;
    for (const other of others)
      if (JSON.stringify(other) !== JSON.stringify(first)) throw new Error('the members differ');
    return { toRevision, fromRevision, entries: first![0], events: first![1] };
  }

  async close(): Promise<void> {
    await this.admin.close();
    await this.#processes.stopAll();
  }
}
