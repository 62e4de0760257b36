/**
 * Applies the steps of an import, which replays another store's history with its revisions, versions and
 * lease IDs (docs/internals/decisions/0029_an_import_replays_history.md).
 *
 * Invariants:
 * - An import begins only in a store that no client has written to. Until it is finished, nothing else
 *   changes keys, leases or users, and no lease expires.
 * - Changes are applied in the source's order without gaps. A repeated step has no effect.
 * - All checks precede the first write of a step.
 * - A step may write many revisions, and a large revision may take several steps.
 */
import { nameOf } from '../foundation/encoding/byte_views.ts';
import { copyWithLength, leaseText, liveRecord } from '../foundation/record.ts';
import type { KvEngine } from '../storage/engine/engine_port.ts';
import { changesKeys } from './alarms.ts';
import { AuthTable } from './auth/auth.ts';
import { FIRST_REVISION, type KeyWriter } from './key_writer.ts';
import type { Lease, LeaseTable } from './lease_table.ts';
import { maxAttachedKeyBytes } from './leases.ts';
import type { Command, Refusal } from './model/command.ts';
import {
  comparePositions,
  type ImportedChange,
  type ImportedLease,
  type ImportState,
  type ImportStep,
  type RunningImport,
  START,
} from './model/import_types.ts';
import type { StateMachineLimits } from './model/limits.ts';

/** A new store has used one revision to record its feature level. The source's first write shares it. */
export const NEW_STORE_REVISION = FIRST_REVISION + 1;
export const START_AGAIN = 'start again with a new, empty cluster';

type StepOf<Name extends ImportStep['step']> = Extract<ImportStep, { step: Name }>;
type KeyState = Pick<ImportedChange, 'createRevision' | 'version' | 'lease'>;
const ABSENT: KeyState = { createRevision: 0, version: 0, lease: 0n };

interface ImportsOptions {
  readonly engine: KvEngine;
  readonly writer: KeyWriter;
  readonly leases: LeaseTable;
  readonly auth: AuthTable;
  /** Compacts the history, unless it is already compacted that far. */
  readonly compact: (revision: number) => void;
}

export class Imports {
  /** Undefined unless an import runs or its leases have yet to start. */
  state: ImportState | undefined;
  readonly #options: ImportsOptions;

  constructor(options: ImportsOptions) {
    this.#options = options;
  }

  get running(): RunningImport | undefined {
    return this.state === 'restored' ? undefined : this.state;
  }

  /** Call before each command while there is a `state`. Returns a refusal if the command must wait. */
  admit(command: Command): Refusal | undefined {
    // A restore may log a command offline, at time 0, which would let every lease expire at the start.
    if (this.state === 'restored') return this.#options.writer.timeMs > 0 ? this.#open() : undefined;
    const { type } = command.type === 'asUser' ? command.command : command;
    const changesUsers = type === 'authChange' || type === 'logOut';
    if (type === 'import' || type === 'compact' || !(changesKeys(command) || changesUsers)) return undefined;
    return {
      code: 'IMPORT_UNFINISHED',
      message: 'the cluster rejects writes until its import from etcd ends',
    };
  }

  /** Returns a refusal if the step is impossible because no import runs. */
  refusalWhenIdle({ step }: ImportStep): Refusal | undefined {
    if (this.running !== undefined) return undefined;
    if (step !== 'begin') return refusal('this cluster has no unfinished import');
    const { writer, leases } = this.#options;
    if (writer.revision <= NEW_STORE_REVISION && leases.size === 0) return undefined;
    return refusal(
      `an import from etcd keeps revisions and lease IDs, so it needs a new cluster without writes or leases; this one is at revision ${writer.revision} and has ${leases.size} leases`,
    );
  }

