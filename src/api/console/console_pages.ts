/**
 * Serves the web console's page, script and stylesheet. They hold no data, and so need no login.
 *
 * Invariants:
 * - Every link is relative, so the console works under any path prefix of a proxy.
 * - The page can load from and connect to its own origin only, and cannot turn text into markup.
 */
import { gunzipSync } from 'node:zlib';
import { messageOf } from '../../foundation/errors.ts';
import type { Config } from '../../foundation/settings/config.ts';
import { isLoopback } from '../../foundation/streams/address.ts';
import type { HttpHandler, HttpHead, HttpResponse } from '../http/exchange.ts';

interface ConsoleOptions {
  readonly mode: Config['server']['console'];
  /** Whether only this machine can connect. */
  readonly isLocal: boolean;
}

const TEXT_TYPE = 'text/plain; charset=utf-8';
const HEADERS = {
  'content-security-policy':
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
  'cross-origin-opener-policy': 'same-origin',
  'x-content-type-options': 'nosniff',
  'referrer-policy': 'no-referrer',
  // The script must be of the same release as the node.
  'cache-control': 'no-store',
};

const ICON =
  '<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 24 24" fill="#3d74e0"><circle cx="12" cy="6" r="4.5"/><circle cx="5.5" cy="17.5" r="4.5"/><circle cx="18.5" cy="17.5" r="4.5" opacity=".45"/></svg>';

const page = (mode: string): string => `<!doctype html>
<html lang="en" data-mode="${mode}">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>Kvorum</title>
<link rel="icon" href="console/icon.svg">
<link rel="stylesheet" href="console/style.css">
<script type="module" src="console/script.js"></script>
<body><noscript>The console needs JavaScript.</noscript></body>
</html>
`;

type Page = (request: HttpHead, response: HttpResponse, options: ConsoleOptions) => void | Promise<void>;

const redirect =
  (location: string): Page =>
  (_, response) =>
    response.send(302, TEXT_TYPE, `The console is at ${location}\n`, { location });

const asset =
  (name: 'script' | 'style', type: string): Page =>
  async (request, response) => {
    const packed = Buffer.from((await import('./assets_code.js'))[name], 'base64');
    if (/\bgzip\b(?!;\s*q=0(?![.\d]*[1-9]))/.test(request.header('accept-encoding') ?? ''))
      response.send(200, type, packed, { ...HEADERS, 'content-encoding': 'gzip' });
    else response.send(200, type, gunzipSync(packed), HEADERS);
  };

const sendPage: Page = (request, response, { mode, isLocal }) => {
  // A proxy on this machine may serve others, whose browsers then name another host.
  const host = (request.header('host') ?? '').replace(/(:\d+)?$/, ':1');
  const effective = mode === 'auto' && isLocal && isLoopback(host) ? 'read-write' : mode;
  response.send(200, 'text/html; charset=utf-8', page(effective), HEADERS);
};

const PAGES: ReadonlyMap<string, Page> = new Map([
  ['/', redirect('console')],
  ['/console/', redirect('../console')],
  ['/console', sendPage],
  ['/console/script.js', asset('script', 'text/javascript; charset=utf-8')],
  ['/console/style.css', asset('style', 'text/css; charset=utf-8')],
  ['/console/icon.svg', (_, response) => response.send(200, 'image/svg+xml', ICON, HEADERS)],
]);

export function withConsole(others: HttpHandler, options: ConsoleOptions): HttpHandler {
  return async (request, response) => {
    const send = PAGES.get(request.path);
    if (send === undefined) return others(request, response);
    if (options.mode === 'off')
      return response.send(404, TEXT_TYPE, 'the console is disabled: server.console is off\n');
    if (request.method !== 'GET' && request.method !== 'HEAD')
      return response.send(405, TEXT_TYPE, 'Method Not Allowed\n', { allow: 'GET, HEAD' });
    try {
      await send(request, response, options);
    } catch (error) {
      // An upgrade in place removes the files of the running release.
      response.send(500, TEXT_TYPE, `cannot load the console: ${messageOf(error)}\n`);
    }
  };
}
