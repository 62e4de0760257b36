/**
 * Serves a directory's socket: Kvorum's own protocol, and HTTP for `kvorum console`.
 *
 * Invariant: a process loads its HTTP server only when the first HTTP connection arrives.
 */
import { Admission, SMALL_PORT_LIMITS } from '../../api/admission/admission.ts';
import type { Http1 } from '../../api/http/exchange.ts';
import { multiplexPort } from '../../api/port_multiplexer.ts';
import { startTcpListener } from '../../api/tcp/listener.ts';
import type { Logger } from '../../foundation/observability/logger.ts';
import type { ByteStream } from '../../foundation/streams/byte_stream.ts';
import type { DirectoryOptions } from './directory_rest.ts';
import type { DirectorySocket } from './directory_socket.ts';

export async function serveDirectory(
  socket: Pick<DirectorySocket, 'listen'>,
  options: DirectoryOptions,
  logger: Logger,
): Promise<{ close(): Promise<void> }> {
  const { ports, config } = options;
  const { maxConnections } = SMALL_PORT_LIMITS;
  const admission = new Admission(
    { ...options, config: { ...config, maxConnections } },
    config.maxFrameBytes,
  );
  const streams = new Set<ByteStream>();
  let loading: Promise<void> | undefined;
  let http: Http1 | undefined;
  let isClosed = false;
  const acceptHttp = async (stream: ByteStream): Promise<void> => {
    const client = admission.admit(stream);
    if (client === undefined) return;
    streams.add(stream);
    stream.on('close', () => streams.delete(stream));
    loading ??= import('./directory_rest.ts').then(
      ({ directoryRest }) => {
        if (!isClosed) http = directoryRest(options, logger);
      },
      (error: unknown) => logger.error('cannot load the REST API for `kvorum console`', { error }),
    );
    await loading;
    if (http === undefined) stream.destroy();
    else if (streams.has(stream)) http.accept(stream, client);
  };
  const listen = multiplexPort({
    listen: socket.listen,
    others: acceptHttp,
    ports,
    config,
    rejections: admission.rejections,
  });
  const listener = await startTcpListener({ ...options, listen, isInDirectory: true });
  return {
    close() {
      isClosed = true;
      admission.close();
      http?.destroy();
      for (const stream of streams) stream.destroy();
      return listener.close();
    },
  };
}
