/**
 * Converts a NATS JSON message to a REST request. The message's fields supply the route's path, query and
 * JSON body parameters. The `value` field supplies a raw body.
 */
import * as z from 'zod';
import { KvError } from '../../foundation/errors.ts';
import type { BusMessage } from '../../foundation/nats/bus.ts';
import { showValue } from '../../foundation/schema_issues.ts';
import { decodeBase64 } from '../base64.ts';
import type { HttpHead } from '../http/exchange.ts';
import { SMALL_REQUEST_BYTES } from '../request_budget.ts';
import { requestContextOf } from '../request_contexts.ts';
import { jsonBody } from '../rest/routing/json_body.ts';
import { JSON_TYPE, type Route } from '../rest/routing/route.ts';
import type { ParsedRequest, UnparsedRequest } from '../rest/run_route.ts';
import { headerOf } from './replies/call_headers.ts';

const FIELDS = z.record(z.string(), z.union([z.string(), z.number(), z.boolean()]));
const OBJECT = z.record(z.string(), z.unknown());
/** The node cannot detect that a NATS client has stopped waiting, so a call blocks only if it sets `wait`. */
const DEFAULTS = { wait: '0' };
const VALUE_FIELDS = ['value', 'valueEncoding'];
const NO_BYTES = Buffer.alloc(0);

export type Fields = ReadonlyMap<string, string>;

export function jsonRequest(route: Route, message: BusMessage, room: HttpHead['room']): UnparsedRequest {
  const header = (name: string): string | undefined =>
    name === 'accept' ? JSON_TYPE : headerOf(message, name);
  const head = { header, remote: {}, room, context: requestContextOf(header) };
  return {
    head,
    isLarge: message.data.length > SMALL_REQUEST_BYTES,
    parse: () => parse(route, message, head),
  };
}

/** @throws KvError INVALID_ARGUMENT, HttpProblem */
function parse(route: Route, message: BusMessage, head: UnparsedRequest['head']): ParsedRequest {
  const inPath = Object.keys(route.parameters.path);
  const inQuery = Object.keys(route.parameters.query);
  const params =
    route.body === undefined
      ? parseFields(message, [...inPath, ...inQuery, ...(route.bytes === undefined ? [] : VALUE_FIELDS)])
      : new Map<string, string>();
  const body = route.body === undefined ? decodeValue(params) : bodyOf(message, inPath, params);
  const pick = (names: readonly string[]) => [...params].filter(([name]) => names.includes(name));
  const defaults = Object.entries(DEFAULTS).filter(([name]) => inQuery.includes(name));
  return {
    path: new Map(pick(inPath).map(([name, text]) => [name, encodeURIComponent(text)])),
    request: {
      method: route.method,
      path: route.path,
      query: new URLSearchParams(Object.fromEntries([...defaults, ...pick(inQuery)])),
      body,
      reachedAt: undefined,
      ...head,
    },
  };
}

/**
 * Returns the message's fields as strings, which the route schemas expect.
 * @throws KvError INVALID_ARGUMENT, HttpProblem
 */
export function parseFields({ data }: BusMessage, allowed: readonly string[]): Map<string, string> {
  if (data.length === 0) return new Map();
  const fields = Object.entries(jsonBody(data, FIELDS));
  const unknown = fields.find(([name]) => !allowed.includes(name));
  if (unknown === undefined) return new Map(fields.map(([name, value]) => [name, String(value)]));
  const allowedList = allowed.length === 0 ? 'none' : allowed.join(', ');
  throw new KvError('INVALID_ARGUMENT', `unknown field ${showValue(unknown[0])}, allowed: ${allowedList}`);
}

/**
 * Returns the route's JSON body, after moving the path parameters from it into `params`.
 * @throws KvError INVALID_ARGUMENT, HttpProblem
 */
function bodyOf({ data }: BusMessage, inPath: readonly string[], params: Map<string, string>): Buffer {
  const body = Buffer.from(data);
  if (inPath.length === 0) return body;
  const rest = { ...jsonBody(body, OBJECT) };
  for (const name of inPath) {
    if (rest[name] !== undefined) params.set(name, String(rest[name]));
    delete rest[name];
  }
  return Buffer.from(JSON.stringify(rest));
}

/** @throws KvError INVALID_ARGUMENT */
function decodeValue(fields: Fields): Buffer {
  const value = fields.get('value');
  const encoding = fields.get('valueEncoding') ?? 'utf8';
  if (encoding !== 'utf8' && encoding !== 'base64')
    throw new KvError('INVALID_ARGUMENT', `valueEncoding is ${showValue(encoding)}, allowed: base64`);
  if (value === undefined) return NO_BYTES;
  return encoding === 'base64' ? decodeBase64('value', value) : Buffer.from(value);
}
