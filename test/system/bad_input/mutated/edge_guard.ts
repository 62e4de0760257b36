/**
 * Checks that the fuzz tests apply to every decoder of untrusted bytes:
 * - It returns a value or throws a KvError with a documented code.
 * - It allocates in proportion to the actual input size, not to the lengths that the input claims.
 * - It reads each byte a bounded number of times.
 *
 * The guard measures memory by wrapping the allocators (Uint8Array, Array, Buffer.alloc, ...) while the
 * decoder runs, and work by counting ByteReader reads. The test runner's timeout catches infinite loops that
 * neither allocate nor read.
 *
 * KVORUM_EDGE_RUNS sets the number of inputs per property (small by default). To replay a failure, set
 * KVORUM_EDGE_SEED and KVORUM_EDGE_PATH to the values it printed.
 */
import type * as fc from 'fast-check';
import { type ErrorCode, KvError } from '../../../../src/foundation/errors.ts';
import { ByteReader } from '../../../../src/wire/bytes/varint.ts';

/** Allocation allowance that is independent of the input size. */
const BASE_ALLOWANCE_BYTES = 64 * 1024;
/** Allocation allowance per input byte. Small records take more memory decoded than encoded. */
const ALLOCATION_FACTOR = 64;
const READS_PER_BYTE = 8;

/** Returns the number of inputs to try: KVORUM_EDGE_RUNS if set, otherwise `quick`. */
export function edgeRuns(quick: number): number {
  const wanted = process.env['KVORUM_EDGE_RUNS'];
  if (wanted === undefined) return quick;
  const runs = Number(wanted);
  if (!Number.isSafeInteger(runs) || runs < 1) throw new Error(`KVORUM_EDGE_RUNS is ${wanted}`);
  return runs;
}

/** Returns fast-check parameters with the seed and path from the environment, for replaying a failure. */
export function edgeParameters(numRuns: number): fc.Parameters<unknown> {
  const seed = process.env['KVORUM_EDGE_SEED'];
  const path = process.env['KVORUM_EDGE_PATH'];
  return {
    numRuns,
    includeErrorInReport: true,
    ...(seed === undefined ? {} : { seed: Number(seed) }),
    ...(path === undefined ? {} : { path }),
  } as fc.Parameters<unknown>;
}

export interface Usage {
  /** Total bytes allocated. */
  bytes: number;
  /** The largest single allocation, in bytes. */
  largest: number;
  /** The number of single-byte ByteReader reads. */
  reads: number;
}

let usage: Usage | undefined;

function recordAllocation(bytes: number): void {
  if (usage === undefined || !(bytes > 0)) return;
  usage.bytes += bytes;
  if (bytes > usage.largest) usage.largest = bytes;
}

interface Swap {
  readonly owner: object;
  readonly name: string;
  readonly original: unknown;
  readonly counting: unknown;
}

/** Wraps a constructor to count the bytes it allocates. Views of existing buffers are not counted. */
function countingConstructor(original: new (...given: never[]) => object, bytesEach: number): unknown {
  return new Proxy(original, {
    construct(target, given: unknown[], newTarget) {
      const first = given[0];
      if (typeof first === 'number' && given.length === 1) recordAllocation(first * bytesEach);
      else if (ArrayBuffer.isView(first)) recordAllocation(first.byteLength);
      return Reflect.construct(
        target,
        given,
        newTarget === countingProxies.get(original) ? target : newTarget,
      );
    },
  });
}

function countingFunction(original: (...given: never[]) => unknown): unknown {
  return new Proxy(original, {
    apply(target, self, given: unknown[]) {
      if (typeof given[0] === 'number') recordAllocation(given[0]);
      return Reflect.apply(target, self, given);
    },
  });
}

const countingProxies = new Map<unknown, unknown>();
const swaps: Swap[] = [];

function swapConstructor(name: string, bytesEach: number): void {
  const original = Reflect.get(globalThis, name) as new (...given: never[]) => object;
  const counting = countingConstructor(original, bytesEach);
  countingProxies.set(original, counting);
  swaps.push({ owner: globalThis, name, original, counting });
}

for (const [name, bytesEach] of [
  ['Uint8Array', 1],
  ['Uint32Array', 4],
  ['Float64Array', 8],
  ['ArrayBuffer', 1],
  ['SharedArrayBuffer', 1],
  ['Array', 8],
] as const)
  swapConstructor(name, bytesEach);
for (const name of ['alloc', 'allocUnsafe', 'allocUnsafeSlow'] as const)
  swaps.push({ owner: Buffer, name, original: Buffer[name], counting: countingFunction(Buffer[name]) });

const originalU8 = ByteReader.prototype.u8;
swaps.push({
  owner: ByteReader.prototype,
  name: 'u8',
  original: originalU8,
  counting: function u8(this: ByteReader): number {
    if (usage !== undefined) usage.reads++;
    return originalU8.call(this);
  },
});

