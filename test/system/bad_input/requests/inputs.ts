/** Seeded generators of values near the edges of what parsers accept, and mutations of valid input. */
import { SeededRandom } from '../../../support/random.ts';

/** The prefix on which the fuzzer's user has rights. */
export const PREFIX = 'f/';
export const MIB = 1024 * 1024;

const NUMBERS = [0, 1, 2, 3, 10, 127, 128, 255, 1_000, 65_536, 2 ** 31 - 1, 2 ** 31, 2 ** 32, 2 ** 53 - 1];
const TEXTS = [
  ...['', ' ', '0', '1', '-1', '1e309', '0x10', 'NaN', '9223372036854775808', 'ffffffffffffffff', '1.5'],
  ...['true', 'false', 'null', 'base64', 'utf8', 'Zi9h', '====', '30s', '1ms', '99999999999h', '2026-13-45'],
  ...[
    'linearizable',
    'eventual',
    'put',
    'delete',
    'range',
    'txn',
    'get',
    'touch',
    'increment',
    '=',
    '>',
    'descend',
  ],
  ...['__proto__', 'constructor', '%', '%zz', '%ff', '../', '*', '"1"', 'W/"1", "2"', '1-1', '1.2.3'],
  ...['\0', '\r\nx: y', '\u001b[2J', '\ud800', '\ufeff', 'ü€😀', '\u2028'],
];
/** Characters that escaping, trimming or a regular expression has to work on. */
const FILLERS = ['a', '"', '\\', ' ', '\n', '9', '€', '=', '%', '_', '\u0001'];

export class Inputs extends SeededRandom {
  /** Whether this request may be as large as the limits allow. Most are small, so that many run. */
  readonly isFlood = this.chance(0.02);

  number(): number {
    return this.chance(0.5) ? this.below(4) : this.pick(NUMBERS);
  }

  key(): string {
    return this.chance(0.8) ? `${PREFIX}${this.below(8)}` : this.text();
  }

  text(): string {
    if (this.chance(0.9)) return this.pick(TEXTS);
    const length = this.pick(this.isFlood ? [70_000, 900_000, 4 * MIB] : [100, 5_000, 70_000]);
    return this.pick([PREFIX, '']) + this.pick(FILLERS).repeat(length) + this.pick(['', 'x', '!']);
  }

  list<T>(maxLength: number, item: (index: number) => T): T[] {
    return Array.from({ length: this.below(maxLength + 1) }, (_, index) => item(index));
  }

  json(depth = 0): unknown {
    const kind = this.below(depth > 2 ? 4 : 6);
    if (kind === 4) return this.list(3, () => this.json(depth + 1));
    if (kind === 5) return Object.fromEntries(this.list(3, () => [this.text(), this.json(depth + 1)]));
    return [() => this.text(), () => this.number(), () => this.chance(0.5), () => null][kind]!();
  }

  /** Replaces, removes or adds a few values anywhere in `value`. */
  mutateJson(value: unknown): unknown {
    if (this.chance(0.04)) return this.json();
    if (Array.isArray(value)) return value.map((item) => this.mutateJson(item));
    if (typeof value !== 'object' || value === null) return value;
    const fields = Object.entries(value).filter(() => !this.chance(0.02));
    if (this.chance(0.04)) fields.push([this.text(), this.json()]);
    return Object.fromEntries(fields.map(([name, part]) => [name, this.mutateJson(part)]));
  }

  /** Returns the bytes unchanged, or with a few of them flipped, cut, inserted or repeated. */
  mutateBytes(valid: Uint8Array, probability = 0.4): Buffer {
    let bytes = Buffer.from(valid);
    while (this.chance(probability)) {
      const at = this.below(bytes.length + 1);
      const [head, tail] = [bytes.subarray(0, at), bytes.subarray(at)];
      const part = tail.subarray(0, 1 + this.below(8));
      const edits = [
        () => [head],
        () => [head, tail.subarray(part.length)],
        () => [head, Uint8Array.of((tail[0] ?? 0) ^ (1 << this.below(8))), tail.subarray(1)],
        () => [head, Buffer.alloc(1 + this.below(10), this.pick([0, 0x7f, 0x80, 0xff])), tail],
        () => [head, repeated(part, part.length * this.below(this.isFlood ? 500_000 : 50)), tail],
      ];
      bytes = Buffer.concat(this.pick(edits)());
    }
    return bytes;
  }

  /** Returns how many items of this size make a flood: just past a limit of items, or near one of bytes. */
  floodCount(itemBytes: number, maxBytes: number): number {
    const counts = [9_999, 10_001, 29_000, 140_000, 290_000, 1_000_000, Number.POSITIVE_INFINITY];
    return Math.min(this.pick(counts), Math.floor(maxBytes / itemBytes));
  }
}

export function repeated(part: Uint8Array | string, sizeBytes: number): Buffer {
  return part.length === 0 ? Buffer.alloc(0) : Buffer.alloc(sizeBytes, part);
}
