/** Sends raw HTTP/1.1 bytes, including requests that no library would produce. */

import { flagLeakedSecret } from '../rows.ts';
import { RawConnection } from './connection.ts';

/**
 * Sends bytes and waits until the node closes the connection. Returns all response statuses, followed by the
 * store's error code from the body: `400 INVALID_ARGUMENT`. Returns "closed" if there was no response.
 * @param half half-closes the socket, like a client that dies in the middle of a request
 */
export function sendRawHttp(address: string, bytes: string | Uint8Array, half = false): Promise<string> {
  const connection = new RawConnection(address);
  const { socket } = connection;
  const sent = typeof bytes === 'string' ? Buffer.from(bytes, 'latin1') : bytes;
  if (half) socket.end(sent);
  else socket.write(sent);
  return new Promise((resolve) => socket.on('close', () => resolve(summarizeResponse(connection.received))));
}

function summarizeResponse(answer: string): string {
  if (flagLeakedSecret(answer) !== answer) return flagLeakedSecret(answer);
  const statuses = [...answer.matchAll(/HTTP\/1\.1 (\d{3}) /g)].map(([, status]) => status);
  const code = /"code":"([A-Z_]+)"/.exec(answer)?.[1];
  return [...statuses, ...(code === undefined ? [] : [code])].join(' ') || 'closed';
}

/**
 * Builds a complete request with `Connection: close`. `head` is the method and path, such as `GET
 * /v1/status`. Each element of `fields` is one header line.
 */
export function buildRequest(
  address: string,
  head: string,
  { fields = [], body }: { readonly fields?: readonly string[]; readonly body?: string | undefined } = {},
): Buffer {
  const host = fields.some((field) => /^host:/i.test(field)) ? [] : [`Host: ${address}`];
  const bytes = Buffer.from(body ?? '');
  const length = body === undefined ? [] : [`Content-Length: ${bytes.length}`];
  const lines = [`${head} HTTP/1.1`, ...host, 'Connection: close', ...length, ...fields, '', ''];
  return Buffer.concat([Buffer.from(lines.join('\r\n'), 'latin1'), bytes]);
}
