/**
 * Persists this node's epoch and each other voter's latest known epoch in `epochs.json`
 * (docs/internals/formats/epochs.md). Epochs expose a member that has lost its disk or was restored from an
 * old copy. Such a member has forgotten its votes and acknowledged entries, and would break Raft's safety.
 *
 * A node begins a new epoch at each start and periodically while running. An epoch is an incrementing number
 * plus a random mark. The node persists it before announcing it, and peers persist it before replying. A
 * member whose directory was wiped or rolled back announces a number that it has used before, but with a
 * different mark. start_check.ts detects that.
 *
 * Invariants:
 * - An epoch is announced only after it is durable.
 * - The number advances only after the peers have accepted the previous epoch. A rolled-back node therefore
 *   cannot overtake the number that its peers know by restarting repeatedly.
 * - An epoch accepted by `acceptPeerEpoch` is durable when the call resolves. On a full disk, changes instead
 *   stay in memory until a later write succeeds, because the node must be able to start and free space.
 */
import * as z from 'zod';
import { KvError, messageOf } from '../../foundation/errors.ts';
import { lazy } from '../../foundation/lazy.ts';
import type { Random } from '../../foundation/ports.ts';
import { wasRemoved } from '../../raft/configuration.ts';
import type { Configuration, NodeId } from '../../raft/types.ts';
import { type Disk, DiskError } from '../../storage/disk/disk.ts';
import { rejectNewerFormat, verifyChecksummed, writeChecksummedJson } from './checksummed_json.ts';

const FORMAT_VERSION = 1;
const FILE = 'epochs.json';
const MARK_BYTES = 8;

export const epochSchema = lazy(() =>
  z.object({
    number: z.number().int().min(0),
    mark: z.string().regex(/^[0-9a-f]{0,16}$/),
  }),
);
export type Epoch = z.infer<ReturnType<typeof epochSchema>>;

const documentSchema = lazy(() =>
  z.strictObject({
    formatVersion: z.literal(FORMAT_VERSION),
    own: epochSchema(),
    confirmed: z.boolean(),
    founding: z.boolean(),
    lost: z.string(),
    peers: z.array(epochSchema().extend({ id: z.number().int().min(1) })),
  }),
);
type Document = z.infer<ReturnType<typeof documentSchema>>;

/** The fields of node.json that this module needs. */
interface InitialIdentity {
  readonly nodeId: NodeId;
  readonly configuration: Configuration;
}

/**
 * Writes the first `epochs.json` of a new directory. A single-node cluster needs none until others join.
 * REQUIRES: node.json does not exist yet.
 * @throws DiskError
 */
export async function writeFirstRecord(disk: Disk, path: string, identity: InitialIdentity): Promise<void> {
  const { voters, members } = identity.configuration;
  const isFounder = voters.includes(identity.nodeId);
  if (isFounder && members.length === 1) return;
  await writeChecksummedJson(disk, path, FILE, {
    formatVersion: FORMAT_VERSION,
    own: { number: 0, mark: '' },
    confirmed: true,
    founding: isFounder,
    lost: '',
    peers: [],
  } satisfies Document);
}

/**
 * Returns the epochs to assume for a directory without `epochs.json`, which a single node or an old release
 * has created. This node and every other initial voter count as being at epoch 1.
 */
function legacyRecord({ nodeId, configuration }: InitialIdentity): Document {
  const first = { number: 1, mark: '' };
  const others = configuration.voters.filter((id) => id !== nodeId);
  return {
    formatVersion: FORMAT_VERSION,
    own: first,
    confirmed: true,
    founding: false,
    lost: '',
    peers: others.map((id) => ({ id, ...first })),
  };
}

async function readEpochFile(disk: Disk, path: string): Promise<Document | undefined> {
  const file = `${path}/${FILE}`;
  if (!(await disk.exists(file))) return undefined;
  const text = new TextDecoder().decode(await disk.readFile(file));
  try {
    const parsed: unknown = JSON.parse(text);
    rejectNewerFormat(file, parsed, FORMAT_VERSION);
    return verifyChecksummed(parsed, documentSchema());
  } catch (cause) {
    if (cause instanceof KvError) throw cause;
    const problem = messageOf(cause);
    throw new KvError('CORRUPT', `${file} is damaged: ${problem}`, {
      cause,
      details: { file, offset: 0, problem },
    });
  }
}

