/**
 * Health probes. Tracks the node's lifecycle from startup to shutdown and serves it on a dedicated port
 * (`probes.listen`).
 *
 * The port opens before the data directory and stays open until the node has stopped. It has no TLS or
 * authentication, because a kubelet has no client certificate.
 *
 * Learners are ready, so etcd's check `non_learner` does not exist. Once `/startupz` has succeeded, it never
 * fails again.
 */

import { Admission, SMALL_PORT_LIMITS } from '../api/admission/admission.ts';
import type { HttpHandler, HttpResponse, IncomingRequest } from '../api/http/exchange.ts';
import { encodeRefusal } from '../api/http/http_refusal.ts';
import { http1Server } from '../api/http/http1.ts';
import { MAX_HEAD_BYTES } from '../api/http2/request_head.ts';
import { NodeLifecycle } from '../api/probes/node_lifecycle.ts';
import { PROBED_KEY, probePage } from '../api/probes/probe_pages.ts';
import { RequestIds } from '../api/request_contexts.ts';
import { KvError } from '../foundation/errors.ts';
import type { Logger } from '../foundation/observability/logger.ts';
import { sleep } from '../foundation/pacing/sleep.ts';
import type { Ports } from '../foundation/ports.ts';
import { type ProbeSettings, probeAddress } from '../foundation/settings/config_schema.ts';
import type { ByteStream } from '../foundation/streams/byte_stream.ts';
import { listenTcp } from '../foundation/streams/net_streams.ts';
import type { KvorumNode } from '../node/node.ts';
import { INTERNAL_IDENTITY } from '../service/identity.ts';
import type { Service } from '../service/service.ts';

const MAX_BODY_BYTES = 1024;
/**
 * If no leader appears within this time, startup counts as complete and `/readyz` reports what is missing.
 */
const LEADER_WAIT_MS = 10_000;
const POLL_MS = 100;
const READ_TIMEOUT_MS = 5_000;
const TRANSFER_TIMEOUT_MS = 3_000;
/** The APIs' non-sensitive endpoints, which the probe port also serves. */
const PUBLIC_PAGES = new Set(['/health', '/version', '/metrics']);
const TEXT_TYPE = 'text/plain; charset=utf-8';

export interface Probes {
  readonly lifecycle: NodeLifecycle;
  /** Called once the node is running. It may still have to catch up. */
  opened(node: KvorumNode): void;
  /** Called once the listeners are open, to serve their public endpoints on the probe port too. */
  serve(pages: HttpHandler): void;
  /**
   * Reports the node as stopping, gives clients `probes.drainMs` to move away, then transfers leadership
   * while calls are still served.
   */
  drain(node: KvorumNode): Promise<void>;
  /** Call this as the last step of shutdown. */
  close(): Promise<void>;
}

/** @throws KvError UNAVAILABLE when the address is taken */
export async function openProbes(
  { listen, drainMs }: ProbeSettings,
  ports: Ports,
  logger: Logger,
): Promise<Probes> {
  const lifecycle = new NodeLifecycle();
  let pages: HttpHandler | undefined;
  const port =
    listen === 'none'
      ? undefined
      : await openPort(probeAddress(listen), ports, logger, (request, response) =>
          respond(lifecycle, pages, request, response),
        );
  return {
    lifecycle,
    opened(node) {
      lifecycle.opened(node.service);
      ports.timers.soon(() => untilCaughtUp(node, lifecycle, ports).finally(() => lifecycle.started()));
    },
    serve: (given) => {
      pages = given;
    },
    async drain(node) {
      lifecycle.stopping();
      if (lifecycle.failure !== undefined) return;
      if (drainMs > 0) await sleep(ports, drainMs);
      await transferLeadership(node, logger);
    },
    async close() {
      lifecycle.stopping();
      await port?.close();
    },
  };
}

/**
 * Uses a linearizable read to wait until the node has applied all previously acknowledged writes. Never
 * rejects: it also resolves if no leader appears or the node stops.
 */
async function untilCaughtUp(
  { service }: KvorumNode,
  lifecycle: NodeLifecycle,
  { clock, timers }: Ports,
): Promise<void> {
  const leaderDeadlineMs = clock.monotonicMs() + LEADER_WAIT_MS;
  while (!lifecycle.isStopping && lifecycle.failure === undefined) {
    if (service.summary().leader !== 0) {
      if (await canServeReads(service)) return;
    } else if (clock.monotonicMs() >= leaderDeadlineMs) return;
    await sleep({ timers }, POLL_MS);
  }
}

/** Whether a linearizable read succeeds, which needs a leader that reaches a majority. */
export async function canServeReads(service: Service, timeoutMs = READ_TIMEOUT_MS): Promise<boolean> {
  try {
    const call = { identity: INTERNAL_IDENTITY, timeoutMs };
    await service.get({ key: PROBED_KEY, level: 'linearizable', minRevision: 0, revision: 0 }, call);
    return true;
  } catch (error) {
    // CORRUPT means that the read reached the disk, so the node has caught up.
    return error instanceof KvError && error.code === 'CORRUPT';
  }
}

/**
 * Transfers leadership before the listeners close, so that calls during shutdown find a leader. If the node
 * is re-elected, it transfers again when it stops.
 */
async function transferLeadership({ service }: KvorumNode, logger: Logger): Promise<void> {
  const { nodeId, leader } = service.summary();
  if (leader !== nodeId || service.knownMembers().length < 2) return;
  try {
    await service.moveLeader(0, { identity: INTERNAL_IDENTITY, timeoutMs: TRANSFER_TIMEOUT_MS });
  } catch (error) {
    logger.warn('leadership was not transferred before the listeners closed', { error });
  }
}

function respond(
  lifecycle: NodeLifecycle,
  pages: HttpHandler | undefined,
  request: IncomingRequest,
  response: HttpResponse,
): void {
  const { method, path, query } = request;
  if (method !== 'GET' && method !== 'HEAD') return response.send(405, TEXT_TYPE, 'Method Not Allowed\n');
  const page = probePage(lifecycle, path, query);
  if (page !== undefined) void page.then(({ status, type, body }) => response.send(status, type, body));
  else if (!PUBLIC_PAGES.has(path)) response.send(404, TEXT_TYPE, 'Not Found\n');
  else if (pages === undefined) response.send(503, TEXT_TYPE, 'the node is starting\n');
  else pages(request, response);
}

async function openPort(
  address: string,
  ports: Ports,
  logger: Logger,
  handler: HttpHandler,
): Promise<{ close(): Promise<void> }> {
  const admission = new Admission({ config: SMALL_PORT_LIMITS, ports }, MAX_HEAD_BYTES, encodeRefusal);
  const http = http1Server({
    handler,
    maxBodyBytes: MAX_BODY_BYTES,
    ids: new RequestIds(ports.random),
    ports,
  });
  const accept = (stream: ByteStream): void => {
    const client = admission.admit(stream);
    if (client !== undefined) http.accept(stream, client);
  };
  const failed = (error: unknown): void => logger.warn('the probe listener failed', { error });
  const listener = await listenTcp(address, { accept, failed });
  logger.info('listening for probes', { address: listener.address });
  const sweeper = admission.sweep();
  return {
    async close() {
      const closed = listener.close();
      sweeper.cancel();
      http.destroy();
      admission.close();
      await closed;
    },
  };
}
