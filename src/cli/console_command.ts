/**
 * `kvorum console --data DIR`: relays a browser's requests to the process that has the directory open, which
 * may be this one.
 *
 * Invariant: only a request whose path begins with this run's secret is relayed. Every local user and web
 * page can reach a loopback port, but only the user who could open the directory sees the secret. It is not
 * a cookie, which browsers also send to the other ports of a host.
 */

import { once } from 'node:events';
import type { IncomingMessage, ServerResponse } from 'node:http';
import { type AddressInfo, Socket } from 'node:net';
import { Duplex, pipeline } from 'node:stream';
import type { Command } from 'commander';
import { invalidArgument, KvError, listenFailed } from '../foundation/errors.ts';
import { listenIfFree } from '../foundation/streams/free_port.ts';
import type { Route } from './data_directory.ts';
import { FIRST_PORT, type GlobalOptions, positiveInteger, routeOf } from './endpoints.ts';
import { flagOf, note, print, printJson } from './terminal/output.ts';
import { onServiceSignals } from './terminal/signals.ts';

const HOST = '127.0.0.1';
const MAX_PORT = 65_535;
const MAX_CONNECTIONS = 256;
/** As much as a node takes, for the longest keys. */
const MAX_HEAD_BYTES = 240 * 1024;
const UNUSED_OPTIONS = ['user', 'passwordFile', 'certsDir', 'cacert', 'cert', 'key', 'timeout'] as const;

export function addConsole(program: Command): void {
  program
    .command('console')
    .description('serve the web console for the store in --data, on loopback')
    .option('--port <port>', 'port to listen on (default: a free one)')
    .addHelpText('after', '\nExample:\n  kvorum console --data ./data')
    .action((options: { port?: string }) => serveConsole(program.opts(), options.port));
}

async function serveConsole(globals: GlobalOptions, portText = '0'): Promise<void> {
  if (globals.data === undefined)
    throw invalidArgument(
      `--data is missing: specify the store's directory. A running node has its own console, such as http://${HOST}:${FIRST_PORT}/console`,
    );
  const unused = UNUSED_OPTIONS.find((name) => globals[name] !== undefined);
  if (unused !== undefined)
    throw invalidArgument(
      `${flagOf(unused)} has no effect on the console: omit it, and log in in the browser if asked`,
    );
  const port = positiveInteger('--port', portText, 0);
  if (port > MAX_PORT) throw invalidArgument(`--port is ${port}, allowed: 0 to ${MAX_PORT}`);
  // Imported lazily, because other commands do not need these modules.
  const [http, { randomBytes, timingSafeEqual }] = await Promise.all([
    import('node:http'),
    import('node:crypto'),
  ]);
  const stopped = new Promise((resolve) => onServiceSignals(resolve));
  const route = await routeOf(globals);
  const createConnection = () => dial(route);
  const base = Buffer.from(`/${randomBytes(16).toString('hex')}/`);
  const server = http.createServer({ maxHeaderSize: MAX_HEAD_BYTES }, (request, response) => {
    const { method, url = '', headers } = request;
    if (!timingSafeEqual(Buffer.alloc(base.length, url || ' ', 'latin1'), base))
      return sendError(response, 403, 'open the address that the running `kvorum console` has printed');
    const relayed = http.request({ createConnection, method, headers, path: url.slice(base.length - 1) });
    relayed.on('response', (answer) => relayAnswer(answer, response));
    relayed.on('error', () => {
      if (response.headersSent) response.destroy();
      else sendError(response, 503, 'the process that has the store open does not respond', method !== 'GET');
    });
    response.on('close', () => relayed.destroy());
    request.pipe(relayed);
  });
  server.maxConnections = MAX_CONNECTIONS;
  try {
    const probe = http.get({ createConnection, host: HOST, path: '/console' });
    await Promise.race([once(probe, 'response'), stopped]).catch((cause: unknown) => {
      const message = `the process that has ${globals.data} open serves no console: upgrade its kvorum package`;
      throw new KvError('UNSUPPORTED', message, { cause });
    });
    probe.destroy();
    await once(listenIfFree(server, port, HOST), 'listening').catch((cause: Error) => {
      throw listenFailed(`${HOST}:${port}`, cause);
    });
    const url = `http://${HOST}:${(server.address() as AddressInfo).port}${base}console`;
    if (globals.json) printJson({ url });
    else {
      print(url);
      note('Whoever has this address on this machine can use the store. Ctrl-C stops the console.');
    }
    await stopped;
  } finally {
    server.close().closeAllConnections();
    await route.close();
  }
}

function dial(route: Route): Duplex {
  const stream = route.dial(route.endpoints[0]!);
  if (stream instanceof Socket) return stream.ref();
  if (stream instanceof Duplex) return stream;
  throw new TypeError('a directory is reached through a stream');
}

function relayAnswer(answer: IncomingMessage, response: ServerResponse): void {
  response.writeHead(answer.statusCode!, answer.headers).flushHeaders();
  // A failure destroys both streams, which tells the browser.
  pipeline(answer, response, () => undefined);
}

function sendError(response: ServerResponse, status: number, detail: string, maybeApplied = false): void {
  const code = status === 403 ? 'PERMISSION_DENIED' : 'UNAVAILABLE';
  response.writeHead(status, { 'content-type': 'application/json' });
  response.end(JSON.stringify({ status, code, detail, maybeApplied }));
}
