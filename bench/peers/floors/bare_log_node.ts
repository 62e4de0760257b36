/**
 * One process of the bare replicated log: `node bare_log_node.js KIND PATH PORTS [FOLLOWER_PORTS...]`. Each
 * process has two ports: one for the log, one for reads.
 *
 * It appends what it receives with group commit. A leader also sends it to its followers, and acknowledges a
 * record once a majority has synced it.
 */

import { fdatasync, fsyncSync, openSync, writeSync } from 'node:fs';
import { createServer, type Socket } from 'node:net';
import { KEY_BYTES } from '../../cases/engine/data.ts';
import { batchPerTurn, dial, HOST } from './bare_log_stream.ts';
import { serveReads } from './bare_reads.ts';
import { BareWriter, ENTRY_BYTES } from './bare_writer.ts';

const FILE_BYTES = 256 * 1024 * 1024;

const [, , kind, path = '', ...ports] = process.argv;
const [port, ...followerPorts] = ports.filter((_, i) => i % 2 === 0).map(Number);
const [readPort = 0, ...followerReadPorts] = ports.filter((_, i) => i % 2 === 1).map(Number);
const zeros = Buffer.alloc(1024 * 1024);

/** Opens a preallocated file as a circular log. */
function openRing(): Pick<BareWriter, 'log' | 'append'> {
  const log = openSync(path, 'w');
  for (let at = 0; at < FILE_BYTES; at += zeros.length) writeSync(log, zeros);
  fsyncSync(log);
  let position = 0;
  return {
    log,
    append(records): undefined {
      if (position + records.length > FILE_BYTES) position = 0;
      position += writeSync(log, records, 0, records.length, position);
    },
  };
}

const storage = kind === 'ceiling' ? openRing() : await BareWriter.open(path, true);
const followers = await Promise.all(followerPorts.map(dial));
await serveReads(readPort, followerReadPorts);

function serve(sender: Socket): void {
  /** Count of durable records on this process, then on each follower. */
  const durable = [0, ...followers.map(() => 0)];
  const values = new Map<string, Buffer>();
  let partial: Buffer = Buffer.alloc(0);
  let acknowledged = 0;
  let written = 0;
  let syncing = false;

  const advance = (node: number, records: number): void => {
    durable[node] = records;
    const committed = durable.toSorted((a, b) => b - a)[durable.length >> 1]!;
    if (committed > acknowledged) sender.write(zeros.subarray(0, committed - acknowledged));
    acknowledged = committed;
  };
  const sync = (): void => {
    if (syncing || durable[0] === written) return;
    syncing = true;
    const records = written;
    fdatasync(storage.log, (error) => {
      if (error) throw error;
      syncing = false;
      advance(0, records);
      sync();
    });
  };
  const append = (received: Buffer): void => {
    const bytes = partial.length === 0 ? received : Buffer.concat([partial, received]);
    const whole = bytes.subarray(0, bytes.length - (bytes.length % ENTRY_BYTES));
    partial = bytes.subarray(whole.length);
    for (const follower of followers) follower.write(whole);
    // No explicit backpressure: flushes compete with log syncs for the disk, which throttles the sender
    // enough.
    void storage.append(whole);
    written += whole.length / ENTRY_BYTES;
    sync();
    if (kind === 'floor' || followers.length === 0) return;
    for (let at = 0; at < whole.length; at += ENTRY_BYTES)
      values.set(
        whole.toString('latin1', at, at + KEY_BYTES),
        whole.subarray(at + KEY_BYTES, at + ENTRY_BYTES),
      );
  };

  for (const [i, follower] of followers.entries())
    follower.on('data', (acks) => advance(i + 1, durable[i + 1]! + acks.length));
  sender.on('data', batchPerTurn(append));
}

createServer({ noDelay: true }, serve).listen(port, HOST, () => process.send?.('listening'));
