/**
 * The flush thread of bare_writer.ts. It checksums a memtable, appends it unsorted to one file, syncs that,
 * and hands the memory back.
 */
import { fdatasyncSync, writeSync } from 'node:fs';
import { parentPort, workerData } from 'node:worker_threads';
import { crc32 } from 'node:zlib';
import { z } from 'zod';

/** Small enough to stay in the processor's cache between the checksum and the write. */
const CHUNK_BYTES = 256 * 1024;
const tables = z.int().parse(workerData);

parentPort?.on('message', (records: Uint8Array<ArrayBuffer>) => {
  for (let at = 0; at < records.length; at += CHUNK_BYTES) {
    const chunk = records.subarray(at, at + CHUNK_BYTES);
    crc32(chunk);
    writeSync(tables, chunk);
  }
  fdatasyncSync(tables);
  parentPort?.postMessage(records.buffer, [records.buffer]);
});
parentPort?.postMessage('ready');
