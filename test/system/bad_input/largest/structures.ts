/**
 * Generates what a user may put into the keys of a queue or a collection (docs/internals/formats/).
 *
 * Invariant: every key and value is within the limits of the store, so no put is refused.
 */
import { createHash } from 'node:crypto';
import { encodeTuple, type Tuple } from '../../../../src/client/requests/tuples.ts';
import { timeText } from '../../../../src/layer_rules/queue/job_keys.ts';
import { SeededRandom } from '../../../support/random.ts';

const KIB = 1024;
const MIB = 1024 * KIB;
const MAX_VALUE_BYTES = 8 * MIB;
/** Just below the sizes at which the node stops parsing a kind of record. */
const SIZES = [100, 4 * KIB - 8, 40 * KIB - 8, 128 * KIB - 8, MIB - 8, MAX_VALUE_BYTES];
const COUNTS = [3, 100, 1_000, 10_000, 50_000];
/** What one store may hold at the scale 1. */
const STORE_BYTES = 64 * MIB;
const LONG_PART_BYTES = 60 * KIB;
const NOISE = createHash('shake128', { outputLength: MAX_VALUE_BYTES }).digest();

/** The sections that a route reads together. A store fills one group, with the same ids in each section. */
const GROUPS = [
  ['ready', 'value', 'place'],
  ['delayed', 'value', 'seen'],
  ['active', 'value', 'notes', 'lapsed', 'again', 'slot'],
  ['dead', 'value'],
  ['schedule', 'due', 'ran'],
  ['paused'],
  ['rules'],
] as const;
type QueueSection = (typeof GROUPS)[number][number];
export const QUEUE_SECTIONS = [...new Set(GROUPS.flat())];
export const COLLECTION_SECTIONS = [
  'indexes',
  'record',
  'index',
  'pending',
  'backfill',
  'migration',
] as const;
type CollectionSection = (typeof COLLECTION_SECTIONS)[number];
export type Section = QueueSection | CollectionSection;

/** JSON that a careless reader cannot convert, compare or iterate. */
const ODD = [
  ...['null', 'true', '-1', '0.5', '1e400', '9007199254740993', '""', '"\\ud800"', '"\\u0000"', '[]', '{}'],
  ...['{"toString":1,"valueOf":1}', '[{"toString":1}]', '[[{"toString":1},{"toString":1},{"toString":1}]]'],
  ...[
    '{"length":15}',
    '{"__proto__":null}',
    '{"$kvorum":"rich/1","json":1,"meta":{"values":["Date"],"v":1}}',
  ],
];

export interface Put {
  readonly type: 'put';
  readonly key: Uint8Array;
  readonly value: Uint8Array | string;
}

export interface Content {
  readonly description: string;
  readonly puts: Iterable<Put>;
  /** Some ids of its jobs or records. */
  readonly ids: readonly string[];
  /** The number of keys with a spoiled value, and the most bytes of each. */
  readonly count: number;
  readonly bytes: number;
}

export const times = <T>(count: number, make: (at: number) => T): T[] =>
  Array.from({ length: count }, (_, at) => make(at));
const repeated = (text: string, bytes: number): string =>
  text.repeat(Math.max(0, Math.floor(bytes / text.length)));
const put = (key: Tuple, value: Put['value']): Put => ({ type: 'put', key: encodeTuple(key), value });

/** JSON of at most so many bytes. */
const BULK = {
  text: (bytes) => `"${repeated('x', bytes - 2)}"`,
  escapes: (bytes) => `"${repeated('\\u0001', bytes - 2)}"`,
  objects: (bytes) => `[${repeated('{},', bytes - 4)}{}]`,
  claims: (bytes) => `[${repeated('[1,"w",1],', bytes - 4)}[]]`,
  numbers: (bytes) => `[${times(Math.floor(bytes / 8) - 1, (at) => at)}]`,
  fields: (bytes) => `{${times(Math.floor(bytes / 11) - 1, (at) => `"${at}":0`)}}`,
  deep: (bytes) => repeated('[', bytes / 2) + repeated(']', bytes / 2),
  dates(bytes) {
    const count = Math.floor(bytes / 48) - 2;
    const types = times(count, (at) => `"${at}":["Date"]`);
    return `{"$kvorum":"rich/1","json":[${times(count, () => '"1970-01-01T00:00:00.000Z"')}],"meta":{"values":{${types}},"v":1}}`;
  },
} satisfies Record<string, (bytes: number) => string>;
const BULK_NAMES = Object.keys(BULK) as (keyof typeof BULK)[];

