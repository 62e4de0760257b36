/**
 * `kvorum/level`: an abstract-level database in a store.
 *
 * Invariants:
 * - A key is stored as ['level', bytes], which keeps the order and allows the empty key.
 * - Level wants a snapshot taken within a synchronous call, which a cluster cannot give, so `supports` denies
 *   snapshots. An iterator still reads one revision from its first read to its next seek.
 */
import {
  type AbstractClearOptions,
  type AbstractDatabaseOptions,
  AbstractIterator,
  type AbstractIteratorOptions,
  AbstractLevel,
} from 'abstract-level';
import { type AnyStore, internalsOf } from '../client/internals.ts';
import { KnownOptions } from '../client/requests/known_options.ts';
import type { BatchOperation, KeyBounds, KeyEntry, Store, Tuple } from '../client/types/store_types.ts';
import { adapterView, asBuffer, bufferCodec } from './adapter_view.ts';
import { deleteKeys } from './delete_keys.ts';

/** The default encodings of a database. Both default to `'utf8'`. */
export type LevelOptions<K, V> = Pick<AbstractDatabaseOptions<K, V>, 'keyEncoding' | 'valueEncoding'>;

type View = Store<Buffer, Buffer, Tuple>;
type Range = AbstractClearOptions<Buffer>;
type IteratorOptions = AbstractIteratorOptions<Buffer, Buffer>;
type Operation = { type: 'put'; key: Buffer; value: Buffer } | { type: 'del'; key: Buffer };

const OPTIONS = new KnownOptions('KvorumLevel', ['keyEncoding', 'valueEncoding', 'passive']);
const MANIFEST = {
  encodings: { buffer: true },
  has: true,
  implicitSnapshots: false,
  explicitSnapshots: false,
  createIfMissing: false,
  errorIfExists: false,
};

/** An abstract-level database below `['level']`. Closing it leaves the store open. */
export class KvorumLevel<K = string, V = string> extends AbstractLevel<Buffer | Uint8Array | string, K, V> {
  readonly #view: View;

  /** @throws KvError INVALID_ARGUMENT */
  constructor(store: AnyStore, options: LevelOptions<K, V> = {}) {
    OPTIONS.check(options, internalsOf(store).limits.strict);
    // Level hands even unknown options to its hooks.
    super(MANIFEST, options);
    this.#view = adapterView(store, ['level'], bufferCodec);
  }

  protected async _open(): Promise<void> {
    internalsOf(this.#view).core.checkOpen();
  }

  protected _get(key: Buffer): Promise<Buffer | undefined> {
    return this.#view.get([key]);
  }

  protected _getMany(keys: Buffer[]): Promise<(Buffer | undefined)[]> {
    return this.#view.getMany(keys.map((key) => [key]));
  }

  protected async _has(key: Buffer): Promise<boolean> {
    return (await this.#view.count({ key: [key] })) > 0;
  }

  protected async _hasMany(keys: Buffer[]): Promise<boolean[]> {
    return (await this._getMany(keys)).map((value) => value !== undefined);
  }

  protected async _put(key: Buffer, value: Buffer): Promise<void> {
    await this.#view.put([key], value);
  }

  protected async _del(key: Buffer): Promise<void> {
    await this.#view.delete([key]);
  }

  protected async _batch(operations: Operation[]): Promise<void> {
    // In Level the last operation on a key wins, whereas the store refuses a key that appears twice.
    const byKey = new Map<string, BatchOperation<Buffer>>();
    for (const one of operations) {
      const key = [one.key];
      byKey.set(
        one.key.toString('latin1'),
        one.type === 'put' ? { type: 'put', key, value: one.value } : { type: 'delete', key },
      );
    }
    await this.#view.batch([...byKey.values()]);
  }

  protected _clear(options: Range): Promise<void> {
    return deleteKeys(this.#view, boundsOf(options), limitOf(options), Boolean(options.reverse));
  }

  protected _iterator(options: IteratorOptions): AbstractIterator<this, Buffer, Buffer> {
    return new ScanIterator(this, this.#view, options);
  }
}

/** Copies the bounds, which are used later. In Level, `gte` and `lte` replace `gt` and `lt`. */
function boundsOf({ gt, gte, lt, lte }: Range): KeyBounds {
  const copy = (bound: Buffer | undefined): Tuple | undefined => bound && [Buffer.from(bound)];
  return {
    ...(gte === undefined ? { gt: copy(gt) } : { gte: copy(gte) }),
    ...(lte === undefined ? { lt: copy(lt) } : { lte: copy(lte) }),
  };
}

const limitOf = ({ limit = -1 }: Range): number => (limit < 0 ? Number.POSITIVE_INFINITY : limit);

function isWithin(target: Buffer, { gt, gte, lt, lte }: KeyBounds): boolean {
  const order = (bound: unknown): number => target.compare((bound as [Buffer])[0]);
  return !(
    (gt && order(gt) <= 0) ||
    (gte && order(gte) < 0) ||
    (lt && order(lt) >= 0) ||
    (lte && order(lte) > 0)
  );
}

class ScanIterator<Database> extends AbstractIterator<Database, Buffer, Buffer> {
  readonly #view: View;
  readonly #options: IteratorOptions;
  readonly #bounds: KeyBounds;
  /** What is left to read. Undefined after a seek beyond the bounds, which ends a Level iterator. */
  #rest: KeyBounds | undefined;
  #scan: AsyncIterator<KeyEntry<Buffer | undefined, Tuple>> | undefined;

  constructor(db: Database, view: View, options: IteratorOptions) {
    super(db, options);
    this.#view = view;
    this.#options = options;
    this.#bounds = boundsOf(options);
    this.#rest = this.#bounds;
  }

  protected async _next(): Promise<[Buffer | undefined, Buffer | undefined] | undefined> {
    if (this.#rest === undefined) return undefined;
    const { reverse, keys, values } = this.#options;
    const limit = Number.isFinite(this.limit) ? this.limit - this.count : undefined;
    this.#scan ??= this.#view
      .scan({ ...this.#rest, limit, reverse: Boolean(reverse), keysOnly: !values })
      [Symbol.asyncIterator]();
    const scan = this.#scan;
    const { done, value: entry } = await scan.next().catch((error: unknown) => {
      // A scan that has failed is done, which a second call would take for the end of the range.
      this.#scan = { next: () => Promise.reject(error) };
      throw error;
    });
    return done ? undefined : [keys ? asBuffer(entry.key[0] as Uint8Array) : undefined, entry.value];
  }

  protected _seek(target: Buffer): void {
    const from = { [this.#options.reverse ? 'lte' : 'gte']: [Buffer.from(target)] };
    this.#rest = isWithin(target, this.#bounds) ? { ...this.#bounds, ...from } : undefined;
    this.#scan = undefined;
  }
}