  apply(step: ImportStep, limits: StateMachineLimits): Refusal | undefined {
    const refused = this.refusalWhenIdle(step);
    if (refused !== undefined) return refused;
    if (step.step === 'begin') return this.#begin(step, limits);
    const running = this.running as RunningImport;
    if (step.run !== running.run && !(step.step === 'finish' && step.run === 0))
      return refusal('another "kvorum import" has taken over this import');
    if (step.step === 'changes') return this.#changes(running, step, limits);
    if (step.step === 'finish') return this.#finish(running, step, limits);
    return this.#setLeases(step.leases, limits);
  }

  /** The source may have reused an ID with another TTL since the lease got its keys. */
  #setLeases(list: readonly ImportedLease[], limits: StateMachineLimits): Refusal | undefined {
    const { leases } = this.#options;
    const added = list.filter(({ lease }) => leases.get(lease) === undefined);
    if (leases.size + added.length > limits.maxLeases) return tooManyLeases(limits);
    for (const one of list) {
      const keys = leases.get(one.lease)?.keys ?? 0;
      leases.remove(one.lease);
      leases.adjustKeyCount(this.#grant(one, limits), keys);
    }
    return undefined;
  }

  #begin({ run, source, accounts }: StepOf<'begin'>, limits: StateMachineLimits): Refusal | undefined {
    const { auth } = this.#options;
    const { running } = this;
    const resumed = running !== undefined && running.next.revision > 0 ? running : undefined;
    if (resumed !== undefined) {
      const { next, source: first } = resumed;
      if (source.clusterId !== first.clusterId || source.revision < next.revision - 1)
        return refusal(`the unfinished import came from another etcd: name that one, or ${START_AGAIN}`);
      // Deletes that the store has not seen may be gone from the source.
      if (source.compactRevision >= next.revision && source.compactRevision > first.settledRevision)
        return refusal(
          `etcd has compacted revision ${next.revision}, where the import stopped: ${START_AGAIN}`,
        );
    }
    const hadAccounts = running?.ownsAccounts === true;
    const ownsAccounts = hadAccounts || accounts.length > 0;
    if (ownsAccounts) {
      if (!hadAccounts && auth.userNames().length + auth.roleNames().length > 0)
        return refusal(
          'both etcd and this cluster have users or roles: import into a cluster without any, and add its own afterwards',
        );
      const table = new AuthTable(() => false);
      for (const change of accounts) {
        const refused = table.apply(change, limits);
        if (refused !== undefined) return refused;
      }
      const built = table.capture();
      auth.restore(built && { ...built, revision: auth.revision + built.revision });
    }
    const { enablesAuth } = source;
    const next = resumed?.next ?? START;
    this.state = { run, source: { ...(resumed?.source ?? source), enablesAuth }, next, ownsAccounts };
    return undefined;
  }

  #changes(running: RunningImport, step: StepOf<'changes'>, limits: StateMachineLimits): Refusal | undefined {
    const { writer, compact } = this.#options;
    const { next, source } = running;
    if (comparePositions(step.to, next) <= 0) return undefined;
    if (
      comparePositions(step.from, next) > 0 ||
      writer.revision > Math.max(next.revision, NEW_STORE_REVISION)
    )
      return refusal(`this cluster does not continue at revision ${step.from.revision}: ${START_AGAIN}`);
    const changes = step.changes.filter((change) => comparePositions(change, next) >= 0);
    const replaced = new Set<ImportedChange>();
    const refused = this.#check(changes, source.compactRevision, limits, replaced);
    if (refused !== undefined) return refused;
    for (const change of changes) {
      if (change.revision > writer.revision) {
        writer.publish();
        writer.revision = change.revision;
      }
      if (!replaced.has(change)) this.#write(change, limits);
    }
    writer.publish();
    // Compaction may have left the source's newest revisions without any change.
    writer.revision = Math.max(writer.revision, step.to.revision - 1);
    this.state = { ...running, next: step.to };
    if (step.to.revision > source.compactRevision) compact(source.compactRevision);
    return undefined;
  }

  /**
   * Checks that each change follows from its key's previous version, and that leases stay within their
   * limits. Adds to `replaced` the changes whose key changes again in the same revision.
   */
  #check(
    changes: readonly ImportedChange[],
    compactRevision: number,
    limits: StateMachineLimits,
    replaced: Set<ImportedChange>,
  ): Refusal | undefined {
    const { engine, leases } = this.#options;
    const newest = new Map<string, ImportedChange>();
    const leaseKeys = new Map<bigint, number>();
    let leaseCount = leases.size;
    const countKey = (lease: bigint, by: 1 | -1): number => {
      const before = leaseKeys.get(lease) ?? leases.get(lease)?.keys ?? 0;
      leaseKeys.set(lease, before + by);
      if (before === 0 || before + by === 0) leaseCount += by;
      return before + by;
    };
    for (const change of changes) {
      const { key, revision, version, lease } = change;
      const name = nameOf(key);
      const earlier = newest.get(name);
      const stored = earlier === undefined ? engine.header(key) : undefined;
      const before: KeyState = earlier ?? liveRecord(stored) ?? ABSENT;
      if (earlier?.revision === revision) replaced.add(earlier);
      newest.set(name, change);
      if ((stored?.modRevision ?? 0) >= revision || (revision > compactRevision && !follows(change, before)))
        return refusal(
          `revision ${revision} of etcd does not follow from the history copied before it: compact etcd to its newest revision, and ${START_AGAIN}`,
        );
      if (before.lease !== 0n) countKey(before.lease, -1);
      if (version === 0 || lease === 0n) continue;
      if (countKey(lease, 1) > limits.maxLeaseKeys || key.length > maxAttachedKeyBytes(limits.maxLeaseKeys))
        return refusal(
          `at revision ${revision}, lease ${leaseText(lease)} has more or longer keys than limits.maxLeaseKeys (${limits.maxLeaseKeys}) allows`,
        );
      if (leaseCount > limits.maxLeases) return tooManyLeases(limits);
    }
    return undefined;
  }

  /** Only leases with keys exist meanwhile, because the history does not say when a lease ended. */
  #write(change: ImportedChange, limits: StateMachineLimits): void {
    const { engine, writer, leases } = this.#options;
    const old = liveRecord(engine.header(change.key));
    const oldLease = old?.lease ?? 0n;
    if (change.version !== 0) {
      if (change.lease !== 0n) this.#grant(change, limits);
      writer.putImported(change);
    } else if (old !== undefined) writer.remove(copyWithLength(old), change.sub);
    if (leases.get(oldLease)?.keys === 0) leases.remove(oldLease);
  }

  #grant({ lease, ttlMs }: ImportedLease, { minLeaseTtlMs }: StateMachineLimits): Lease {
    const { leases, writer } = this.#options;
    return leases.get(lease) ?? leases.grant(lease, Math.max(ttlMs, minLeaseTtlMs), writer.timeMs);
  }

  #finish(running: RunningImport, step: StepOf<'finish'>, limits: StateMachineLimits): Refusal | undefined {
    const { next, source } = running;
    if (next.revision <= source.revision || next.sub > 0)
      return refusal(
        `the import stopped half-way, at revision ${next.revision}: run it again without --finish, or ${START_AGAIN}`,
      );
    const enable = { type: 'enable', secret: step.secret } as const;
    return (source.enablesAuth ? this.#options.auth.apply(enable, limits) : undefined) ?? this.#open();
  }

  /** Ends the import. Every lease gets its full TTL, as after a restart of etcd. */
  #open(): undefined {
    const { leases, writer } = this.#options;
    for (const id of leases.ids()) leases.renew(id, writer.timeMs);
    this.state = undefined;
    return undefined;
  }
}

function follows({ revision, createRevision, version }: ImportedChange, before: KeyState): boolean {
  if (version === 0) return before.version > 0;
  return version === before.version + 1 && createRevision === (before.createRevision || revision);
}

const refusal = (message: string): Refusal => ({ code: 'IMPORT_FAILED', message });
const tooManyLeases = ({ maxLeases }: StateMachineLimits): Refusal =>
  refusal(`etcd has more leases than limits.maxLeases (${maxLeases}) allows`);
