/** Says at once that nobody listens where a command looks for nodes. The command itself goes on trying: they may be starting. */
import { createConnection } from 'node:net';
import { parseAddress } from '../foundation/address.ts';
import { shownTime } from '../foundation/durations.ts';
import { OWN_NAME } from './own_name.ts';
import { note } from './terminal/output.ts';

/** Most answers are there by then. */
const PATIENCE_MS = 60;

/** Until the function that it gives is called. */
export function warnIfUnreachable(endpoints: readonly string[], forMs: number): () => void {
  let over = false;
  const timer = setTimeout(async () => {
    const listens = await Promise.all(endpoints.map(isListening));
    if (over || listens.includes(true)) return;
    note(
      `nobody listens at ${endpoints.join(', ')}; trying for ${shownTime(forMs)}. To start nodes on this machine: ${OWN_NAME} local`,
    );
  }, PATIENCE_MS);
  timer.unref();
  return () => {
    over = true;
    clearTimeout(timer);
  };
}

/** Whoever does not say no may be there. */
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
