/**
 * Persists this node's epoch and each other voter's latest known epoch in `epochs.json`
 * (docs/internals/formats/epochs.md). Epochs expose a member that has lost its disk or was restored from an
 * old copy. Such a member has forgotten its votes and acknowledged entries, and would break Raft's safety.
 *
 * A node begins a new epoch at each start and periodically while running. An epoch is an incrementing number
 * plus a random mark. The node persists it before announcing it, and peers persist it before replying. A
 * member whose directory was wiped or rolled back reuses a number with a different mark, which start_check.ts
 * detects.
 *
 * Invariants:
 * - An epoch is announced only after it is durable.
 * - The number advances only after the previous epoch is confirmed, so repeated restarts cannot skip past the
 *   number that peers know.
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

/** Returns the record to assume for a directory without `epochs.json`: every initial voter is at epoch 1. */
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
  /** Tail of the promise chain that serializes writes. */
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

  /** This node's latest durable epoch, which is safe to announce. */
  get own(): Epoch {
    return this.#own;
  }

  /**
   * True for an initial member until its peers have accepted its first epoch. Until then it has never voted
   * from this directory.
   */
  get founding(): boolean {
    return this.#document.founding;
  }

  /** The reason why this directory must no longer be used, or empty if it is usable. */
  get lost(): string {
    return this.#document.lost;
  }

  /**
   * Begins a new epoch, unless the peers have not accepted the current one yet. Otherwise repeated restarts
   * could count a rolled-back directory past the epoch that the peers know.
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
   * Marks the directory as permanently unusable.
   * @throws DiskError
   */
  async markUnusable(why: string): Promise<void> {
    this.#document = { ...this.#document, lost: why };
    await this.#save();
  }

  /**
   * Records a peer's epoch and drops removed members. Returns false if the epoch is older than or conflicts
   * with the known one, which means that the peer has lost state.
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
      // A duplicate request: wait for the first one's write, which may still be in flight.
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

  /** Persists the record. Returns false if the disk is full. */
  async #save(): Promise<boolean> {
    const written = this.#writeChain.then(() =>
      writeChecksummedJson(this.#disk, this.#path, FILE, this.#document),
    );
    // This caller receives the error below. Later writes must still run.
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
