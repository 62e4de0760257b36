/**
 * The requests of the REST API, and of its JSON over NATS: mostly valid, so that they get past the first
 * check, and sometimes floods of tiny items. They follow the table of routes, so a new route is included.
 */
import { ROUTES } from '../../../../src/api/rest/routes.ts';
import type { Route } from '../../../../src/api/rest/routing/route.ts';
import { type Inputs, PREFIX, repeated } from './inputs.ts';

export interface Input {
  readonly path?: Readonly<Record<string, string>>;
  readonly query?: Readonly<Record<string, string | number | boolean | undefined>>;
  readonly body?: Uint8Array | string;
}

export function urlOf(operationId: string, { path = {}, query = {} }: Input): [method: string, url: string] {
  const route = ROUTES.find((one) => one.operationId === operationId);
  if (route === undefined) throw new Error(`there is no route ${operationId}`);
  const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== false);
  const filled = route.path.replace(/\{(\w+)\}/g, (_, name: string) => encodeURIComponent(path[name]!));
  const search = given.map(([name, value]) => `${name}=${encodeURIComponent(value!)}`).join('&');
  return [route.method, `${filled}?${search}`];
}

/** Returns values for some of a route's parameters. */
export function routeParameters(
  inputs: Inputs,
  route: Route,
  place: keyof Route['parameters'],
): [string, string][] {
  const names = Object.keys(route.parameters[place]);
  return names
    .filter((name) =>
      name === 'key' || place === 'path' ? inputs.chance(0.9) : inputs.chance(1 / (names.length + 1)),
    )
    .map((name) => {
      // Nobody can cancel a wait over NATS, so a long one would outlast the fuzzing.
      if (name === 'wait') return [name, inputs.pick(['0', '20ms', '', 'x', '-1'])];
      if (/^(key|name|prefix|start|end|[gl]te?)$/.test(name)) return [name, inputs.key()];
      return [name, inputs.chance(0.5) ? String(inputs.number()) : inputs.text()];
    });
}

export function routeBody(inputs: Inputs, route: Route, maxBytes: number): Buffer {
  if (route.body === undefined)
    return Buffer.from(route.bytes !== undefined || inputs.chance(0.1) ? inputs.text() : '');
  const listName = route.path.endsWith('batch') ? 'operations' : 'then';
  if (inputs.isFlood) return jsonFlood(inputs, listName, maxBytes);
  const operation = (depth: number): object =>
    inputs.pick([
      () => ({ type: 'put', key: inputs.key(), value: inputs.text(), ttlMs: inputs.number() }),
      () => ({
        type: 'put',
        key: 'Zi9h',
        keyEncoding: 'base64',
        value: inputs.text(),
        valueEncoding: 'base64',
      }),
      () => ({ type: inputs.pick(['delete', 'get']), key: inputs.key() }),
      () => ({ type: inputs.pick(['range', 'deleteRange']), prefix: inputs.key() }),
      () => ({ type: 'txn', ...transaction(depth + 1) }),
    ])();
  const transaction = (depth: number): object => ({
    ...(inputs.chance(0.5) && { compare: [{ key: inputs.key(), version: inputs.below(2) }] }),
    [listName]: inputs.list(3 - depth, () => operation(depth)),
  });
  const others = [
    { key: inputs.key(), by: inputs.number() },
    { prefix: inputs.key(), maxKeys: inputs.number() },
    { peerAddress: inputs.text(), clientAddress: inputs.text() },
  ];
  return jsonBytes(inputs, /txn|batch/.test(route.path) ? transaction(0) : inputs.pick(others));
}

export function jsonBytes(inputs: Inputs, value: unknown): Buffer {
  return inputs.mutateBytes(Buffer.from(JSON.stringify(inputs.mutateJson(value))), 0.1);
}

export function jsonFlood(inputs: Inputs, listName: string, maxBytes: number): Buffer {
  const flood = (head: string, item: string, tail: string): Buffer =>
    Buffer.concat([
      Buffer.from(head),
      repeated(item, Buffer.byteLength(item) * inputs.floodCount(Buffer.byteLength(item), maxBytes)),
      Buffer.from(tail),
    ]);
  const unknown = Array.from({ length: 25 }, (_, at) => `"unheardOf${at}":1`).join();
  const list = `{"${listName}":[`;
  return inputs.pick([
    () =>
      flood(
        list,
        inputs.pick(['{},', '[],', '0,', '"",', '12345678901234567890,', '{"type":"txn","then":[]},']),
        '{}]}',
      ),
    () =>
      flood(
        list,
        `{"type":"${inputs.pick(['get', 'put', 'delete'])}","key":"${PREFIX}a",${unknown}},`,
        '{}]}',
      ),
    () => flood(list, '{"type":"range","key":1,"end":1,"limit":"","reverse":1,"revision":""},', '{}]}'),
    () => flood(list, '{"requestRange":{"key":"Zi9h"}},', '{}]}'),
    () => flood('', inputs.pick(['[', '{"a":', '{}\n', '\n', ' ', '1\n']), '1'),
    () => flood('{"€', inputs.pick(['a', '_', '\\"']), '":1}'),
    () =>
      flood(
        `{"key":"Zi9h","${inputs.pick([listName, 'value', 'password'])}":"`,
        inputs.pick(['a', '\\n', ' ', '=', '\\"']),
        '€"}',
      ),
    () =>
      Buffer.from(
        `{${Array.from({ length: Math.min(290_000, inputs.floodCount(12, maxBytes)) }, (_, at) => `"k${at}":0`).join()}}`,
      ),
  ])();
}