export class Structures extends SeededRandom {
  readonly #scale: number;

  /** @param scale Multiplies the size of a store. */
  constructor(seed: number, scale: number) {
    super(seed);
    this.#scale = scale;
  }

  #size(): number {
    return Math.min(this.pick(SIZES), this.#scale * STORE_BYTES);
  }

  /** A payload or another body, mostly JSON. */
  body(): Put['value'] {
    return this.#spoiled({ error: 'e', stack: 's' }, this.chance(0.7) ? 100 : this.#size()).value;
  }

  /** Makes something else of a valid record: another value, or the record with one other field. */
  #spoiled(valid: unknown, bytes: number): { readonly form: string; readonly value: Put['value'] } {
    if (this.chance(0.1)) return { form: 'noise', value: NOISE.subarray(0, bytes) };
    const fields = typeof valid === 'object' && this.chance(0.75) ? Object.keys(valid ?? {}) : [];
    const field = fields.length > 0 && !Array.isArray(valid) ? this.pick([...fields, 'more']) : undefined;
    const head = field && `${JSON.stringify(valid).slice(0, -1)},"${field}":`;
    const room = bytes - (head?.length ?? 0) - 1;
    const bulk = room > 100 ? this.pick(BULK_NAMES) : undefined;
    const text = bulk ? BULK[bulk](room) : this.pick(ODD);
    return { form: `${bulk ?? text}${field ? ` as ${field}` : ''}`, value: head ? `${head}${text}}` : text };
  }

  /** Fills the keys of a group. Those of `section` hold spoiled values, and the others mostly valid ones. */
  queue(name: string, section: QueueSection): Content {
    const group: readonly QueueSection[] = this.pick(GROUPS.filter((one) => one.some((s) => s === section)));
    const [bytes, idBytes] = [this.#size(), this.pick([0, 0, 0, 180, LONG_PART_BYTES])];
    const most = (this.#scale * STORE_BYTES) / (bytes + group.length * (idBytes + 200));
    const count = group.length === 1 ? 1 : Math.ceil(Math.min(this.pick(COUNTS), most));
    const idOf = (at: number): string => `j${at}`.padEnd(idBytes, 'x');
    const rule = this.pick([
      { everyMs: 1 },
      { everyMs: 3_600_000 },
      { cron: '* * * * * *', timeZone: 'Asia/Tehran' },
      { cron: '0 0 31 2 *', timeZone: 'Europe/Berlin' },
    ]);
    const orderOf = this.pick([() => timeText(1), (at: number) => `!${at}${timeText(1)}`]);
    const failure = { error: 'e', stack: 's', cause: 'c', failedAtMs: 1 };
    const claim = { until: timeText(this.pick([1, 1, 1e14])), attempt: 1, slot: '0', by: ['w', 1], since: 1 };
    const valid = (at: number, id = idOf(at)): Record<QueueSection, readonly [Tuple, unknown]> => ({
      ready: [[orderOf(at), id], 0],
      delayed: [[timeText(1), id], 1],
      active: [[id], { ...claim, priority: 1, turn: timeText(1), visibilityMs: 1 }],
      dead: [[id], { ...failure, attempts: 1, priority: 1 }],
      value: [[id], 1],
      place: [[id], ['ready', timeText(1), 'j0']],
      seen: [[id], true],
      notes: [[id], { rules: { maxAttempts: 9 }, failure }],
      lapsed: [[id], [[1, 'w', 1]]],
      again: [[id], { priority: 0, delayMs: 0, rules: {}, payload: 1 }],
      slot: [[String(at)], 'j0'],
      schedule: [
        [id],
        { ...rule, nextRunMs: 1, lastRunMs: 0, reachedMs: 0, gaps: [], priority: 0, payload: 1 },
      ],
      due: [['cron' in rule ? 'wallMs' : 'storeMs', timeText(1), id], true],
      ran: [[id], { outcome: 'dead', runMs: 1, endedAtMs: 1, error: 'e' }],
      paused: [[], true],
      rules: [[], { visibilityMs: 1, maxAttempts: 9, backoffMs: 0, concurrency: 1_000 }],
    });
    const spoiled = times(bytes > 100 ? 1 : 200, () => this.#spoiled(valid(0)[section][1], bytes));
    const strays = this.chance(0.25) ? this.#strays(['queue', name], QUEUE_SECTIONS) : [];
    function* puts(): Generator<Put> {
      for (let at = 0; at < count; at++) {
        const records = valid(at);
        for (const one of group) {
          const [parts, record] = records[one];
          const value = one === section ? spoiled[at % spoiled.length]!.value : JSON.stringify(record);
          yield put(['queue', name, one, ...parts], value);
        }
      }
      yield* strays;
    }
    const form = spoiled.length > 1 ? 'odd values' : `${bytes} bytes of ${spoiled[0]!.form}`;
    return {
      description: `${count} ${group[0]} with ids of ${idBytes} bytes, ${strays.length} strays, ${section}: ${form}`,
      puts: puts(),
      count,
      bytes: bytes + idBytes,
      ids: times(Math.min(count, 50), (at) => idOf(at).slice(0, 256)),
    };
  }

  /** Keys whose parts are missing, too many, of another type, or no tuple at all. */
  #strays(prefix: Tuple, sections: readonly Section[]): Put[] {
    const tails = [[], [''], [1], ['a', 'b', 'c', 'd', 'e', 'f'], ['\0'], [Uint8Array.of(0xfe)]].map(
      (parts) => (parts.length === 0 ? Buffer.of() : encodeTuple(parts)),
    );
    return times(this.pick([1, 20]), (at) => {
      const tail = this.chance(0.8) ? this.pick(tails) : Buffer.of(2, ...NOISE.subarray(at, at + 9));
      const key = Buffer.concat([encodeTuple([...prefix, this.pick(sections)]), tail]);
      return { type: 'put', key, value: this.pick(ODD) };
    });
  }

  /** A record whose fields `a` and `b` have up to the most values that an index takes, or far more. */
  record(): Put['value'] {
    if (this.chance(0.3)) return this.#spoiled({ a: 1, b: 2 }, this.#size()).value;
    const [a, b] = this.pick([
      [1, 1],
      [31, 31],
      [1_000, 1],
      [100_000, 1],
    ] as const);
    const [first, distinct] = [this.below(3) * 500, this.pick([1, a, a])];
    const length = a > 1_000 ? 0 : this.pick([0, 500]);
    const values = (count: number) => times(count, (at) => `${first + (at % distinct)}`.padEnd(length, 'x'));
    return JSON.stringify({ a: values(a), b: values(b) });
  }

  /** A registry with records, and spoiled values in `section`. */
  collection(name: string, section: CollectionSection): Content {
    const length = this.pick([1, 8, 64, 1_024]);
    const deepPath = `a${repeated('.a', MIB / length - 200)}`;
    const source = this.pick([
      { fields: ['a'] },
      { fields: ['a'] },
      { fields: ['a', 'b'] },
      { fields: ['a.x'] },
      { fields: ['b', 'a.x.0'] },
      { fields: [deepPath] },
      { fields: times(Math.floor(MIB / length / 4) - 30, () => 'b') },
      { computed: true, marks: true },
    ]);
    const kind = { unique: this.chance(0.5), state: this.pick(['ready', 'ready', 'filling']), ...source };
    const indexes = times(length, (at) => ({ name: `i${at}`, ...kind }));
    const [ids, bytes] = [['r0', 'r1', 'r2'], this.#size()];
    const count = Math.ceil(Math.min(this.pick(COUNTS), (this.#scale * STORE_BYTES) / (bytes + 200)));
    const valid = { indexes, record: { a: 1, b: 2 }, index: 'r1', pending: { before: {}, sweep: true } };
    const { form, value } = this.#spoiled(Reflect.get(valid, section) ?? 'r0', bytes);
    const keyOf = (at: number): Tuple =>
      ({
        indexes: [],
        record: [`r${at}`],
        index: [`i${at % length}`, `${Math.floor(at / length)}`],
        pending: [`i${at % length}`, `r${Math.floor(at / length)}`],
        backfill: [`i${at}`],
        migration: [`m${at}`],
      })[section];
    const isSpoiled = section !== 'indexes' || this.chance(0.3);
    const puts = [
      put(['collection', name, 'indexes'], JSON.stringify(indexes)),
      ...ids.map((id) => put(['collection', name, 'record', id], this.record())),
      ...times(section === 'indexes' ? Number(isSpoiled) : count, (at) =>
        put(['collection', name, section, ...keyOf(at)], value),
      ),
      ...(this.chance(0.25) ? this.#strays(['collection', name], COLLECTION_SECTIONS) : []),
    ];
    const shown = `${length} indexes ${JSON.stringify(kind).slice(0, 70)}`;
    return {
      description: isSpoiled ? `${shown}, ${count} ${section}: ${bytes} bytes of ${form}` : shown,
      ...{ puts, ids, count, bytes },
    };
  }
}
