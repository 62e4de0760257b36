/**
 * Replicated puts without Raft: three processes, TCP, group commit and a majority of fdatasyncs.
 *
 * - `ceiling` overwrites one preallocated file, and only its leader keeps the values, in a Map.
 * - `floor` stores the data on every node: checksums, log, memtable and flush (bare_writer.ts). It also
 *   answers linearizable gets (bare_reads.ts).
 */
import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { forkChild, freePorts, rejectOnExit, residentMb, stopChild } from '../../harness/processes.ts';
import type { Peer } from '../cluster_peer.ts';
import { batchPerTurn, dial } from './bare_log_stream.ts';
import { readsFrom } from './bare_reads.ts';

const PROGRAM = fileURLToPath(new URL('./bare_log_node.js', import.meta.url));

export async function startBareLog(kind: 'ceiling' | 'floor', directory: string): Promise<Peer> {
  const allPorts = await freePorts(6);
  const children: ChildProcess[] = [];
  for (const ports of [allPorts.slice(2, 4), allPorts.slice(4), allPorts]) {
    const child = forkChild(PROGRAM, [kind, join(directory, `bare-log-${ports[0]}`), ...ports.map(String)]);
    children.push(child);
    await Promise.race([once(child, 'message'), rejectOnExit([child])]);
  }
  const [socket, readSocket] = await Promise.all([dial(allPorts[0]!), dial(allPorts[1]!)]);
  const send = batchPerTurn((bytes) => socket.write(bytes));
  const waiting: (() => void)[] = [];
  socket.on('data', (acks) => {
    for (const resolve of waiting.splice(0, acks.length)) resolve();
  });
  return {
    name: kind,
    put: (key, value) =>
      new Promise<void>((resolve) => {
        waiting.push(resolve);
        send(key);
        send(value);
      }),
    ...(kind === 'floor' && { get: readsFrom(readSocket) }),
    residentMb: () => residentMb(children.map(({ pid }) => pid)),
    async stop() {
      socket.destroy();
      readSocket.destroy();
      await Promise.all(children.map(stopChild));
    },
  };
}
