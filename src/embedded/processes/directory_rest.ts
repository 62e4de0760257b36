/** Serves REST and the console on a directory's socket, for `kvorum console`. */
import { withConsole } from '../../api/console/console_pages.ts';
import type { Http1 } from '../../api/http/exchange.ts';
import { http1Server } from '../../api/http/http1.ts';
import { withOriginGuard } from '../../api/http/web_guard.ts';
import { RequestIds } from '../../api/request_contexts.ts';
import { restApi } from '../../api/rest/rest_api.ts';
import type { TcpListenerOptions } from '../../api/tcp/listener.ts';
import type { Logger } from '../../foundation/observability/logger.ts';
import type { Config } from '../../foundation/settings/config.ts';

export type DirectoryOptions = TcpListenerOptions & { readonly config: Config['server'] };

export function directoryRest(options: DirectoryOptions, logger: Logger): Http1 {
  const { service, config, limits, ports, identity } = options;
  const rest = restApi({
    service,
    limits,
    ports,
    identity,
    others: withConsole((_, response) => response.send(404, 'text/plain', 'Not Found\n'), {
      mode: config.console === 'read-only' ? 'read-only' : 'read-write',
      isLocal: true,
    }),
    onError: (error, requestId) => logger.warn('a request failed', { error, requestId }),
  });
  return http1Server({
    handler: withOriginGuard(rest, { allowedOrigins: '', allowedHosts: '', addresses: () => [] }),
    maxBodyBytes: 2 * limits.maxCommandBytes,
    ids: new RequestIds(ports.random),
    ports,
  });
}
