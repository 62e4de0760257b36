/**
 * Generates the requests of each protocol: mostly valid, so that they get past the first check, and sometimes
 * floods of tiny items. They follow the tables of routes, opcodes and methods, so a new call is included.
 */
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
