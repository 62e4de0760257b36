/**
 * `written_bytes.js ROOT` prints the bytes that the version built in ROOT writes to the memory disk for each
 * byte put, in the last half of a long run of overwrites.
 *
 * The store is a model of the benchmark `steady`'s case `overwrite`, at a 64th of its sizes and its rate.
 * Keys are seeded, time passes with the work, and merges run on this thread, so every run counts the same.
 */
import { join } from 'node:path';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';
import type * as Kvorum from 'kvorum';
import type * as DiskNodes from '../../src/storage/disk/memory_disk_nodes.ts';
import { seeded } from '../../test/support/seeded.ts';
import { advance, installSteppedTime, setPace } from './stepped_time.ts';

const MIB = 1024 * 1024;
const KEYS = 1_600;
const VALUE_BYTES = 1024;
const CALLERS = 32;
const STEPS_PER_HALF = 1_500;
/** A step lasts this many turns of the event loop, of a millisecond each, unless its puts take longer. */
const TURNS_PER_STEP = 40;
const CONFIG: Kvorum.ConfigInput = {
  storage: {
    memtableSizeBytes: MIB,
    tableSizeBytes: MIB,
    segmentSizeBytes: MIB,
    preallocateBytes: MIB / 8,
    logRetainBytes: MIB,
  },
  node: { historyBytes: 16 * MIB },
};

// The modules, because a bundle does not expose its disk.
const moduleUrl = (path: string): string =>
  pathToFileURL(join(process.argv[2] ?? '', 'build', 'src', path)).href;
installSteppedTime();
const { FileNode }: typeof DiskNodes = await import(moduleUrl('storage/disk/memory_disk_nodes.js'));
const { open }: typeof Kvorum = await import(moduleUrl('index.js'));

let writtenBytes = 0;
const { write } = FileNode.prototype;
FileNode.prototype.write = function (data, offset) {
  writtenBytes += data.length;
  write.call(this, data, offset);
};

const store = await open({ memory: true, config: CONFIG });
setPace('working');
const random = seeded(1);
const below = (count: number): number => Math.floor(random() * count);
const pool = Uint8Array.from({ length: MIB + VALUE_BYTES }, () => below(256));

async function overwrite(steps: number): Promise<void> {
  for (let step = 0; step < steps; step++) {
    let pending = CALLERS;
    for (let caller = 0; caller < CALLERS; caller++) {
      const start = below(MIB);
      // A failure ends the process as an unhandled rejection.
      void store.put(`key${below(KEYS)}`, pool.subarray(start, start + VALUE_BYTES)).then(() => pending--);
    }
    for (let turn = 0; turn < TURNS_PER_STEP || pending > 0; turn++) {
      await nextTurn();
      advance(1);
    }
  }
}

await overwrite(STEPS_PER_HALF);
writtenBytes = 0;
await overwrite(STEPS_PER_HALF);
if (writtenBytes === 0) throw new Error('no write to the memory disk was counted');
console.log(writtenBytes / (STEPS_PER_HALF * CALLERS * VALUE_BYTES));
process.exit();
