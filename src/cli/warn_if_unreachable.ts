/**
 * Warns early if no node is listening at any endpoint. The command keeps retrying, because the nodes may
 * still be starting.
 */
import { createConnection } from 'node:net';
import { parseAddress } from '../foundation/address.ts';
import { formatDuration } from '../foundation/durations.ts';
import { COMMAND_NAME } from './command_name.ts';
import { note } from './terminal/output.ts';

/** The delay before probing. Most responses arrive sooner. */
const PROBE_DELAY_MS = 60;

/** Schedules the warning and returns a function that cancels it. */
export function warnIfUnreachable(endpoints: readonly string[], timeoutMs: number): () => void {
  let cancelled = false;
  const timer = setTimeout(async () => {
    const listens = await Promise.all(endpoints.map(isListening));
    if (cancelled || listens.includes(true)) return;
    note(
      `nobody listens at ${endpoints.join(', ')}; trying for ${formatDuration(timeoutMs)}. To start nodes on this machine: ${COMMAND_NAME} local`,
    );
  }, PROBE_DELAY_MS);
  timer.unref();
  return () => {
    cancelled = true;
    clearTimeout(timer);
  };
}

/** Returns false only if the connection is refused. After any other error a node may still be listening. */
function isListening(endpoint: string): Promise<boolean> {
  const { host, port } = parseAddress(endpoint);
  return new Promise((resolve) => {
    const socket = createConnection({ host, port });
    socket.unref();
    socket.once('connect', () => {
      socket.destroy();
      resolve(true);
    });
    socket.once('error', ({ code }: NodeJS.ErrnoException) => resolve(code !== 'ECONNREFUSED'));
  });
}
