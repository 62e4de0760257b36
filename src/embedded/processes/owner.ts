/**
 * The owner of a shared directory: it holds the lock, runs the node, and serves the guests.
 *
 * Invariants:
 * - The socket exists for as long as the lock is held, also while the node starts and stops. A locked
 *   directory without it therefore belongs to a process that does not share, or lies in a folder that
 *   holds no socket.
 * - Guests have full permissions, like the owner, which any of them may become.
 * - Guests do not keep the owner's process alive.
 */

import type { Duplex } from 'node:stream';
import { streamPair } from '../../../transports/memory_streams.ts';
import { KvError, messageOf } from '../../foundation/errors.ts';
import { weighty } from '../../foundation/observability/logger.ts';
import type { TimerHandle } from '../../foundation/ports.ts';
import { unrefPorts } from '../../foundation/real_ports.ts';
import type { Listen, ListenEvents } from '../../foundation/streams/byte_stream.ts';
import type { KvorumNode } from '../../node/node.ts';
import { INTERNAL_IDENTITY } from '../../service/identity.ts';
import type { Service } from '../../service/service.ts';
import { NodeDisk, toDiskError } from '../../storage/disk/node_disk.ts';
import { type EmbeddedNodeOptions, startEmbeddedNode } from '../embedded_node.ts';
import { serveDirectory } from './directory_listener.ts';
import { DirectorySocket } from './directory_socket.ts';
import { SOCKET_FILE } from './socket_kind.ts';

/** Guests send their unanswered calls again to the next owner, so there is little to wait for. */
const CLOSE_TIMEOUT_MS = 1_000;
const DRAIN_INTERVAL_MS = 250;
const IDLE_POLL_MS = 1;
const MAX_IDLE_POLLS = 25;
/** What the node's own work shows as, and the standard streams, which show even while they are idle. */
const INCONCLUSIVE_RESOURCE = /^(FSReq|CloseReq|Immediate|MessagePort|PipeWrap|TTYWrap|.*WriteWrap)/;

export type OwnerOptions = Pick<EmbeddedNodeOptions, 'path' | 'config' | 'givenNodeSettings' | 'logger'>;

export interface Owner {
  readonly node: KvorumNode;
  readonly disk: NodeDisk;
  /** Set if there is no socket. It connects a client of this process. */
  readonly dial: (() => Duplex) | undefined;
  /** Sends the guests away. They wait until `stop` has released the lock. */
  stopServing(): Promise<void>;
  stop(): Promise<void>;
}

/** @throws KvError as `startEmbeddedNode` */
export async function startOwner(options: OwnerOptions): Promise<Owner> {
  const { path, config, logger } = options;
  const disk = new SharedDisk();
  const node = await startEmbeddedNode({ ...options, disk, refusesMember: true });
  const { socket, failure } = disk;
  if (socket === undefined) {
    const problem = `cannot create the socket ${path}/${SOCKET_FILE}, which sharing needs: ${messageOf(failure)}`;
    // A full disk may have room at the next attempt, and this owner would keep the others out for good.
    if (toDiskError(failure, path).code === 'NO_SPACE') {
      await node.stop();
      throw new KvError('STORAGE_FAILED', problem, { cause: failure });
    }
    logger.warn(`${problem}; no other process can open the store meanwhile`, weighty('KVORUM_NO_SOCKET'));
  }
  const listener = await serve(node.service, { config, logger }, socket);
  const draining = socket && drainPeriodically(node, socket);
  const stopServing = (): Promise<void> => {
    draining?.cancel();
    return listener.close();
  };
  return {
    node,
    disk,
    dial: socket ? undefined : listener.dial,
    stopServing,
    async stop() {
      await stopServing();
      await node.stop();
    },
  };
}

/** Serves the guests on the socket, or without one the clients of this process, which connect by `dial`. */
export async function serve(
  service: Service,
  { config, logger }: Omit<OwnerOptions, 'path'>,
  socket?: DirectorySocket,
): Promise<{ dial(): Duplex; close(): Promise<void> }> {
  let events: ListenEvents | undefined;
  const listen: Listen = async (_address, given) => {
    events = given;
    return { address: SOCKET_FILE, close: async () => undefined };
  };
  const protocol = {
    service,
    config: config.server,
    limits: config.limits,
    ports: unrefPorts(),
    closeTimeoutMs: CLOSE_TIMEOUT_MS,
    identity: INTERNAL_IDENTITY,
    batchesWrites: true,
  };
  return {
    ...(await serveDirectory(socket ?? { listen }, protocol, logger)),
    dial() {
      const [near, far] = streamPair();
      events?.accept(far);
      return near;
    },
  };
}

/** A disk whose directory lock comes with the socket. */
class SharedDisk extends NodeDisk {
  socket: DirectorySocket | undefined;
  /** Why there is no socket. The node starts anyway, because on a full disk that frees space. */
  failure: unknown;

  override removeLockFiles(): void {
    this.socket?.remove();
    super.removeLockFiles();
  }

  override async lock(path: string, guardsWrites?: boolean): Promise<{ release(): Promise<void> }> {
    const lock = await super.lock(path, guardsWrites);
    const socket = await DirectorySocket.bind(path, 'program').catch((error: unknown) => {
      this.failure = error;
      return undefined;
    });
    this.socket = socket;
    return {
      async release() {
        try {
          socket?.remove();
        } finally {
          // The guests that wait on the socket try the lock as soon as it closes.
          await lock.release().finally(() => socket?.close());
        }
      },
    };
  }
}

/**
 * Busy guests always have a write on its way to the disk, so the event loop of a finished program would never
 * empty. Unless the program evidently goes on, this pauses the guests now and then until the node is idle.
 */
function drainPeriodically(node: KvorumNode, socket: DirectorySocket): TimerHandle {
  const { timers } = unrefPorts();
  return timers.every(DRAIN_INTERVAL_MS, () => {
    if (!process.getActiveResourcesInfo().every((name) => INCONCLUSIVE_RESOURCE.test(name))) return;
    const resume = socket.pause();
    let polls = 0;
    let wasIdle = false;
    const poll = timers.every(IDLE_POLL_MS, () => {
      // The program's own writes may keep the node busy for good.
      if (wasIdle || ++polls > MAX_IDLE_POLLS) {
        poll.cancel();
        resume();
      }
      wasIdle = !node.pending;
    });
  });
}
