/**
 * Makes a put with `keepTtl` leave a key on its lease. Clients do not know the feature level, so they send
 * `keepTtl` alone, for which apply keeps only the expiry time. At level 7, a node adds `keepLease`.
 *
 * Below that level, `KeptLeases` has the leader add `ignoreLease` if the key has a lease. That flag needs no
 * right to the lease, but fails for a missing key, so the leader must know what the put will find.
 *
 * Invariant: the leader waits for the writes in flight only if the key has a lease, or one of them may give
 * it one. If the key expires after that wait, the put fails with KEY_NOT_FOUND.
 */
import { isDue } from '../../foundation/record.ts';
import type { Command, CommandResult, Operation, PutOp, TxnBody } from '../../kv/model/command.ts';
import { hashKey } from '../../kv/model/keyspace.ts';
import { type Step, someStep } from '../../kv/model/steps.ts';
import type { Uses } from '../replication/replicator.ts';
import { readLatest } from './reads/latest_read.ts';

type Host = Uses<'applier' | 'engine' | 'pendingInstall' | 'raft' | 'stateMachine' | 'storeClock'>;

export const lacksKeepLease = (command: Command): boolean => someStep(command, keeps);

export const withKeepLease = (command: Command): Command =>
  withPuts(command, (put) => (keeps(put) ? { ...put, keepLease: true } : put));

export class KeptLeases {
  readonly #replicator: Host;
  /** The number of puts in flight that attach a key to a lease, by the key's hash. */
  readonly #attaching = new Map<number, number>();

  constructor(replicator: Host) {
    this.#replicator = replicator;
  }

  /** Call it for each command that is proposed and not yet applied. */
  noteProposed(command: Command, result: Promise<CommandResult>): void {
    if (!someStep(command, attaches)) return;
    const hashes = putsOf(command, attaches).map(({ key }) => hashKey(key));
    const count = (by: number): void => {
      for (const hash of hashes) {
        const sum = (this.#attaching.get(hash) ?? 0) + by;
        if (sum === 0) this.#attaching.delete(hash);
        else this.#attaching.set(hash, sum);
      }
    };
    count(1);
    const end = (): void => count(-1);
    result.then(end, end);
  }

  /** Whether this node leads, and the command may detach a key from its lease without `keep`. */
  concerns(command: Command): boolean {
    const { applier, raft, stateMachine } = this.#replicator;
    if (raft.role !== 'leader' || !lacksKeepLease(command)) return false;
    return stateMachine.leases.size > 0 || this.#attaching.size > 0 || applier.appliedTerm !== raft.term;
  }

  /** Returns the command with `ignoreLease` on its puts of leased keys, or undefined if it has none. */
  async keep(command: Command, awaitEarlierWrites: () => Promise<void>): Promise<Command | undefined> {
    const { applier, raft } = this.#replicator;
    const puts = putsOf(command, keeps);
    const isKnown =
      applier.appliedTerm === raft.term && !puts.some(({ key }) => this.#attaching.has(hashKey(key)));
    if (isKnown && (await this.#leased(puts)).size === 0) return undefined;
    await awaitEarlierWrites();
    const leased = await this.#leased(puts);
    if (leased.size === 0) return undefined;
    return withPuts(command, (put) => (leased.has(put) ? { ...put, ignoreLease: true } : put));
  }

  async #leased(puts: readonly PutOp[]): Promise<Set<Operation>> {
    const { engine, stateMachine, storeClock, pendingInstall } = this.#replicator;
    const leased = new Set<Operation>();
    await pendingInstall();
    for (const put of puts) {
      const header = await readLatest(this.#replicator, (revision) => engine.getHeader(put.key, revision));
      if (header === undefined || stateMachine.writer.leaseOf(header) === 0n) continue;
      if (!isDue(header, storeClock.estimateMs())) leased.add(put);
    }
    return leased;
  }
}

const attaches = (step: Step): step is PutOp => step.type === 'put' && step.lease !== 0n;
const keeps = (step: Step): step is PutOp =>
  step.type === 'put' && step.keepTtl === true && step.lease === 0n && !step.ignoreLease && !step.keepLease;

function putsOf(command: Command, matches: (step: Step) => step is PutOp): PutOp[] {
  const puts: PutOp[] = [];
  someStep(command, (step) => matches(step) && puts.push(step));
  return puts;
}

function withPuts<C extends Command>(command: C, change: (put: PutOp) => PutOp): C {
  const inBody = <T extends TxnBody>(txn: T): T => ({
    ...txn,
    success: txn.success.map(inOperation),
    failure: txn.failure.map(inOperation),
  });
  const inOperation = (one: Operation): Operation =>
    one.type === 'txn' ? inBody(one) : one.type === 'put' ? change(one) : one;
  if (command.type === 'asUser') return { ...command, command: withPuts(command.command, change) };
  if (command.type === 'write') return { ...command, operation: inOperation(command.operation) };
  return command.type === 'txn' ? { ...command, ...inBody<TxnBody>(command) } : command;
}
