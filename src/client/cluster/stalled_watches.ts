/**
 * Finds the watches whose node no longer applies writes, because it is cut off or its disk is full or hung.
 * Such a node still answers pings, so its watches would stay silent for ever.
 *
 * Invariants:
 * - A node is stalled only if the leader is ahead of it, so an idle or leaderless cluster moves nothing.
 * - A round costs at most two status calls for each follower with watches, however many it has.
 */
import { readStatus } from '../../wire/client/client_admin_codec.ts';
import { OPCODE } from '../../wire/client/client_frames.ts';
import type { TcpConnection } from './tcp_connection.ts';

const ROUND_MS = 3_000;

interface WatchedNode {
  readonly listeners: Set<() => void>;
  checkedMs: number | undefined;
  /** The node's revision in the last round. */
  revision: number | undefined;
}

export class StalledWatches {
  readonly #nodes = new Map<TcpConnection, WatchedNode>();

  /** Calls `onStall` if the connection's node stalls. Returns a function that ends this. */
  add(connection: TcpConnection, onStall: () => void): () => void {
    const node = this.#nodes.get(connection) ?? {
      listeners: new Set(),
      checkedMs: undefined,
      revision: undefined,
    };
    this.#nodes.set(connection, node);
    node.listeners.add(onStall);
    return () => {
      node.listeners.delete(onStall);
      if (node.listeners.size === 0) this.#nodes.delete(connection);
    };
  }

  sweep(nowMs: number, leader: TcpConnection | undefined): void {
    if (leader === undefined) return;
    for (const [connection, node] of this.#nodes) {
      node.checkedMs ??= nowMs;
      if (nowMs - node.checkedMs < ROUND_MS || connection.welcome.nodeId === leader.welcome.nodeId) continue;
      node.checkedMs = nowMs;
      // The leader answers first, so that a write between the two answers is no stall.
      askRevision(leader, nowMs, (newest) =>
        askRevision(connection, nowMs, (revision) => {
          if (revision === node.revision && revision < newest)
            for (const onStall of node.listeners) onStall();
          node.revision = revision;
        }),
      );
    }
  }
}

function askRevision(connection: TcpConnection, nowMs: number, onAnswer: (revision: number) => void): void {
  if (!connection.hasSpace) return;
  connection.send({
    opcode: OPCODE.STATUS,
    changes: false,
    attemptDeadlineMs: nowMs + ROUND_MS,
    write: (writer) => writer.varint(ROUND_MS),
    answered: (reader) => onAnswer(readStatus(reader).revision),
    failed: () => {
      // The next round asks again, and pings detect a node that has stopped.
    },
  });
}
