/**
 * Generates the content of a store and well-formed requests at the limits.
 *
 * Invariant: no request exceeds a limit that is visible in the request itself, writes a key twice, or reads
 * a compacted revision. Only its cost can be a reason to refuse it.
 */
import { createHash } from 'node:crypto';
import { SeededRandom } from '../../../support/random.ts';
import type { Compare, Model, Operation, Range, Request, Span, Txn, Write } from './model.ts';

const KIB = 1024;
const MIB = 1024 * KIB;
const MAX_OPERATIONS = 10_000;
const MAX_DEPTH = 8;
/** Leaves space for the JSON of 10,000 operations within the limit of a request. */
const MAX_PAYLOAD_BYTES = 12 * MIB;
const HOUR_MS = 3_600_000;

/** Keys of one shape under a common prefix. */
export interface Region extends Span {
  readonly keys: number;
  readonly keyBytes: number;
  readonly valueBytes: number;
}

export const ALL_KEYS: Span = { start: 'k/', end: 'k0' };

export function regionsOf(scale: number) {
  const region = (name: string, keys: number, valueBytes: number, keyBytes = 0): Region => ({
    ...{ start: `k/${name}/`, end: `k/${name}0` },
    ...{ keys: Math.ceil(keys), keyBytes, valueBytes },
  });
  return {
    large: region('large', 4 * scale, 8 * MIB),
    medium: region('medium', 300 * scale, 64 * KIB),
    /** Control characters, which take six bytes each in JSON. */
    escaped: region('escaped', 4 * scale, MIB),
    long: region('long', 100 * scale, 8, 64 * KIB),
    many: region('many', Math.min(100_000 * scale, 200_000), 4),
    history: region('history', 500, 4),
    dead: region('dead', Math.min(60_000 * scale, 300_000), 4),
    counters: region('counters', MAX_OPERATIONS, 1),
  };
}
type Regions = ReturnType<typeof regionsOf>;

const times = <T>(count: number, make: (at: number) => T): T[] =>
  Array.from({ length: count }, (_, at) => make(at));
const keyOf = ({ start, keyBytes }: Region, index: number): string =>
  `${start}${String(index).padStart(6, '0')}`.padEnd(keyBytes, 'x');
const txn = (then: Operation[], compare: Compare[] = [], otherwise: Operation[] = []): Txn => ({
  ...{ type: 'txn', compare, then },
  else: otherwise,
});

export class Requests extends SeededRandom {
  readonly regions: Regions;
  /** The etcd API counts every range, so its requests must ask the model for the same. */
  countsRanges = false;
  readonly #model: Model;
  readonly #scale: number;
  /** Incompressible text that values are cut from. */
  readonly #noise: string;

  constructor(seed: number, model: Model, scale: number) {
    super(seed);
    this.#model = model;
    this.#scale = scale;
    this.regions = regionsOf(scale);
    this.#noise = createHash('shake128', { outputLength: 8 * MIB })
      .update(String(seed))
      .digest('base64');
  }

