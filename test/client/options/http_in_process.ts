/** Sends requests to the REST routes and the JSON gateway of a world, without sockets. */

import { gateway } from '../../../src/api/etcd/gateway.ts';
import { etcdMethods } from '../../../src/api/etcd/services/methods.ts';
import { type HttpResponse, splitUrl } from '../../../src/api/http/exchange.ts';
import { restApi } from '../../../src/api/rest/rest_api.ts';
import { KvError } from '../../../src/foundation/errors.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import type { Identity } from '../../../src/service/identity.ts';
import { maxRequestValues } from '../../../src/wire/bytes/request_size.ts';
import type { World } from './world.ts';

export interface Sent {
  readonly body?: string | Buffer | undefined;
  readonly headers?: Readonly<Record<string, string>>;
}
/** Resolves with the body, which grows if it is a stream. Rejects with a KvError for a status from 400 on. */
export type Send = (method: string, url: string, sent?: Sent) => Promise<{ readonly text: string }>;

export function httpOf(
  { service, limits }: Pick<World, 'service' | 'limits'>,
  ports = realPorts(),
  identity?: Identity,
) {
  const onError = (error: unknown): never => {
    throw error;
  };
  const methods = etcdMethods({ service, limits, etcdVersion: '' }, ports);
  const others = gateway({
    etcdVersion: '',
    ports,
    service,
    methods,
    onError,
    maxValues: maxRequestValues(limits),
  });
  const handler = restApi({ service, limits, ports, identity, others, onError });
  const hangUps: (() => void)[] = [];
  const send: Send = (method, url, { body = '', headers = {} } = {}) =>
    new Promise((resolve, reject) => {
      const response: HttpResponse = {
        send(status, _type, text, more) {
          const code = status === 400 ? 'INVALID_ARGUMENT' : status === 504 ? 'TIMEOUT' : 'NOT_FOUND';
          if (status >= 400) reject(new KvError(code, `${status} ${String(text).replaceAll('\\"', '"')}`));
          else resolve({ text: `${text}${method === 'HEAD' ? more?.['etag'] : ''}` });
        },
        begin() {
          const stream = { text: '' };
          resolve(stream);
          const chunk = (part: string | Uint8Array): void => {
            stream.text += String(part);
          };
          return { hasSpace: true, isClosed: false, chunk, end: () => undefined, abort: () => undefined };
        },
        onAborted: (run) => void hangUps.push(run),
        onDrain: () => undefined,
        onGoingAway: () => undefined,
      };
      const request = { method, ...splitUrl(url), body: Buffer.from(body), remote: {} };
      const unknown = { reachedAt: undefined, responseMemory: undefined, context: undefined };
      handler({ ...request, ...unknown, header: (name) => headers[name] }, response);
    });
  const hangUp = (): void => {
    for (const run of hangUps.splice(0)) run();
  };
  return { send, methods, [Symbol.dispose]: hangUp };
}
