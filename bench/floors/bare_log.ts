/**
 * Replicated puts without Raft: three processes, TCP, group commit and a majority of fdatasyncs.
 *
 * - `ceiling` overwrites one preallocated file, and only its leader keeps the values, in a Map.
 * - `floor` stores the data on every node: checksums, log, memtable and flush (bare_writer.ts).
 */
import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { Peer } from '../cluster_peer.ts';
import { forkChild, freePorts, rejectOnExit, residentMb, stopChild } from '../processes.ts';
import { batchPerTurn, dial } from './bare_log_stream.ts';

const PROGRAM = fileURLToPath(new URL('./bare_log_node.js', import.meta.url));

export async function startBareLog(kind: 'ceiling' | 'floor', directory: string): Promise<Peer> {
  const [leaderPort = 0, ...followerPorts] = await freePorts(3);
  const children: ChildProcess[] = [];
  for (const ports of [...followerPorts.map((port) => [port]), [leaderPort, ...followerPorts]]) {
    const child = forkChild(PROGRAM, [kind, join(directory, `bare-log-${ports[0]}`), ...ports.map(String)]);
    children.push(child);
    await Promise.race([once(child, 'message'), rejectOnExit([child])]);
  }
  const socket = await dial(leaderPort);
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
    residentMb: () => residentMb(children.map(({ pid }) => pid)),
    async stop() {
      socket.destroy();
      await Promise.all(children.map(stopChild));
    },
  };
}
