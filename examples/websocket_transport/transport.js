/** A transport between Kvorum's nodes over WebSocket, for networks that pass only HTTP. */
import { createHash, timingSafeEqual } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { createWebSocketStream, WebSocket, WebSocketServer } from 'ws';

/** A node writes at most 64 KiB at a time. */
const SOCKET_OPTIONS = { maxPayload: 64 * 1024, perMessageDeflate: false };

const digestOf = (text) => createHash('sha256').update(text).digest();

/**
 * @param {string} address Where peers reach this node: ws://HOST:PORT/PATH, or wss:// behind a TLS proxy.
 * @param {object} options
 * @param {string} options.secret The same on all nodes. Whoever has it can read and change all data.
 * @param {{ host: string, port: number }} [options.bind] Where to listen, if not at `address`.
 * @returns {import('kvorum/transports').PeerTransport}
 */
export function webSocketTransport(address, { secret, bind } = {}) {
  const url = new URL(address);
  if (!secret) throw new Error('webSocketTransport needs a secret');
  if (url.protocol !== 'ws:' && !(url.protocol === 'wss:' && bind))
    throw new Error(`${address} must begin with ws://, or with wss:// and bind behind a TLS proxy`);
  const authorization = `Bearer ${digestOf(secret).toString('hex')}`;
  const isPeer = ({ req }) =>
    timingSafeEqual(digestOf(req.headers.authorization ?? ''), digestOf(authorization));

  return {
    address,

    async listen(accept) {
      const server = createServer((_request, response) => response.writeHead(426).end());
      const sockets = new WebSocketServer({
        ...SOCKET_OPTIONS,
        noServer: true,
        path: url.pathname,
        verifyClient: isPeer,
      });
      server.on('upgrade', (request, socket, head) => {
        sockets.handleUpgrade(request, socket, head, (webSocket) => {
          // The node names `remoteAddress` in its log.
          accept(Object.assign(createWebSocketStream(webSocket), { remoteAddress: socket.remoteAddress }));
        });
      });
      server.listen(bind ?? { host: url.hostname.replace(/^\[|\]$/g, ''), port: Number(url.port || 80) });
      await once(server, 'listening');
      // An error event without a listener would end the process.
      server.on('error', (error) => process.emitWarning(error));
      return {
        async close() {
          server.close();
          // These are the HTTP connections. The node destroys the streams that it has accepted.
          server.closeAllConnections();
          await once(server, 'close');
        },
      };
    },

    // The stream holds writes until the socket opens, and destroying it aborts the attempt.
    dial(peer) {
      return createWebSocketStream(new WebSocket(peer, { ...SOCKET_OPTIONS, headers: { authorization } }));
    },
  };
}
