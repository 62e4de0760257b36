/**
 * Generates the requests of each protocol: mostly valid, so that they get past the first check, and sometimes
 * floods of tiny items. They follow the tables of routes, opcodes and methods, so a new call is included.
 */
import type { AnyMessageType } from '../../../../src/api/etcd/protobuf/message_type.ts';
import type { Route } from '../../../../src/api/rest/routing/route.ts';
import type { Command, Operation } from '../../../../src/kv/model/command.ts';
import { ByteWriter } from '../../../../src/wire/bytes/varint.ts';
import { writeGet, writeRange, writeScan, writeWatch } from '../../../../src/wire/client/client_codec.ts';
import { OPCODE } from '../../../../src/wire/client/client_frames.ts';
import { encodeCommand } from '../../../../src/wire/commands/command_codec.ts';
import { compare, key, nested, put, range, remove, touch, txn, write } from '../../../kv/commands.ts';
import { type Inputs, PREFIX, repeated } from '../requests/inputs.ts';

/** Returns the payload of a request in the binary protocol. */
export function binaryPayload(inputs: Inputs, opcode: number, maxBytes: number): Buffer {
  const out = new ByteWriter();
  const read = { level: 'linearizable', minRevision: inputs.below(3), revision: inputs.below(3) } as const;
  const [start, end] = [key(inputs.key()), inputs.chance(0.7) ? key(`${PREFIX}z`) : undefined];
  const page = { limit: inputs.number(), maxBytes: inputs.number() };
  // A timeout of 0 selects the default. A long one would keep the call running after the fuzzing ends.
  const timeoutMs = inputs.below(100);
  if (opcode === OPCODE.WRITE)
    out.raw(inputs.isFlood ? commandFlood(inputs, maxBytes) : encodeCommand(command(inputs)));
  else if (opcode === OPCODE.GET) writeGet(out, { ...read, key: start });
  else if (opcode === OPCODE.RANGE) writeRange(out, { ...range('k'), ...read, ...page, key: start, end });
  else if (opcode === OPCODE.SCAN)
    writeScan(out.varint(inputs.number()), {
      ...read,
      ...page,
      start,
      end,
      reverse: inputs.chance(0.5),
      keysOnly: false,
    });
  else if (opcode === OPCODE.WATCH)
    writeWatch(out.varint(inputs.number()), {
      start,
      end,
      fromRevision: inputs.number(),
      prevKv: inputs.chance(0.5),
    });
  else
    inputs.list(4, () =>
      inputs.pick([
        () => out.u8(inputs.below(12)),
        () => out.varint(inputs.number()),
        () => out.byteString(Buffer.from(inputs.text())),
      ])(),
    );
  return Buffer.concat([Uint8Array.of(timeoutMs), inputs.mutateBytes(out.finish())]);
}

function command(inputs: Inputs): Command {
  const single = () =>
    inputs.pick([
      () => put(inputs.key(), inputs.text(), { ttlMs: inputs.number(), prevKv: inputs.chance(0.3) }),
      () => remove(inputs.key(), inputs.chance(0.5) ? inputs.key() : undefined),
      () => touch(inputs.key(), inputs.number()),
    ])();
  const operation = (depth: number): Operation => {
    if (inputs.chance(0.7)) return single();
    return depth > 2 || inputs.chance(0.6) ? range(inputs.key(), inputs.key()) : nested(...body(depth + 1));
  };
  const body = (depth: number) =>
    [
      inputs.list(3, () => operation(depth)),
      inputs.list(2, () => compare('version', '=', inputs.key(), inputs.below(2))),
      inputs.list(2, () => operation(depth)),
    ] as const;
  return inputs.chance(0.5) ? write(single()) : txn(...body(0));
}

/** A command whose list holds very many of the shortest items: ranges, puts, transactions, keys or leases. */
function commandFlood(inputs: Inputs, maxBytes: number): Buffer {
  const [head, item, tail] = inputs
    .pick([
      [[1, 2, 0, 0], [3, 0, 0], [0]],
      [[1, 2, 0, 0], [3, 0, 3, 1, ...Buffer.from(PREFIX)], [0]],
      [[1, 2, 0, 0], [1, 0, 0, 0], [0]],
      [[1, 2, 0, 0], [5, 0, 0, 0, 0], [0]],
      [[1, 13, 0, 0, 1, 5], [0], []],
      [[1, 5], [0], []],
      [[1, 9], [1, 0, 0, 0, 0, 0, 0, 0], []],
    ])
    .map((bytes) => Uint8Array.from(bytes)) as [Uint8Array, Uint8Array, Uint8Array];
  const count = inputs.floodCount(item.length, maxBytes);
  return Buffer.concat([
    head,
    new ByteWriter().varint(count).finish(),
    repeated(item, count * item.length),
    tail,
  ]);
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

/** Returns a message of this type in the JSON of etcd's gateway. */
export function etcdMessage(inputs: Inputs, type: AnyMessageType, depth = 0): Record<string, unknown> {
  const message: Record<string, unknown> = {};
  const groups = new Set<string | undefined>();
  for (const field of type.fields) {
    const isWanted =
      field.name === 'key' || inputs.chance(field.kind === 'message' && depth < 5 ? 0.5 : 0.25);
    if (!isWanted || depth > 6 || (field.oneof !== undefined && groups.has(field.oneof))) continue;
    groups.add(field.oneof);
    const value = (): unknown => {
      if (field.message !== undefined) return etcdMessage(inputs, field.message(), depth + 1);
      if (field.kind === 'bytes') return Buffer.from(inputs.key()).toString('base64');
      if (field.kind === 'string') return inputs.text();
      if (field.kind === 'bool') return inputs.chance(0.5);
      const number =
        inputs.chance(0.1) && field.kind !== 'uint32' && !/uint/i.test(field.kind) ? -1 : inputs.number();
      return field.kind.endsWith('64') ? number : number % 2 ** 31;
    };
    message[field.name] = field.repeated ? inputs.list(3, value) : value();
  }
  return message;
}

/** Repeats one of the first fields with the shortest value, or packs a long list into one. */
export function protobufFlood(inputs: Inputs, maxBytes: number): Buffer {
  const tag = ((1 + inputs.below(3)) << 3) | 2;
  const item = Uint8Array.from(
    inputs.pick([
      [tag, 0],
      [tag, 2, 0x0a, 0],
      [tag, 2, 0x22, 0],
      [tag, 6, 0x0a, 4, 0x0a, 2, ...Buffer.from(PREFIX)],
      [0x78, 0],
    ]),
  );
  const bytes = repeated(item, item.length * inputs.floodCount(item.length, maxBytes));
  return inputs.chance(0.8)
    ? bytes
    : Buffer.concat([new ByteWriter().u8(tag).varint(bytes.length).finish(), bytes]);
}