export class EpochRecord {
  readonly #disk: Disk;
  readonly #path: string;
  #document: Document;
  #own: Epoch;
  /**
   * Resolves when the last queued write of `epochs.json` has ended. Each write waits for it, so no two
   * overlap.
   */
  #writeChain: Promise<void> = Promise.resolve();

  private constructor(disk: Disk, path: string, document: Document) {
    this.#disk = disk;
    this.#path = path;
    this.#document = document;
    this.#own = document.own;
  }

  /** @throws KvError CORRUPT; DiskError */
  static async open(disk: Disk, path: string, identity: InitialIdentity): Promise<EpochRecord> {
    return new EpochRecord(disk, path, (await readEpochFile(disk, path)) ?? legacyRecord(identity));
  }

  /** This node's latest epoch that is safely on disk. Only such an epoch may be announced to the peers. */
  get own(): Epoch {
    return this.#own;
  }

  /**
   * True while this node is one of a new cluster's initial members, and its peers have not yet accepted its
   * first epoch. Such a node has never voted with this data directory.
   */
  get founding(): boolean {
    return this.#document.founding;
  }

  /**
   * The error message with which the node has stopped for good (MEMBER_STATE_LOST), as after it found that
   * its directory was rolled back. Empty if the directory is usable.
   */
  get lost(): string {
    return this.#document.lost;
  }

  /**
   * Increments this node's epoch and saves it. Does nothing if the peers have not yet accepted the current
   * epoch. Without that rule, a node restored from an old copy could restart until its epoch exceeds the one
   * that its peers remember, and they would not notice the rollback.
   * @throws DiskError
   */
  async begin(random: Random): Promise<void> {
    const { confirmed, founding } = this.#document;
    if (!confirmed) return;
    const mark = Buffer.from(random.bytes(MARK_BYTES)).toString('hex');
    const next = { number: this.#own.number + 1, mark };
    this.#document = { ...this.#document, own: next, confirmed: false };
    if (await this.#save()) this.#own = next;
    else if (founding)
      throw new DiskError('NO_SPACE', this.#path, `${this.#path}: no disk space to bootstrap the cluster`);
    else this.#document = { ...this.#document, own: this.#own };
  }

  /**
   * Records that the peers have accepted the current epoch.
   * @throws DiskError
   */
  async confirm(): Promise<void> {
    this.#document = { ...this.#document, confirmed: true, founding: false };
    await this.#save();
  }

  /**
   * Records in `epochs.json` that this node must never start from this directory again, and why.
   * @throws DiskError
   */
  async markUnusable(why: string): Promise<void> {
    this.#document = { ...this.#document, lost: why };
    await this.#save();
  }

  /**
   * Saves the epoch that a peer announces, and forgets the epochs of members that have left the cluster.
   * Returns false if this node already knows a higher epoch of that peer, or the same number with another
   * random mark. Either means that the peer's directory was wiped or rolled back.
   * @throws DiskError
   */
  async acceptPeerEpoch(
    id: NodeId,
    { number, mark }: Epoch,
    { members, lastId }: Configuration,
  ): Promise<boolean> {
    const { peers } = this.#document;
    const known = peers.find((peer) => peer.id === id);
    if (known !== undefined && known.number >= number) {
      if (known.number !== number || known.mark !== mark) return false;
      // The peer has announced this same epoch before. The write that saves it may still be running, so wait
      // for that write before accepting.
      await this.#writeChain;
      return true;
    }
    const others = peers.filter((peer) => peer !== known && !wasRemoved({ members, lastId }, peer.id));
    this.#document = { ...this.#document, peers: [...others, { id, number, mark }] };
    await this.#save();
    return true;
  }

  /** Resolves when all pending writes have finished. */
  idle(): Promise<void> {
    return this.#writeChain;
  }

  /** Writes `epochs.json`. Returns false if the disk is full. */
  async #save(): Promise<boolean> {
    const written = this.#writeChain.then(() =>
      writeChecksummedJson(this.#disk, this.#path, FILE, this.#document),
    );
    // Keep a failed write from rejecting the queue of writes, so that later ones still run. The `await` below
    // still receives the error.
    this.#writeChain = written.catch(() => undefined);
    try {
      await written;
      return true;
    } catch (error) {
      if (error instanceof DiskError && error.code === 'NO_SPACE') return false;
      throw error;
    }
  }
}
