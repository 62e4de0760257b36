/**
 * A child program that runner.slow.test.ts starts as `node stdout_writer.js DIRECTORY BYTES`. It writes to a
 * store until a table is flushed. Then it makes one blocking write to stdout, larger than the pipe buffer,
 * and prints the number of bytes written to stderr.
 */
import { readdirSync, writeSync } from 'node:fs';
import { setTimeout } from 'node:timers/promises';
import { open } from '../../../src/index.ts';

const [directory, bytes] = process.argv.slice(2);
const store = await open({ path: directory ?? '', config: { storage: { memtableSizeBytes: 1024 * 1024 } } });
for (let i = 0; i < 80; i++) await store.put(`key-${i}`, 'x'.repeat(32 * 1024));
// Wait for the first flush, which shows that the worker thread is running.
while (readdirSync(`${directory}/tree/tables`).length === 0) await setTimeout(1);
await store.close();
writeSync(2, 'ready\n');
writeSync(2, `${writeSync(1, 'x'.repeat(Number(bytes)))}\n`);
