/**
 * Keeps the log from taking the disk space that the flush of its entries needs.
 *
 * An entry takes space twice, in the log and in a table, and leaves the log only after its flush. A burst
 * that fills the disk with log can therefore never be flushed or truncated, and no delete can follow it.
 *
 * A node's _room_ is its free space, less what its applied entries will take when they are flushed. The
 * leader admits a write only if that write and all before it fit into its own room and a majority's, because
 * an entry that cannot commit would block every later delete. A follower checks its own room again.
 *
 * Positions count the bytes of entries, as `applier.appliedBytes` does.
 *
 * Invariant: a command that cannot grow the store, such as a delete, needs no room.
 */
import type { Clock } from '../../foundation/ports.ts';
import { cannotGrowStore } from '../../kv/alarms.ts';
import { quorumValue } from '../../raft/configuration.ts';
import { ENTRY_COMMAND, type Entry } from '../../raft/types.ts';
import { decodeCommand } from '../../wire/commands/command_codec.ts';
import { EntryReader } from '../../wire/commands/entry_codec.ts';
import type { Facts, SpaceReading } from '../condition/facts.ts';
import type { NodeStorage } from '../directory/node_storage.ts';
import type { Health } from './health.ts';
import { type Append, appendBytes } from './held_appends.ts';

const MIB = 1024 * 1024;
/** The room leaves out `neededBytes` divided by this, for deletes and metadata, but at most a mebibyte. */
const FLOOR_DIVISOR = 6;
/**
 * Until a new leader knows the rooms, it assumes `UNKNOWN_ROOM_BYTES`. After `UNKNOWN_MS` it goes by the
 * rooms that it knows, because a silent peer must not look like a full disk.
 */
const UNKNOWN_ROOM_BYTES = MIB;
const UNKNOWN_MS = 1_000;
/**
 * A follower without room still tries to log entries that have stayed uncommitted for this long. The cluster
 * needs it for those, as when another program has filled the disks since the leader last asked.
 */
const UNCOMMITTED_MS = 1_000;
/** The leader resends a dropped append within this time. */
const RESEND_MS = 1_500;
/** A follower reports NO_SPACE once it has had no room for its next entry for this long. */
const REFUSING_MS = 3_000;

export interface DiskBudgetOptions extends Pick<NodeStorage, 'log'> {
  readonly raft: { readonly id: number };
  readonly applier: { readonly appliedIndex: number; readonly appliedBytes: number };
  readonly proposals: { readonly pendingBytes: number };
  readonly health: Pick<Health, 'facts'>;
  readonly clock: Clock;
}

export class DiskBudget {
  readonly #options: DiskBudgetOptions;
  /** The facts from which `#limitBytes` was computed. */
  #facts: Facts | undefined;
  #limitBytes = 0;
  /** Since when this follower has had no room for the entries after `index`, and when it last checked. */
  #shortage = { index: -1, sinceMs: 0, lastMs: Number.NEGATIVE_INFINITY };

  constructor(options: DiskBudgetOptions) {
    this.#options = options;
  }

  /** The room for the entries after the applied index. Undefined until the disk has been measured. */
  get roomBytes(): number | undefined {
    const { health, applier } = this.#options;
    const { space } = health.facts;
    return space && roomOf(space) - 2 * (applier.appliedBytes - space.appliedBytes);
  }

  /** Whether this follower has just dropped an append for lack of room. */
  get isShort(): boolean {
    const { clock, log } = this.#options;
    const { index, lastMs } = this.#shortage;
    return index === log.lastIndex() && clock.monotonicMs() - lastMs < RESEND_MS;
  }

  get isRefusing(): boolean {
    return this.isShort && this.#shortage.lastMs - this.#shortage.sinceMs >= REFUSING_MS;
  }

  /** Whether the leader may propose a write of `bytes`, after `aheadBytes` of writes that still wait. */
  admits(bytes: number, aheadBytes: number): boolean {
    const { health, applier, proposals } = this.#options;
    if (health.facts !== this.#facts) this.#updateLimit(health.facts);
    return 2 * (applier.appliedBytes + proposals.pendingBytes + aheadBytes) + bytes <= this.#limitBytes;
  }

  /** Returns `PeerReport.limitBytes` for a peer that has `roomBytes` for the entries after `appliedIndex`. */
  limitOfPeer(appliedIndex: number, roomBytes: number): number {
    const { log, applier } = this.#options;
    const lagBytes = log.bytesAfter(appliedIndex) - log.bytesAfter(applier.appliedIndex);
    return limitOf(applier.appliedBytes - lagBytes, roomBytes);
  }

  /** Whether this follower may log the entries of `append`. */
  accepts(append: Append): boolean {
    const { log, applier, clock } = this.#options;
    const { prevIndex, commit, entries } = append;
    const bytes = log.bytesAfter(applier.appliedIndex) + appendBytes(append);
    if (2 * bytes <= (this.roomBytes ?? UNKNOWN_ROOM_BYTES) || !entries.some(mayGrowStore)) return true;
    const lastMs = clock.monotonicMs();
    const sinceMs = this.isShort ? this.#shortage.sinceMs : lastMs;
    this.#shortage = { index: log.lastIndex(), sinceMs, lastMs };
    if (commit > prevIndex || lastMs - sinceMs < UNCOMMITTED_MS) return false;
    // The appends that follow this one need not wait again.
    this.#shortage.index = prevIndex + entries.length;
    return true;
  }

  #updateLimit(facts: Facts): void {
    const { raft, applier } = this.#options;
    const { space, peers, configuration, tenureMs } = facts;
    const limits = new Map(peers.flatMap(({ id, report }) => (report ? [[id, report.limitBytes]] : [])));
    if (space !== undefined) limits.set(raft.id, limitOf(space.appliedBytes, roomOf(space)));
    const unknownBytes = Math.min(
      ...configuration.voters.map((id) => limits.get(id) ?? Number.POSITIVE_INFINITY),
      tenureMs < UNKNOWN_MS ? limitOf(applier.appliedBytes, UNKNOWN_ROOM_BYTES) : Number.POSITIVE_INFINITY,
    );
    const limitOfVoter = (id: number): number => limits.get(id) ?? unknownBytes;
    this.#limitBytes = Math.min(limitOfVoter(raft.id), quorumValue(configuration, limitOfVoter, []));
    this.#facts = facts;
  }
}

/** The reserve counts, because the node empties it when a flush needs the space. */
function roomOf({
  freeBytes,
  reserveBytes,
  temporaryBytes,
  unflushedBytes,
  neededBytes,
}: SpaceReading): number {
  const floorBytes = Math.min(MIB, neededBytes / FLOOR_DIVISOR);
  return freeBytes + reserveBytes + temporaryBytes - unflushedBytes - floorBytes;
}

/**
 * Returns the limit for twice a write's position plus its size. A single write may thus fill the room, and a
 * burst half of it, which leaves the space for merges.
 */
function limitOf(positionBytes: number, roomBytes: number): number {
  return 2 * positionBytes + roomBytes / 2;
}

function mayGrowStore({ kind, data }: Entry): boolean {
  if (kind !== ENTRY_COMMAND) return false;
  const reader = new EntryReader(data);
  while (reader.next()) if (!cannotGrowStore(decodeCommand(reader.command()))) return true;
  return false;
}
