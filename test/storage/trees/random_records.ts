/**
 * Generates random writes like those of the state machine: transactions that write several keys at one
 * revision. The shapes stress blocks, tables and merges.
 */
import { FLAG_TOMBSTONE, type StoredRecord } from '../../../src/foundation/record.ts';
import { bytes } from '../../support/bytes.ts';
import { type RecordModel, tombstone } from '../record_model.ts';

export const WRITE_SHAPES = [
  'few',
  'mixed',
  'prefixed',
  'hot',
  'fresh',
  'deletes',
  'large',
  'long keys',
  'leases',
  'gaps',
  'huge',
] as const;
export type WriteShape = (typeof WRITE_SHAPES)[number];

const KIB = 1024;
const MIB = 1024 * KIB;
const LAST_REVISION = Number.MAX_SAFE_INTEGER;

const randomInt = (random: () => number, below: number): number => Math.floor(random() * below);

/** Picks a key from a small set, so that most keys are written more than once. */
function keyOf(shape: WriteShape, random: () => number, model: RecordModel, i: number): Uint8Array {
  switch (shape) {
    case 'hot':
      return bytes(`\u0001hot/${randomInt(random, 3)}`);
    case 'prefixed': {
      // These keys are prefixes of each other or share long prefixes.
      const depth = 1 + randomInt(random, 12);
      const parts = Array.from({ length: depth }, (_, level) => `part-${(level * 7) % 5}-`.repeat(2));
      return bytes(`\u0001${parts.join('/')}${randomInt(random, 4) === 0 ? '' : `#${randomInt(random, 9)}`}`);
    }
    case 'fresh':
      return bytes(`\u0001new/${String(model.revision).padStart(12, '0')}/${i}`);
    case 'long keys': {
      const key = new Uint8Array(1 + randomInt(random, 6 * KIB)).fill(0x61 + randomInt(random, 2));
      key[0] = 1;
      if (random() < 0.5) key[key.length - 1] = 0xff;
      return key;
    }
    case 'huge':
      return random() < 0.5 ? new Uint8Array(64 * KIB + 1).fill(1) : bytes('\u0001huge');
    default:
  }
  const kind = randomInt(random, 12);
  if (kind === 0) return Uint8Array.of(1, 0, randomInt(random, 3));
  if (kind === 1) return Uint8Array.of(1, 255, 255, 253 + randomInt(random, 3));
  if (kind === 2) return Uint8Array.of(randomInt(random, 2));
  return bytes(`\u0001key-${String(randomInt(random, 120)).padStart(4, '0')}`);
}

function valueBytes(shape: WriteShape, random: () => number): number {
  if (shape === 'huge') return random() < 0.5 ? 3 * MIB + randomInt(random, 1000) : 0;
  if (shape === 'large') return random() < 0.2 ? randomInt(random, 150 * KIB) : randomInt(random, 9 * KIB);
  const kind = random();
  if (kind < 0.15) return 0;
  return kind < 0.9 ? randomInt(random, 120) : randomInt(random, 5 * KIB);
}

/** Returns a value that is either highly compressible or incompressible, with equal probability. */
export function randomValue(random: () => number, sizeBytes: number): Uint8Array {
  if (random() < 0.5) return new Uint8Array(sizeBytes).fill(randomInt(random, 256));
  const words = new Uint32Array((sizeBytes + 3) >>> 2);
  let state = randomInt(random, 2 ** 31) | 1;
  for (let i = 0; i < words.length; i++) {
    // xorshift32
    state ^= state << 13;
    state ^= state >>> 17;
    state ^= state << 5;
    words[i] = state;
  }
  const value = new Uint8Array(words.buffer, 0, sizeBytes);
  return value;
}

function putOf(
  shape: WriteShape,
  random: () => number,
  model: RecordModel,
  key: Uint8Array,
  at: { modRevision: number; subRevision: number },
): StoredRecord {
  const previous = model.get(key, LAST_REVISION);
  const alive = previous !== undefined && (previous.flags & FLAG_TOMBSTONE) === 0;
  if (alive && random() < (shape === 'deletes' ? 0.8 : 0.15))
    return { ...tombstone(key, at.modRevision), subRevision: at.subRevision };
  const special = shape === 'leases' ? 0.7 : 0.1;
  return {
    key,
    value: randomValue(random, valueBytes(shape, random)),
    ...at,
    createRevision: alive ? previous.createRevision : at.modRevision,
    version: alive ? previous.version + 1 : 1,
    flags: 0,
    lease: random() < special ? BigInt(randomInt(random, 2 ** 31)) * 4_294_967_291n : 0n,
    expiresAtMs: random() < special ? randomInt(random, 2 ** 43) : 0,
  };
}

/**
 * Adds random transactions with about `count` records in total to the model. Returns the records in write
 * order.
 */
export function writeRandom(
  model: RecordModel,
  random: () => number,
  count: number,
  shape: WriteShape,
): StoredRecord[] {
  const written: StoredRecord[] = [];
  while (written.length < count) {
    const modRevision = model.revision + (shape === 'gaps' ? 1 + randomInt(random, 2 ** 35) : 1);
    const keys = new Set<string>();
    const operations = random() < 0.7 ? 1 : 1 + randomInt(random, 5);
    for (let i = 0; i < operations; i++) {
      const key = keyOf(shape, random, model, i);
      const name = Buffer.from(key).toString('latin1');
      if (keys.has(name)) continue; // a transaction writes a key once
      keys.add(name);
      const record = putOf(shape, random, model, key, { modRevision, subRevision: i });
      model.add(record);
      written.push(record);
    }
  }
  return written;
}

/** Returns an existing key, a key close to an existing one, or a random key. */
export function keyNear(model: RecordModel, random: () => number): Uint8Array {
  const { records } = model;
  if (records.length === 0 || random() < 0.1) return Uint8Array.of(1, randomInt(random, 256));
  const { key } = records[randomInt(random, records.length)]!;
  const kind = random();
  if (kind < 0.7 || key.length === 0) return key;
  if (kind < 0.8) return key.slice(0, randomInt(random, key.length));
  const longer = new Uint8Array(key.length + (kind < 0.9 ? 1 : 0));
  longer.set(key);
  if (kind >= 0.9) longer[key.length - 1] = (key[key.length - 1]! + 255) & 255;
  return longer;
}