function install(which: 'original' | 'counting'): void {
  for (const swap of swaps) Reflect.set(swap.owner, swap.name, swap[which]);
}

export type Outcome<T> =
  { readonly ok: true; readonly value: T } | { readonly ok: false; readonly error: KvError };

/** Input counts per name, as [accepted, rejected]. */
const tally = new Map<string, [number, number]>();

export function countInput(name: string, taken: boolean): void {
  const counts = tally.get(name) ?? [0, 0];
  counts[taken ? 0 : 1]++;
  tally.set(name, counts);
}

/** Returns how many inputs were accepted and rejected under `name`. */
export function tallyOf(name: string): { taken: number; refused: number } {
  const [taken, refused] = tally.get(name) ?? [0, 0];
  return { taken, refused };
}

/** Prints the input counts if KVORUM_EDGE_RUNS is set. */
export function report(): void {
  if (process.env['KVORUM_EDGE_RUNS'] === undefined) return;
  for (const [name, [taken, refused]] of tally)
    console.log(`edges: ${name}: ${taken + refused} inputs, ${taken} taken, ${refused} refused`);
}

/** Formats bytes as truncated hex for an error message. */
export function formatHex(bytes: Uint8Array): string {
  const hex = Buffer.from(bytes.subarray(0, 400)).toString('hex');
  return `${bytes.length} B ${hex}${bytes.length > 400 ? '...' : ''}`;
}

function checkUsage(name: string, inputBytes: number, used: Usage, input: () => string): void {
  const mayTake = BASE_ALLOWANCE_BYTES + inputBytes * ALLOCATION_FACTOR;
  if (used.bytes > mayTake)
    throw new Error(
      `${name}: ${used.bytes} bytes allocated (${used.largest} at once) for ${inputBytes} bytes: ${input()}`,
    );
  if (used.reads > 256 + inputBytes * READS_PER_BYTE)
    throw new Error(`${name}: ${used.reads} reads of ${inputBytes} bytes: ${input()}`);
}

/** Returns `error` if it is a KvError with one of `codes`, and throws otherwise. */
export function requireAllowedError(
  name: string,
  error: unknown,
  codes: readonly ErrorCode[],
  input: () => string,
): KvError {
  if (error instanceof KvError && codes.includes(error.code)) return error;
  const text = error instanceof Error ? (error.stack ?? error.message) : String(error);
  const code = error instanceof KvError ? ` [${error.code}]` : '';
  throw new Error(`${name}: thrown${code}: ${text}\nfor ${input()}`);
}

/**
 * Runs a decoder under the guard.
 * @throws Error if the decoder exceeds a limit or throws an unexpected error
 */
export function guarded<T>(
  name: string,
  bytes: Uint8Array,
  codes: readonly ErrorCode[],
  decode: () => T,
): Outcome<T> {
  const used: Usage = { bytes: 0, largest: 0, reads: 0 };
  const input = () => formatHex(bytes);
  let outcome: { value: T } | { thrown: unknown };
  usage = used;
  install('counting');
  try {
    outcome = { value: decode() };
  } catch (thrown) {
    outcome = { thrown };
  } finally {
    usage = undefined;
    install('original');
  }
  checkUsage(name, bytes.length, used, input);
  if ('value' in outcome) {
    countInput(name, true);
    return { ok: true, value: outcome.value };
  }
  const error = requireAllowedError(name, outcome.thrown, codes, input);
  countInput(name, false);
  return { ok: false, error };
}

/**
 * Async version of `guarded`. No other code may run concurrently.
 * @param inputBytes total size of the files that the decoder may read
 * @param freeBytes allowance for fixed-size read windows and buffers
 */
export async function guardedAsync<T>(
  name: string,
  inputBytes: number,
  freeBytes: number,
  codes: readonly ErrorCode[],
  input: () => string,
  decode: () => Promise<T>,
): Promise<Outcome<T>> {
  const used: Usage = { bytes: 0, largest: 0, reads: 0 };
  let outcome: { value: T } | { thrown: unknown };
  usage = used;
  install('counting');
  try {
    outcome = { value: await decode() };
  } catch (thrown) {
    outcome = { thrown };
  } finally {
    usage = undefined;
    install('original');
  }
  // Check only the largest allocation, because every open allocates another fixed-size read window.
  if (used.largest > freeBytes + inputBytes * 2)
    throw new Error(
      `${name}: ${used.largest} bytes allocated at once for ${inputBytes} bytes of files: ${input()}`,
    );
  if ('value' in outcome) {
    countInput(name, true);
    return { ok: true, value: outcome.value };
  }
  const error = requireAllowedError(name, outcome.thrown, codes, input);
  countInput(name, false);
  return { ok: false, error };
}
