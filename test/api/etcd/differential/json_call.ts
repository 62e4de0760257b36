/**
 * Calls the JSON gateway like a naive client: 64-bit numbers are not quoted, and the body has an unknown
 * field.
 */
import { request } from 'node:http';
import { GATEWAY_PATHS, parseExactJson } from '../../../../src/api/etcd/gateway.ts';
import type { Method } from '../../../../src/api/etcd/method.ts';
import { fromJson, toJson } from '../../../../src/api/etcd/protobuf/json.ts';
import type { GenericMessage } from '../../../../src/api/etcd/protobuf/message_type.ts';

const UNKNOWN_FIELD = '"a_field_of_a_later_release":{"list":[1,2.5,null]}';
const ROUTES = new Map(Object.entries(GATEWAY_PATHS).map(([route, method]) => [method, route]));

export type JsonResponse =
  { readonly message: GenericMessage } | { readonly code: number; readonly text: string };

export function hasRoute(call: string): boolean {
  // etcd 3.4 serves a different method on the HashKV route.
  return call !== 'Maintenance/HashKV' && ROUTES.has(`/etcdserverpb.${call}`);
}

export async function callJsonGateway(
  url: string,
  call: string,
  method: Method,
  message: GenericMessage,
  token: string | undefined,
): Promise<JsonResponse> {
  const numbers = JSON.stringify(toJson(method.request, message)).replaceAll(/:"(-?\d+)"/g, ':$1');
  const body = numbers === '{}' ? `{${UNKNOWN_FIELD}}` : `{${UNKNOWN_FIELD},${numbers.slice(1)}`;
  const path = `${url}/v3/${ROUTES.get(`/etcdserverpb.${call}`)}`;
  const { ok, text } = await post(path, body, token === undefined ? {} : { authorization: token });
  const value = parseExactJson(text) as { code?: number; message?: string };
  if (!ok) return { code: value.code ?? -1, text: value.message ?? text };
  return { message: fromJson(method.response, value) };
}

/** Posts on a new connection, because the server may close a keep-alive connection just as it is reused. */
function post(
  url: string,
  body: string,
  headers: Readonly<Record<string, string>>,
): Promise<{ readonly ok: boolean; readonly text: string }> {
  return new Promise((resolve, reject) => {
    const asked = request(url, { method: 'POST', headers, agent: false }, (answer) => {
      let text = '';
      answer.setEncoding('utf8');
      answer.on('data', (part: string) => {
        text += part;
      });
      answer.on('end', () => resolve({ ok: answer.statusCode === 200, text }));
      answer.on('error', reject);
    });
    asked.on('error', (cause) => reject(new Error(`${url} ${body}: ${cause.message}`, { cause })));
    asked.end(body);
  });
}