  /** Fills an empty store. Revision 2 is from before every region. */
  *fill(): Generator<Request> {
    yield this.marker();
    const { history, dead } = this.regions;
    yield* this.#batches(this.#puts(dead, dead.keys));
    const keys = times(dead.keys - 1, (at) => keyOf(dead, at));
    yield* this.#batches(keys.map((key) => ({ type: 'delete', key })));
    for (let version = 0; version < Math.min(100 * this.#scale, 400); version++)
      yield* this.#batches(this.#puts(history, history.keys));
    yield* this.refill();
  }

  /** Restores each region that has lost half of its keys. */
  *refill(): Generator<Request> {
    for (const region of Object.values(this.regions))
      if (region !== this.regions.dead && this.#model.entries(region).length <= region.keys / 2)
        yield* this.#batches(this.#puts(region, region.keys));
  }

  /** Attaches keys to a lease. */
  attach(lease: bigint): Generator<Request> {
    const region = this.#region(this.regions.long);
    const puts = this.#puts(region, Math.min(region.keys, MAX_OPERATIONS));
    return this.#batches(puts.map((put) => ({ ...put, lease })));
  }

  marker(): Request & Operation {
    return { type: 'put', key: 'k/marker', value: String(this.below(1_000)) };
  }

  gets(): Txn {
    const revision = this.#revision();
    return this.#wrap(this.#someKeys(true).map((key) => ({ type: 'get', key, ...revision })));
  }

  ranges(): Txn {
    const region = this.#region();
    return this.#wrap(this.#repeat(region, () => this.range(region)));
  }

  /** Each write makes the ranges after it read again. */
  rangesBetweenWrites(): Txn {
    const { counters } = this.regions;
    const range = this.range(this.#region(this.regions.long));
    const puts = this.#puts(counters, this.pick([2, 30, 300]));
    return this.#wrap(puts.flatMap((put) => [put, range]));
  }

  compares(): Txn {
    const region = this.#region();
    // Most comparisons hold, because the first that fails ends the work.
    const target = () =>
      this.chance(0.1)
        ? ({
            modRevision: this.#model.revision - this.below(20),
            op: this.pick(['<', '>'] as const),
          } as const)
        : this.pick([
            { value: '?', op: '!=' },
            { version: 1e6, op: '<' },
            { createRevision: 1, op: '!=' },
          ] as const);
    const compares = this.#repeat(region, (): Compare => {
      const { start, end } = this.#span(region);
      return { ...(this.chance(0.3) ? { key: this.#key(region) } : { key: start, end }), ...target() };
    });
    return txn([this.marker()], compares, [{ type: 'get', key: 'k/marker' }]);
  }

  /** Small operations that read, return or rewrite the values in the store. */
  rewrites(): Txn {
    const region = this.#region();
    const live = this.#model.entries(region).slice(0, this.#count(region));
    const prevKv = this.chance(0.5);
    const value = this.chance(0.6) ? ({ ignoreValue: true } as const) : undefined;
    const short = { ...region, valueBytes: Math.min(region.valueBytes, 100) };
    return this.#wrap(
      live.map(({ key }) => ({ type: 'put', key, prevKv, ...(value ?? { value: this.#value(short) }) })),
    );
  }

  touches(): Txn {
    const ttlMs = this.pick([0, 24 * HOUR_MS]);
    return this.#wrap(this.#someKeys(false).map((key) => ({ type: 'touch', key, ttlMs })));
  }

  increments(): Txn {
    const { counters } = this.regions;
    const by = this.below(100);
    return this.#wrap(
      times(this.#count(counters), (at) => ({ type: 'increment', key: keyOf(counters, at), by })),
    );
  }

  deletes(): Txn {
    const prevKv = this.chance(0.3);
    return this.#wrap(this.#someKeys(true).map((key) => ({ type: 'delete', key, prevKv })));
  }

  deleteRanges(): Txn {
    const region = this.#region();
    const prevKv = this.chance(0.3);
    return this.#wrap(this.#repeat(region, () => ({ type: 'deleteRange', ...this.#span(region), prevKv })));
  }

  deleteRange(): Request {
    return { type: 'deleteRange', ...this.#span(this.#region()) };
  }

  batch(): Request {
    // JSON cannot carry a full batch of escaped values.
    const region = this.#region(this.regions.escaped);
    const puts = this.#puts(region, Math.min(region.keys, this.#count(region)));
    const deletes = this.pick([0, 0.1, 1]);
    const writes = puts.map((put): Write => (this.chance(deletes) ? { type: 'delete', key: put.key } : put));
    return this.#batches(writes).next().value;
  }

  /** A put or get of one key, of any size. */
  plain(): Request {
    const region = this.#region();
    const key = this.#key(region);
    if (this.chance(0.5)) return { type: 'get', key, ...this.#revision() };
    return { type: 'put', key, value: this.#value(region) };
  }

  /** A write whose result a session has to keep. */
  largeResult(): Txn {
    const { many } = this.regions;
    const end = keyOf(many, this.pick([3_000, 6_000, 6_000, 20_000]));
    return txn([{ type: 'range', start: many.start, end }, this.marker()]);
  }

  compaction(): Request {
    const { revision, compactRevision } = this.#model;
    return { type: 'compact', revision: compactRevision + 1 + this.below(revision - compactRevision) };
  }

  range(region = this.#region()): Range {
    const middle = 1 + this.below(this.#model.revision);
    const sortTarget = this.pick(['key', 'version', 'createRevision', 'modRevision', 'value'] as const);
    const sortOrder = this.pick(['ascend', 'descend'] as const);
    const view = this.pick([
      {},
      { countOnly: true },
      { keysOnly: true },
      { limit: 1 },
      { limit: 1, sortOrder: 'descend' },
      { limit: this.pick([1, 1_000, 100_000]), keysOnly: this.chance(0.5) },
      { limit: this.pick([1, 100]), sortTarget, sortOrder, keysOnly: this.chance(0.5) },
      { sortTarget, sortOrder },
      { limit: 1, ...this.pick([{ minModRevision: middle }, { maxCreateRevision: middle }]) },
    ] as const);
    const total = (this.chance(0.2) || this.countsRanges) && { withTotal: true };
    return { type: 'range', ...this.#span(region), ...view, ...total, ...this.#revision() };
  }

  /** Adds a write to most transactions, so that they enter the log, and nests some. */
  #wrap(operations: Operation[]): Txn {
    const all = this.chance(0.8) ? [...operations, this.marker()] : operations;
    const shape = this.below(5);
    if (shape === 0) return times(MAX_DEPTH - 1, () => 0).reduce((inner) => txn([inner]), txn(all));
    if (shape === 1) return txn(all.slice(-MAX_OPERATIONS / 2).map((one) => txn([one])));
    return shape === 2 ? txn([], [{ key: 'k/marker', version: 0 }], all) : txn(all);
  }

  /** The largest count leaves space for what `#wrap` adds. */
  #count({ keyBytes }: Region): number {
    const most = Math.min(MAX_OPERATIONS - MAX_DEPTH, Math.floor(MAX_PAYLOAD_BYTES / (2 * keyBytes)));
    // The costliest requests are those that just fit their budget, at any count.
    return this.chance(0.4) ? most : Math.floor(most ** this.next());
  }

  /** Repeats up to four distinct items. */
  #repeat<T>(region: Region, make: () => T): T[] {
    const distinct = times(this.pick([1, 1, 4]), make);
    return times(this.#count(region), (at) => distinct[at % distinct.length]!);
  }

  #someKeys(mayRepeat: boolean): string[] {
    const region = this.#region();
    if (mayRepeat && this.chance(0.5)) return this.#repeat(region, () => this.#key(region));
    const count = Math.min(this.#count(region), region.keys);
    const stride = Math.floor(region.keys / count);
    return times(count, (at) => keyOf(region, at * stride));
  }

  #region(except?: Region): Region {
    const { large, many, history, dead } = this.regions;
    const regions = [...Object.values(this.regions), large, large, many, history, dead];
    return this.pick(regions.filter((region) => region !== except));
  }

  #key(region: Region): string {
    return keyOf(region, this.below(region.keys));
  }

  #span(region: Region): Span {
    if (this.chance(0.6)) return { start: region.start, end: region.end };
    const first = this.below(region.keys);
    return { start: keyOf(region, first), end: keyOf(region, first + this.pick([1, 10, 1_000, 30_000])) };
  }

  #revision(): { revision?: number } {
    if (this.chance(0.6)) return {};
    const oldest = Math.max(2, this.#model.compactRevision);
    return { revision: this.chance(0.4) ? oldest : oldest + this.below(this.#model.revision - oldest + 1) };
  }

  /** Counters stay numbers. */
  #value({ start, valueBytes }: Region): string {
    if (start === this.regions.counters.start) return String(this.below(10));
    if (start === this.regions.escaped.start) return String(this.below(10)).padStart(valueBytes, '\x01');
    const from = this.below(this.#noise.length - valueBytes);
    return this.#noise.slice(from, from + valueBytes);
  }

  #puts(region: Region, count: number): (Write & { type: 'put' })[] {
    return times(count, (at) => ({ type: 'put', key: keyOf(region, at), value: this.#value(region) }));
  }

  *#batches(writes: Write[]): Generator<Request> {
    let [operations, bytes] = [[] as Write[], 0];
    for (const write of writes) {
      const size = write.key.length + ('value' in write ? write.value.length : 0);
      if (operations.length === MAX_OPERATIONS || bytes + size > MAX_PAYLOAD_BYTES) {
        yield { type: 'batch', operations };
        [operations, bytes] = [[], 0];
      }
      operations.push(write);
      bytes += size;
    }
    yield { type: 'batch', operations };
  }
}
