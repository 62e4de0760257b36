/**
 * A consistent view of the store for a series of reads, such as those of a transaction. It holds no data,
 * only the revision at which all its reads run.
 *
 * No request is spent on choosing that revision. The first read is linearizable, and the revision of its
 * response becomes the snapshot's. Reads that were sent concurrently may be answered at other revisions. If
 * `get('a')` returns first at revision 7 and `get('b')` then returns at 9, `b` is read again at 7, unless its
 * record shows that it was last modified at or before 7.
 *
 * Invariant: every result but that of `latest` is valid at the revision that the first response has fixed.
 */
import type { MaybePromise, StoredRecord } from '../../foundation/record.ts';
import type {
  GetResponse,
  ReadOptions,
  ScanPageRequest,
  ScanPageResponse,
} from '../../wire/messages/messages.ts';
import { getMany, KeyRequest } from '../requests/get_many.ts';
import { type StoreCore, TRANSIENT } from '../store_core.ts';
import type { ChannelOptions } from '../types/channel.ts';

export const LATEST: ReadOptions = { level: 'linearizable', minRevision: 0, revision: 0 };
/** Adds the transaction's abort signal and remaining timeout to the options of one read. */
export type CallOptionsOf = (own?: ChannelOptions) => ChannelOptions;

interface Versioned {
  readonly revision: number;
  readonly record?: StoredRecord | undefined;
}

export class Snapshot {
  /** The options for a read at the snapshot's revision. Undefined until the first response has fixed it. */
  at: ReadOptions | undefined;
  readonly #core: StoreCore;
  readonly callOptions: CallOptionsOf;
  #gathered: { at: ReadOptions; keys: Uint8Array[]; responses: Promise<GetResponse[]> } | undefined;

  constructor(core: StoreCore, callOptions: CallOptionsOf, at?: ReadOptions) {
    this.#core = core;
    this.callOptions = callOptions;
    this.at = at;
  }

  get(key: Uint8Array, options?: ChannelOptions): MaybePromise<GetResponse> {
    if (this.at !== undefined) return this.#get(key, this.at, options);
    return this.#first((at) => this.#get(key, at, options));
  }

  #get(key: Uint8Array, at: ReadOptions, options?: ChannelOptions): MaybePromise<GetResponse> {
    const { channel, isRemote } = this.#core;
    if (options?.isTransient && isRemote && channel.getMany !== undefined) return this.#gather(key, at);
    return channel.get(new KeyRequest(key, at), this.callOptions(options));
  }

  /** Sends the reads that a layer starts together, such as those of a batch of records, in one request. */
  #gather(key: Uint8Array, at: ReadOptions): Promise<GetResponse> {
    if (this.#gathered?.at !== at) {
      const keys: Uint8Array[] = [];
      const responses = Promise.resolve().then(() => {
        this.#gathered = undefined;
        return getMany(this.#core.channel, { ...at, keys }, this.callOptions(TRANSIENT));
      });
      this.#gathered = { at, keys, responses };
    }
    const position = this.#gathered.keys.push(key) - 1;
    return this.#gathered.responses.then((all) => all[position]!);
  }

  async getMany(keys: readonly Uint8Array[], options?: ChannelOptions): Promise<GetResponse[]> {
    const read = (at: ReadOptions, some: readonly Uint8Array[]): Promise<GetResponse[]> =>
      getMany(this.#core.channel, { ...at, keys: some }, this.callOptions(options));
    if (this.at !== undefined) return read(this.at, keys);
    const responses = await read(LATEST, keys);
    const others = [...keys.keys()].filter((at) => !this.#holds(responses[at]!));
    if (others.length === 0) return responses;
    const again = await read(
      this.at!,
      others.map((at) => keys[at]!),
    );
    for (const [i, at] of others.entries()) responses[at] = again[i]!;
    return responses;
  }

  scan(request: ScanPageRequest, options?: ChannelOptions): MaybePromise<ScanPageResponse> {
    const read = (at: ReadOptions) =>
      this.#core.channel.scan({ ...request, ...at }, this.callOptions(options));
    return this.at === undefined ? this.#first(read) : read(this.at);
  }

  /** Reads a key's newest version, which may be later than the snapshot. */
  async latest(key: Uint8Array): Promise<StoredRecord | undefined> {
    return (await this.#get(key, LATEST)).record;
  }

  /**
   * Whether a record that looks expired by the client's clock has really expired. The snapshot cannot tell,
   * because its revision may be from before the expiry. So this makes a linearizable read of the key, at
   * which the store deletes the key if it has expired by the store clock.
   */
  async isGone({ key }: StoredRecord): Promise<boolean> {
    return (await this.latest(key)) === undefined;
  }

  /** Returns whether a response to a latest read is valid at the snapshot. The first fixes the snapshot. */
  #holds({ revision, record }: Versioned): boolean {
    this.#core.observeRevision(revision);
    this.at ??= { level: 'sequential', revision, minRevision: revision };
    const own = this.at.revision;
    return revision === own || (revision > own && record !== undefined && record.modRevision <= own);
  }

  #first<R extends Versioned>(read: (at: ReadOptions) => MaybePromise<R>): MaybePromise<R> {
    const fix = (response: R): MaybePromise<R> => (this.#holds(response) ? response : read(this.at!));
    const response = read(LATEST);
    return response instanceof Promise ? response.then(fix) : fix(response);
  }
}
