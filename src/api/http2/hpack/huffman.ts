/**
 * Decodes HPACK's Huffman code (RFC 7541, appendix B). The server never Huffman-encodes its output.
 *
 * The code is canonical, so the code lengths define it: codes of equal length are consecutive, in symbol
 * order. The decoder is a state machine that consumes four bits per step. Every code has at least five bits,
 * so a step emits at most one symbol.
 *
 * Padding must be fewer than eight bits, all ones. An end-of-string symbol inside a string is an error.
 */
import { Http2Error, REASON } from '../http2_error.ts';

const END_OF_STRING = 256;

// biome-ignore format: sixteen a row, as the appendix has them
const CODE_LENGTHS = [
  13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28,
  28, 28, 28, 28, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 28,
  6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6,
  5, 5, 5, 6, 6, 6, 6, 6, 6, 6, 7, 8, 15, 6, 12, 10,
  13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7,
  7, 7, 7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6,
  15, 5, 6, 5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6, 6, 5,
  6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28,
  20, 22, 20, 20, 22, 22, 22, 23, 22, 23, 23, 23, 23, 23, 24, 23,
  24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24,
  22, 21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23,
  21, 21, 22, 21, 23, 22, 23, 23, 20, 22, 22, 22, 23, 22, 22, 23,
  26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25,
  19, 21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27,
  20, 24, 20, 21, 22, 21, 21, 23, 22, 22, 25, 25, 24, 24, 26, 23,
  26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26,
  30,
];
const LONGEST_CODE = 30;

/**
 * Transition tables, indexed by state * 16 + nibble: the next state and the emitted symbol (or NO_SYMBOL).
 */
interface Machine {
  readonly next: Uint16Array;
  readonly symbol: Int16Array;
  /** 1 for the accepting states: fewer than eight bits into a code, all of them ones. */
  readonly mayEnd: Uint8Array;
}

const NO_SYMBOL = -1;
const FAILED = 0xffff;
const machine = buildMachine();

/**
 * Builds the code tree with two slots per inner node. A slot holds an inner node's number (from 1), or
 * -(symbol + 1) for a leaf.
 */
function buildTree(): number[] {
  const tree = [0, 0];
  let code = 0;
  for (let length = 1; length <= LONGEST_CODE; length++) {
    for (let symbol = 0; symbol <= END_OF_STRING; symbol++) {
      if (CODE_LENGTHS[symbol] !== length) continue;
      let node = 0;
      for (let bit = length - 1; bit > 0; bit--) {
        const slot = node * 2 + ((code >>> bit) & 1);
        if (tree[slot] === 0) {
          tree[slot] = tree.length / 2;
          tree.push(0, 0);
        }
        node = tree[slot]!;
      }
      tree[node * 2 + (code & 1)] = -(symbol + 1);
      code++;
    }
    code *= 2;
  }
  return tree;
}

function buildMachine(): Machine {
  const tree = buildTree();
  const states = tree.length / 2;
  const next = new Uint16Array(states * 16);
  const symbol = new Int16Array(states * 16).fill(NO_SYMBOL);
  const mayEnd = new Uint8Array(states);
  for (let state = 0; state < states; state++) {
    for (let nibble = 0; nibble < 16; nibble++) {
      const step = state * 16 + nibble;
      let node = state;
      for (let bit = 3; bit >= 0 && node !== FAILED; bit--) {
        const child = tree[node * 2 + ((nibble >>> bit) & 1)]!;
        if (child >= 0) node = child;
        else if (child === -(END_OF_STRING + 1)) node = FAILED;
        else {
          symbol[step] = -child - 1;
          node = 0;
        }
      }
      next[step] = node;
    }
  }
  // Valid padding is a prefix of the end-of-string code, which is all ones.
  for (let node = 0, bits = 0; bits < 8; bits++) {
    mayEnd[node] = 1;
    node = tree[node * 2 + 1]!;
  }
  return { next, symbol, mayEnd };
}

/** Returns an upper bound on the decoded size. Every code has at least five bits. */
export function maxDecodedBytes(encodedBytes: number): number {
  return Math.floor((encodedBytes * 8) / 5);
}

/**
 * Decodes bytes[start, end) into `target` and returns the decoded length.
 * REQUIRES: `target` holds at least `maxDecodedBytes` bytes.
 * @throws Http2Error COMPRESSION_ERROR
 */
export function decodeHuffman(bytes: Uint8Array, start: number, end: number, target: Uint8Array): number {
  const { next, symbol, mayEnd } = machine;
  let state = 0;
  let written = 0;
  for (let at = start; at < end; at++) {
    const byte = bytes[at]!;
    let step = state * 16 + (byte >>> 4);
    let emitted = symbol[step]!;
    if (emitted !== NO_SYMBOL) target[written++] = emitted;
    state = next[step]!;
    if (state === FAILED) throw badHuffman();
    step = state * 16 + (byte & 15);
    emitted = symbol[step]!;
    if (emitted !== NO_SYMBOL) target[written++] = emitted;
    state = next[step]!;
    if (state === FAILED) throw badHuffman();
  }
  if (mayEnd[state] !== 1) throw badHuffman();
  return written;
}

function badHuffman(): Http2Error {
  return new Http2Error(REASON.COMPRESSION_ERROR, 'a header string is not Huffman-coded as it says');
}
