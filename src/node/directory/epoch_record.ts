/**
 * The epochs of this node, and the newest one that it knows of each other voter: the file `epochs.json` (docs/formats/epochs.md).
 *
 * A node begins an epoch at each start, and now and then while it runs. An epoch has a number, one above the one before, and a random mark. The node writes it down before it tells its peers,
 * and they write it down before they answer. A member whose directory was emptied or copied back from a backup comes with a number that was used before, and another mark: start_check.ts.
 *
 * Invariants: nobody is told an epoch that is not on disk; a number is taken only after the epoch before was confirmed, so that starting again and again never gets past the number that
 * the peers know; what `take` has accepted is on disk when it resolves. Only on a full disk do changes stay in memory until a later one can be written: a node must be able to start there,
 * to make room.
 */
import * as z from 'zod';
import { KvError, messageOf } from '../../errors.ts';
import type { Random } from '../../ports.ts';
import type { Configuration, NodeId } from '../../raft/types.ts';
import { type Disk, DiskError } from '../../storage/disk/disk.ts';
import { checksumOf, checksumSchema, refuseNewer, writeSealedJson } from './checksummed_json.ts';

const FORMAT_VERSION = 1;
const FILE = 'epochs.json';
const MARK_BYTES = 8;

export const epochSchema = z.object({
  number: z.number().int().min(0),
  mark: z.string().regex(/^[0-9a-f]{0,16}$/),
});
export type Epoch = z.infer<typeof epochSchema>;

const documentSchema = z.strictObject({
  formatVersion: z.literal(FORMAT_VERSION),
  own: epochSchema,
  confirmed: z.boolean(),
  founding: z.boolean(),
  lost: z.string(),
  peers: z.array(epochSchema.extend({ id: z.number().int().min(1) })),
});
type Document = z.infer<typeof documentSchema>;
const sealSchema = z.looseObject({ checksum: checksumSchema });

/** What node.json says of the directory's node, as far as it matters here. */
interface Founded {
  readonly nodeId: NodeId;
  readonly configuration: Configuration;
}

/** Begins the record of a new directory. A cluster of one needs none until others join. REQUIRES: node.json is not there yet. @throws DiskError */
export async function writeFirstRecord(disk: Disk, path: string, founded: Founded): Promise<void> {
  const { voters, members } = founded.configuration;
  const founds = voters.includes(founded.nodeId);
  if (founds && members.length === 1) return;
  await writeSealedJson(disk, path, FILE, {
    formatVersion: FORMAT_VERSION,
    own: { number: 0, mark: '' },
    confirmed: true,
    founding: founds,
    lost: '',
    peers: [],
  } satisfies Document);
}

/** Directories from before there was this file: everybody who founded the cluster counts as having begun one epoch. */
function recordOfOlderDirectory({ nodeId, configuration }: Founded): Document {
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

async function read(disk: Disk, path: string): Promise<Document | undefined> {
  const file = `${path}/${FILE}`;
  if (!(await disk.exists(file))) return undefined;
  const text = new TextDecoder().decode(await disk.readFile(file));
  try {
    const given: unknown = JSON.parse(text);
    refuseNewer(file, given, FORMAT_VERSION);
    const { checksum, ...document } = sealSchema.parse(given);
    if (checksum !== checksumOf(document)) throw new Error('the checksum is wrong');
    return documentSchema.parse(document);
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
  /** The end of the chain of writes. */
  #written: Promise<void> = Promise.resolve();

  private constructor(disk: Disk, path: string, document: Document) {
    this.#disk = disk;
    this.#path = path;
    this.#document = document;
    this.#own = document.own;
  }

  /** @throws KvError CORRUPT; DiskError */
  static async open(disk: Disk, path: string, founded: Founded): Promise<EpochRecord> {
    return new EpochRecord(disk, path, (await read(disk, path)) ?? recordOfOlderDirectory(founded));
  }

  /** The epoch that peers may be told. */
  get own(): Epoch {
    return this.#own;
  }

  /** True until the first epoch of a founder was confirmed: it has never voted with this directory. */
  get founding(): boolean {
    return this.#document.founding;
  }

  /** Why this directory must not be used any more; empty: it may be. */
  get lost(): string {
    return this.#document.lost;
  }

  /** Begins an epoch, unless the one before was never confirmed: then that one goes on. @throws DiskError */
  async begin(random: Random): Promise<void> {
    const { confirmed, founding } = this.#document;
    if (!confirmed) return;
    const mark = Buffer.from(random.bytes(MARK_BYTES)).toString('hex');
    const next = { number: this.#own.number + 1, mark };
    this.#document = { ...this.#document, own: next, confirmed: false };
    if (await this.#save()) this.#own = next;
    else if (founding)
      throw new DiskError('NO_SPACE', this.#path, `${this.#path}: no room to found a cluster`);
    else this.#document = { ...this.#document, own: this.#own };
  }

  /** The peers have accepted this epoch. @throws DiskError */
  async confirm(): Promise<void> {
    this.#document = { ...this.#document, confirmed: true, founding: false };
    await this.#save();
  }

  /** The node never starts from this directory again. @throws DiskError */
  async giveUp(why: string): Promise<void> {
    this.#document = { ...this.#document, lost: why };
    await this.#save();
  }

  /**
   * Notes the epoch of a peer, and forgets peers that are no members any more. False when it cannot follow the one that is known: the peer has forgotten that one.
   * @throws DiskError
   */
  async take(id: NodeId, { number, mark }: Epoch, { members, lastId }: Configuration): Promise<boolean> {
    const { peers } = this.#document;
    const known = peers.find((peer) => peer.id === id);
    if (known !== undefined && known.number >= number) {
      if (known.number !== number || known.mark !== mark) return false;
      // Asked again before the first answer: that one may still be on its way to the disk.
      await this.#written;
      return true;
    }
    const others = peers.filter(
      (peer) => peer !== known && (peer.id > lastId || members.some((member) => member.id === peer.id)),
    );
    this.#document = { ...this.#document, peers: [...others, { id, number, mark }] };
    await this.#save();
    return true;
  }

  /** Resolves when nothing is being written any more. */
  idle(): Promise<void> {
    return this.#written;
  }

  /** False on a full disk. */
  async #save(): Promise<boolean> {
    const written = this.#written.then(() => writeSealedJson(this.#disk, this.#path, FILE, this.#document));
    // Whoever waits for this write is told; those after it are tried all the same.
    this.#written = written.catch(() => undefined);
    try {
      await written;
      return true;
    } catch (error) {
      if (error instanceof DiskError && error.code === 'NO_SPACE') return false;
      throw error;
    }
  }
}
